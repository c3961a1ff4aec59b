//! A policy over a balancer, both with the rules of HTTP, on a paused clock.

use std::error::Error;
use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use http::{Request, Response};
use quorate::driver::admission::http::{HttpRules, classify_error};
use quorate::driver::admission::{CallError, PolicyLayer, SharedPolicy};
use quorate::driver::routing::{BalanceError, BalanceService, SharedBalancer};
use quorate::resilience::breaker::{self, Mode, State};
use quorate::resilience::policy::{self, Refusal};
use quorate::resilience::retry::{self, Class};
use quorate::routing::balancer::{self, Config, Strategy};
use tokio::time::sleep;
use tower_layer::Layer;
use tower_service::Service;

use crate::service::block_on;
use crate::weighted;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Like the error of hyper's client, it has a type that the library cannot name.
#[derive(Debug)]
pub(crate) struct ClientError(io::Error);

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("client error")
    }
}

impl Error for ClientError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

/// Answers with a status, or fails. Only a 200 takes time, and `WouldBlock` never ends.
#[derive(Clone)]
pub(crate) struct Server(pub(crate) Result<u16, io::ErrorKind>);

impl Service<Request<()>> for Server {
    type Response = Response<()>;
    type Error = ClientError;
    type Future = Pin<Box<dyn Future<Output = Result<Response<()>, ClientError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<()>) -> Self::Future {
        let result = self.0;
        Box::pin(async move {
            if result == Err(io::ErrorKind::WouldBlock) {
                pending::<()>().await;
            }
            let status = result.map_err(|kind| ClientError(kind.into()))?;
            if status == 200 {
                sleep(SECOND / 20).await;
            }
            Ok(Response::builder().status(status).header("retry-after", "120").body(()).unwrap())
        })
    }
}

pub(crate) fn post() -> Request<()> {
    Request::post("/").body(()).unwrap()
}

pub(crate) fn guarded() -> SharedPolicy {
    let config = policy::Config { breaker: Some(breaker::Config::default()), ..Default::default() };
    SharedPolicy::new("", config).unwrap()
}

pub(crate) fn layer(policy: &SharedPolicy) -> PolicyLayer<HttpRules> {
    PolicyLayer::new(policy.clone(), HttpRules::default())
}

/// How many of 100 POSTs get no 200, if the first server is `bad` and the others work.
async fn failures(strategy: Strategy, weights: &[u32], bad: Server) -> u32 {
    let mut config = Config::default();
    config.strategy = strategy;
    let servers = SharedBalancer::new(config).unwrap();
    servers.update(weighted(weights).into_iter().zip([bad, Server(Ok(200)), Server(Ok(200))])).unwrap();
    let mut client = layer(&guarded()).layer(BalanceService::new(servers, HttpRules::default()));
    let mut failures = 0;
    for _ in 0..100 {
        failures += u32::from(!client.call(post()).await.is_ok_and(|response| response.status() == 200));
    }
    failures
}

#[test]
fn only_a_refused_post_goes_to_another_endpoint() {
    block_on(async {
        for (kind, expected) in [(io::ErrorKind::ConnectionRefused, 0), (io::ErrorKind::ConnectionReset, 5)] {
            assert_eq!(
                failures(Strategy::RoundRobin, &[100, 1], Server(Err(kind))).await,
                expected,
                "{kind}"
            );
        }
    });
}

#[test]
fn an_endpoint_that_answers_500_attracts_no_calls() {
    block_on(async {
        for status in [500, 429] {
            assert!(failures(Strategy::PeakEwma, &[1; 3], Server(Ok(status))).await <= 5, "{status}");
        }
        assert_eq!(failures(Strategy::RoundRobin, &[1; 2], Server(Ok(404))).await, 50, "404 ejects nothing");
    });
}

