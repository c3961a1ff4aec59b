//! Servers that restart or break while requests keep arriving, below a policy with a breaker. On a paused clock.

use std::io::ErrorKind::{self, ConnectionRefused};
use std::ops::Range;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use quorate::driver::admission::SharedPolicy;
use quorate::resilience::breaker::{self, State};
use quorate::resilience::policy;
use quorate::routing::balancer::Strategy::{self, LeastConnections, PeakEwma, RoundRobin};
use tokio::time::{Instant, sleep};
use tower_layer::Layer;
use tower_service::Service;

use crate::service::block_on;
use crate::web::{ClientError, SECOND, Server, balanced, guarded, layer};

type Reply = Result<u16, ErrorKind>;

const MILLI: Duration = Duration::from_millis(1);

/// Answers 200 after 300 ms, except while it is down.
#[derive(Clone)]
struct Restarting {
    down: Range<Instant>,
    while_down: Reply,
}

impl Restarting {
    fn new(seconds: Range<u32>, while_down: Reply) -> Self {
        let now = Instant::now();
        Self { down: now + seconds.start * SECOND..now + seconds.end * SECOND, while_down }
    }
}

impl Service<Request<()>> for Restarting {
    type Response = Response<()>;
    type Error = ClientError;
    type Future = <Server as Service<Request<()>>>::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<()>) -> Self::Future {
        let is_down = self.down.contains(&Instant::now());
        let (reply, delay) = if is_down { (self.while_down, MILLI) } else { (Ok(200), 250 * MILLI) };
        let response = Server(reply).call(request);
        Box::pin(async move {
            sleep(delay).await;
            response.await
        })
    }
}

/// Sends a GET in each `interval` for 4 seconds, and returns how many get no 200.
async fn failures(
    policy: &SharedPolicy,
    strategy: Strategy,
    servers: Vec<Restarting>,
    interval: Duration,
) -> u32 {
    let mut client = layer(policy).layer(balanced(strategy, &vec![1; servers.len()], servers));
    let began = Instant::now();
    let mut calls = Vec::new();
    while began.elapsed() < 4 * SECOND {
        calls.push(tokio::spawn(client.call(Request::new(()))));
        sleep(interval).await;
    }
    let mut failures = 0;
    for call in calls {
        failures += u32::from(!call.await.unwrap().is_ok_and(|response| response.status() == 200));
    }
    failures
}

/// One half of the servers is down in the first second, and the other half in the third.
fn in_halves(count: u32, while_down: Reply) -> Vec<Restarting> {
    (0..count).map(|at| Restarting::new(if at % 2 == 0 { 0..1 } else { 2..3 }, while_down)).collect()
}

#[test]
fn a_rolling_restart_is_no_outage() {
    block_on(async {
        for strategy in [PeakEwma, RoundRobin, LeastConnections] {
            for (count, reply) in [(2, Err(ConnectionRefused)), (2, Ok(503)), (4, Err(ConnectionRefused))] {
                let failed = failures(&guarded(), strategy, in_halves(count, reply), 40 * MILLI).await;
                assert_eq!(failed, 0, "{strategy:?}, {count} servers, {reply:?}");
            }
        }
    });
}

/// More connections are refused than open the breaker, before the ejected server has answered its first retry.
#[test]
fn a_rolling_restart_under_load_opens_no_breaker() {
    block_on(async {
        let servers = in_halves(2, Err(ConnectionRefused));
        assert_eq!(failures(&guarded(), RoundRobin, servers, 2 * MILLI).await, 0);
    });
}

#[test]
fn retries_at_ejected_servers_hide_no_total_outage() {
    block_on(async {
        for (count, reply) in [(2, Err(ConnectionRefused)), (2, Ok(500)), (4, Err(ConnectionRefused))] {
            let policy = guarded();
            let servers = (0..count).map(|at| Restarting::new(at % 2..99, reply)).collect();
            failures(&policy, RoundRobin, servers, 10 * MILLI).await;
            // An opening has a random length, so the load may end while the breaker is probing.
            let state = policy.status().breaker.unwrap();
            assert!(matches!(state, State::Open | State::HalfOpen), "{count} servers, {reply:?}: {state:?}");
        }
    });
}

#[test]
fn a_large_window_outlasts_a_broken_part_of_a_fleet() {
    block_on(async {
        for (strategy, broken, all) in [(RoundRobin, 15, 30), (LeastConnections, 17, 50)] {
            let mut breaker = breaker::Config::default();
            breaker.window = 20 * broken;
            breaker.min_calls = breaker.window;
            let config = policy::Config { breaker: Some(breaker), ..Default::default() };
            let policy = SharedPolicy::new("", config).unwrap();
            let down = |at: u32| if at * broken % all < broken { 2..99 } else { 98..99 };
            let servers = (0..all).map(|at| Restarting::new(down(at), Ok(500))).collect();
            failures(&policy, strategy, servers, 5 * MILLI).await;
            assert_eq!(policy.status().breaker, Some(State::Closed), "{strategy:?}");
        }
    });
}
