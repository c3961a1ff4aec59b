//! With the default settings, a breaker opens for a sick service, and only for as long as needed.

use std::collections::BTreeSet;
use std::future::{pending, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::driver::admission::{CallError, PolicyLayer, SharedPolicy};
use quorate::resilience::breaker::{self, State};
use quorate::resilience::policy;
use quorate::resilience::retry::{self, Class};
use quorate::time::Delay;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tower_layer::Layer;
use tower_service::Service;

use super::ms;
use super::tasks::run;

const HANGS: Duration = Duration::from_secs(3600);

/// A policy with a breaker, and the number of times that the breaker has opened.
#[derive(Clone)]
struct Client {
    policy: SharedPolicy,
    openings: Arc<AtomicU32>,
}

impl Client {
    fn new(breaker: breaker::Config) -> Self {
        let config = policy::Config { breaker: Some(breaker), ..Default::default() };
        let policy = SharedPolicy::new("", config).unwrap();
        let openings = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&openings);
        policy.on_transition(move |it| _ = counter.fetch_add((it.to == State::Open).into(), Relaxed));
        Self { policy, openings }
    }

    /// A client whose service has answered 20 calls, each after `latency`, or none if that is `None`.
    async fn after(latency: Option<Duration>) -> Self {
        let client = Self::new(breaker::Config::default());
        for latency in [latency; 20].into_iter().flatten() {
            client.call(ms(30_000), latency).await.unwrap();
        }
        client
    }

    async fn call(&self, deadline: Duration, latency: Duration) -> Result<(), CallError<()>> {
        let mut rules = retry::Config::default();
        rules.timeout = deadline;
        self.policy.call(rules, Class::of, |_| answer_after(latency)).await
    }

    async fn call_with(&self, result: Result<(), ()>) -> Result<(), CallError<()>> {
        self.policy.call(retry::Config::default(), Class::of, |_| ready(result)).await
    }

    fn has_opened(&self) -> bool {
        self.openings.load(Relaxed) > 0
    }

    /// For how long the breaker refuses 200 calls a second, if the service fails for the first `outage`.
    async fn refusals_after_a_blip(&self, outage: Duration) -> Duration {
        let start = Instant::now();
        let mut refused = 0;
        for _ in 0..3000 {
            let result = self.call_with(if start.elapsed() < outage { Err(()) } else { Ok(()) }).await;
            refused += u32::from(matches!(result, Err(CallError::Refused(_))));
            sleep(ms(5)).await;
        }
        refused * ms(5)
    }
}

async fn answer_after(latency: Duration) -> Result<(), ()> {
    sleep(latency).await;
    Ok(())
}

#[test]
fn two_seconds_of_failures_cost_under_five_of_refusals() {
    run(async {
        for _ in 0..10 {
            let refused = Client::after(None).await.refusals_after_a_blip(ms(2000)).await;
            assert!((ms(1000)..ms(5000)).contains(&refused), "{refused:?}");
        }
    });
}

#[test]
fn an_explicit_open_time_stays_fixed() {
    run(async {
        let mut config = breaker::Config::default();
        config.open_for = Delay::exactly(ms(500));
        let client = Client::new(config);
        // The breaker first opens after 0.5 s, so five openings outlast the outage. If the open time doubled,
        // it would refuse calls for 0.5 + 1 + 2 s.
        assert_eq!(client.refusals_after_a_blip(ms(3000)).await.as_millis().div_ceil(500), 5);
    });
}

#[test]
fn a_fleet_probes_rarely_and_not_in_step() {
    run(async {
        let mut last_probes = BTreeSet::new();
        for _ in 0..8 {
            let client = Client::after(None).await;
            let mut calls = Vec::new();
            // Ten minutes of failures.
            for tick in 0..6000 {
                if client.call_with(Err(())).await == Err(CallError::Failed(())) {
                    calls.push(tick);
                }
                sleep(ms(100)).await;
            }
            // 100 calls open the breaker. A round has 5 probes, and the wait grows to at least 36 s.
            assert!((150..=210).contains(&calls.len()), "{}", calls.len());
            last_probes.extend(calls.pop());
        }
        assert!(last_probes.len() > 4, "{last_probes:?}");
    });
}

#[test]
fn an_impatient_client_opens_no_breaker() {
    run(async {
        for (history, deadline) in [(None, ms(5)), (Some(ms(80)), ms(1)), (Some(ms(80)), ms(70))] {
            let client = Client::after(history).await;
            for _ in 0..200 {
                assert_eq!(client.call(deadline, ms(80)).await, Err(CallError::TimedOut), "{history:?}");
            }
        }
    });
}

#[test]
fn the_hits_of_an_impatient_client_hide_no_slow_answer() {
    run(async {
        let client = Client::after(Some(ms(80))).await;
        for number in 0..1000 {
            _ = client.call(ms(20), if number % 3 == 0 { ms(2) } else { ms(80) }).await;
        }
        assert!(!client.has_opened());
    });
}