#[test]
fn common_errors_are_classified_under_any_route_rules() {
    let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
    let errors: [&(dyn Error + 'static); 4] = [
        &CallError::Failed(io::Error::other(ClientError(refused()))),
        &BalanceError::Failed(refused()),
        &BalanceError::<Box<dyn Error + Send + Sync>>::Failed(refused().into()),
        &BalanceError::<ClientError>::Refused(balancer::Refusal::NoEndpoints),
    ];
    assert_eq!(errors.map(classify_error), [Class::NotSent; 4]);
}

#[test]
fn a_404_shows_health_but_a_local_refusal_does_not() {
    block_on(async {
        let [outer, inner] = [guarded(), guarded()];
        let mut client = layer(&outer).layer(layer(&inner).layer(Server(Ok(404))));
        assert!(client.call(post()).await.is_ok());
        inner.set_mode(Mode::ForcedOpen);
        assert!(client.call(post()).await.is_err());
        assert_eq!((outer.status().calls, outer.status().failures), (1, 0));
    });
}

#[test]
fn retry_after_pauses_other_calls_up_to_the_limit() {
    block_on(async {
        for (limit, pause) in [(300, 120), (60, 60)] {
            let policy = guarded();
            let mut client = layer(&policy).layer(Server(Ok(429)));
            assert!(client.call(post()).await.is_ok() && policy.try_acquire().is_ok(), "off by default");

            policy.set_max_pause(limit * SECOND);
            assert!(client.call(post()).await.is_ok());
            let expected = Refusal::Limited { retry_after: pause * SECOND };
            assert!(matches!(client.call(post()).await, Err(CallError::Refused(it)) if it == expected));

            policy.set_max_pause(Duration::ZERO);
            assert!(policy.try_acquire().is_ok(), "a lower limit ends the pause");
        }
    });
}

#[test]
fn a_short_pause_does_not_end_a_longer_one() {
    block_on(async {
        let policy = guarded();
        policy.set_max_pause(300 * SECOND);
        policy.pause(120 * SECOND);
        policy.pause(SECOND);
        assert_eq!(policy.try_acquire().err(), Some(Refusal::Limited { retry_after: 120 * SECOND }));
    });
}

#[test]
fn a_post_that_the_policy_of_an_endpoint_refuses_goes_to_another() {
    block_on(async {
        let policies = [guarded(), guarded()];
        policies[0].set_mode(Mode::ForcedOpen);
        let endpoints = policies.map(|policy| layer(&policy).layer(Server(Ok(200))));
        let mut config = Config::default();
        config.strategy = Strategy::RoundRobin;
        let servers = SharedBalancer::new(config).unwrap();
        servers.update(weighted(&[1, 1]).into_iter().zip(endpoints)).unwrap();
        let mut client = layer(&guarded()).layer(BalanceService::new(servers, HttpRules::default()));
        for _ in 0..2 {
            assert_eq!(client.call(post()).await.unwrap().status(), 200);
        }
    });
}

/// Without a policy around the balancer, only the error shows what has happened.
#[test]
fn a_balancer_alone_reports_the_refusal_of_an_endpoint_as_not_sent() {
    block_on(async {
        let policy = guarded();
        policy.set_mode(Mode::ForcedOpen);
        let endpoint = layer(&policy).layer(Server(Ok(200)));
        let result = balanced(Strategy::RoundRobin, &[1], vec![endpoint]).call(post()).await;
        assert!(matches!(result, Err(BalanceError::NotSent(_))), "{result:?}");
    });
}

pub(crate) fn balanced<S>(
    strategy: Strategy,
    weights: &[u32],
    servers: Vec<S>,
) -> BalanceService<S, HttpRules> {
    let mut config = Config::default();
    config.strategy = strategy;
    let balancer = SharedBalancer::new(config).unwrap();
    balancer.update(weighted(weights).into_iter().zip(servers)).unwrap();
    BalanceService::new(balancer, HttpRules::default())
}

#[test]
fn the_policy_of_an_endpoint_hides_no_refused_post() {
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, WouldBlock};

    block_on(async {
        for (kind, is_repeated) in [(ConnectionRefused, true), (ConnectionReset, false), (WouldBlock, false)]
        {
            let mut rules = retry::Config::default();
            rules.timeout = SECOND;
            let endpoint = |server| PolicyLayer::new(guarded(), HttpRules::new(rules)).layer(server);
            let endpoints = vec![endpoint(Server(Err(kind))), endpoint(Server(Ok(200)))];
            let mut client = layer(&guarded()).layer(balanced(Strategy::RoundRobin, &[1, 1], endpoints));
            assert_eq!(client.call(post()).await.is_ok(), is_repeated, "{kind}");
        }
    });
}

/// Each call goes to the next server, and the last one receives all further calls.
#[derive(Clone)]
pub(crate) struct Script(Arc<Mutex<Vec<Server>>>);