#[test]
fn a_cancelled_fan_out_opens_no_breaker() {
    run(async {
        let client = Client::after(Some(ms(20))).await;
        let mut calls = JoinSet::new();
        for client in vec![client.clone(); 200] {
            calls.spawn(async move { timeout(ms(100), client.call(ms(30_000), ms(300))).await });
        }
        calls.join_all().await;
        assert!(!client.has_opened());
    });
}

#[test]
fn callers_that_leave_open_no_breaker() {
    run(async {
        for history in [None, Some(ms(80))] {
            let client = Client::after(history).await;
            for _ in 0..200 {
                assert!(timeout(ms(50), client.call(ms(30_000), ms(80))).await.is_err(), "{history:?}");
            }
        }
        // Long polls are abandoned after a long time, while the service answers other calls.
        let client = Client::after(Some(ms(80))).await;
        for _ in 0..200 {
            let mut polls = JoinSet::new();
            for client in [client.clone(), client.clone()] {
                polls.spawn(async move { timeout(ms(5000), client.call(ms(30_000), HANGS)).await });
            }
            client.call(ms(30_000), ms(80)).await.unwrap();
            polls.join_all().await;
        }
        assert!(!client.has_opened());
    });
}

#[test]
fn a_hang_opens_the_breaker_whatever_ends_the_calls() {
    run(async {
        let long = ms(30_000);
        for (history, limit) in [(None, ms(900)), (Some(ms(80)), ms(100)), (Some(ms(2)), ms(5))] {
            for (deadline, outer_timeout) in [(limit, long), (long, limit)] {
                let client = Client::after(history).await;
                // Slow successes excuse the timeouts only for as long as they took.
                for _ in 0..history.map_or(0, |_| 5) {
                    client.call(long, ms(3000)).await.unwrap();
                }
                let start = Instant::now();
                while start.elapsed() < ms(3000) + 100 * (limit + ms(1)) && !client.has_opened() {
                    _ = timeout(outer_timeout, client.call(deadline, HANGS)).await;
                }
                assert!(client.has_opened(), "{history:?}, {deadline:?}, {outer_timeout:?}");
            }
        }
    });
}

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A service that is ready only while fewer than ten requests are in flight. A request is its own latency.
struct TenAtATime {
    slots: Arc<Semaphore>,
    slot: Boxed<OwnedSemaphorePermit>,
    reserved: Option<OwnedSemaphorePermit>,
}

impl TenAtATime {
    fn sharing(slots: Arc<Semaphore>) -> Self {
        let slot = Arc::clone(&slots).acquire_owned();
        Self { slots, slot: Box::pin(async { slot.await.unwrap() }), reserved: None }
    }
}

impl Clone for TenAtATime {
    fn clone(&self) -> Self {
        Self::sharing(Arc::clone(&self.slots))
    }
}

impl Service<Duration> for TenAtATime {
    type Response = ();
    type Error = ();
    type Future = Boxed<Result<(), ()>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ()>> {
        self.reserved = Some(std::task::ready!(self.slot.as_mut().poll(cx)));
        self.slot = Box::pin(pending());
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, latency: Duration) -> Self::Future {
        let slot = self.reserved.take();
        Box::pin(async move { answer_after(latency).await.map(|()| drop(slot)) })
    }
}

/// Sends 1,000 requests through a policy and a limit inside it. Returns whether the breaker has opened.
async fn opens_behind_a_limit(interval: Duration, latency: Duration) -> bool {
    let client = Client::after(None).await;
    let limit = TenAtATime::sharing(Arc::new(Semaphore::new(10)));
    let mut service = PolicyLayer::new(client.policy.clone(), ()).layer(limit);
    let mut calls = JoinSet::new();
    for _ in 0..1000 {
        calls.spawn(service.call(latency));
        if !interval.is_zero() {
            sleep(interval).await;
        }
    }
    assert!(calls.join_all().await.contains(&Err(CallError::TimedOut)));
    client.has_opened()
}

#[test]
fn unsent_requests_open_the_breaker_only_in_a_hang() {
    run(async {
        for interval in [ms(0), ms(5)] {
            assert!(!opens_behind_a_limit(interval, ms(500)).await, "{interval:?}");
            assert!(opens_behind_a_limit(interval, HANGS).await, "{interval:?}");
        }
    });
}

#[test]
fn a_service_that_is_never_ready_counts_unless_healthy() {
    run(async {
        // Without an answer, the client may hang in a connect. After one, it may wait for a rate limit.
        for history in [None, Some(ms(80))] {
            let client = Client::after(history).await;
            let never_ready = TenAtATime::sharing(Arc::new(Semaphore::new(0)));
            let mut service = PolicyLayer::new(client.policy.clone(), ()).layer(never_ready);
            for outer_timeout in [ms(2000), HANGS].repeat(50) {
                _ = timeout(outer_timeout, service.call(ms(1))).await;
            }
            assert_eq!(client.has_opened(), history.is_none());
        }
    });
}