impl Script {
    pub(crate) fn of(results: &[Result<u16, io::ErrorKind>]) -> Self {
        Self(Arc::new(Mutex::new(results.iter().copied().map(Server).collect())))
    }
}

impl Service<Request<()>> for Script {
    type Response = Response<()>;
    type Error = ClientError;
    type Future = <Server as Service<Request<()>>>::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<()>) -> Self::Future {
        let mut servers = self.0.lock().unwrap();
        if servers.len() > 1 { servers.remove(0).call(request) } else { servers[0].call(request) }
    }
}

#[test]
fn a_post_that_is_sent_after_a_refusal_is_not_repeated() {
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, WouldBlock};

    block_on(async {
        // The policy of the endpoint makes three attempts. So the fourth is a new attempt of the outer policy.
        for (refusals, sent) in [(1, ConnectionReset), (1, WouldBlock), (3, ConnectionReset), (3, WouldBlock)]
        {
            let script = [vec![Err(ConnectionRefused); refusals], vec![Err(sent), Ok(200)]].concat();
            let mut rules = retry::Config::default();
            rules.timeout = SECOND;
            let endpoint = PolicyLayer::new(guarded(), HttpRules::new(rules)).layer(Script::of(&script));
            let mut client = layer(&guarded()).layer(balanced(Strategy::RoundRobin, &[1], vec![endpoint]));
            assert!(client.call(post()).await.is_err(), "{sent} after {refusals} refusals");
        }
    });
}

/// Waits for a second, so all requests of a burst are under way before the first one fails.
#[derive(Clone)]
pub(crate) struct Late(pub(crate) Server);

impl Service<Request<()>> for Late {
    type Response = Response<()>;
    type Error = ClientError;
    type Future = <Server as Service<Request<()>>>::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<()>) -> Self::Future {
        let response = self.0.call(request);
        Box::pin(async move {
            sleep(SECOND).await;
            response.await
        })
    }
}

/// The state of a default breaker above these servers, after 400 concurrent POSTs.
async fn state_after_a_burst(servers: Vec<Late>) -> Option<State> {
    let policy = guarded();
    let mut client = layer(&policy).layer(balanced(Strategy::RoundRobin, &[1, 1], servers));
    let calls: Vec<_> = (0..400).map(|_| tokio::spawn(client.call(post()))).collect();
    for call in calls {
        _ = call.await.unwrap();
    }
    policy.status().breaker
}

#[test]
fn a_breaker_above_a_balancer_opens_only_if_all_fail() {
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, WouldBlock};

    block_on(async {
        for result in [Err(ConnectionRefused), Err(ConnectionReset), Err(WouldBlock), Ok(500)] {
            let one_fails = vec![Late(Server(result)), Late(Server(Ok(200)))];
            assert_eq!(state_after_a_burst(one_fails).await, Some(State::Closed), "{result:?}");
            let both_fail = vec![Late(Server(result)); 2];
            assert_eq!(state_after_a_burst(both_fail).await, Some(State::Open), "{result:?}");
        }
    });
}

#[test]
fn a_server_that_answers_only_404_keeps_to_its_share() {
    let cases = [
        (Strategy::PeakEwma, [1, 1, 1], 1, 1000),
        (Strategy::PeakEwma, [1, 1, 1], 100, 1000),
        (Strategy::PeakEwma, [2, 1, 1], 100, 1500),
        (Strategy::PeakEwma, [2, 9, 9], 1000, 300),
        (Strategy::LeastConnections, [1, 1, 1], 100, 1000),
    ];
    block_on(async {
        for (strategy, weights, callers, share) in cases {
            let service =
                balanced(strategy, &weights, vec![Server(Ok(404)), Server(Ok(200)), Server(Ok(200))]);
            let caller = |mut service: BalanceService<Server, HttpRules>| async move {
                let mut not_found = 0;
                for _ in 0..3000 / callers {
                    not_found += u32::from(service.call(post()).await.unwrap().status() == 404);
                }
                not_found
            };
            let tasks: Vec<_> = (0..callers).map(|_| tokio::spawn(caller(service.clone()))).collect();
            let mut not_found = 0;
            for task in tasks {
                not_found += task.await.unwrap();
            }
            assert!(
                not_found.abs_diff(share) < 200,
                "{not_found} of 3000: {strategy:?} {weights:?}, {callers} callers"
            );
        }
    });
}
