//! Asynchronous calls and the tower layer, in tokio's virtual time.

use std::future::{Ready, poll_fn, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering::SeqCst};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::driver::admission::{CallError, CallRules, PolicyLayer, SharedPolicy, channel};
use quorate::resilience::backpressure::Overflow;
use quorate::resilience::breaker::Mode;
use quorate::resilience::policy::{self, Refusal};
use quorate::resilience::retry::{Budget, Class, Config};
use quorate::resilience::{Backoff, Ratio};
use quorate::time::Delay;
use tokio::time::{Instant, sleep, timeout};
use tower_layer::Layer;
use tower_service::Service;

use super::{ms, quota, shared};

pub(super) fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(test);
}

/// An idempotent call within a second, with a backoff from 10 ms.
fn config(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::default();
    (config.idempotent, config.timeout) = (true, ms(1000));
    [config.not_sent, config.failed, config.overloaded] =
        [Some(Backoff { first: Delay::exactly(ms(10)), max: ms(99) }); 3];
    change(&mut config);
    config
}

/// Makes a call whose attempts take these milliseconds and have these classes. Returns the number of the attempt whose
/// result the caller gets, and when.
async fn call(
    policy: &SharedPolicy,
    config: Config,
    script: &[(u64, Class)],
) -> (Result<usize, CallError<()>>, Duration) {
    let (began, mut numbers) = (Instant::now(), 0..);
    let attempt = async |number: usize| {
        sleep(ms(script[number].0)).await;
        Ok(number)
    };
    let classify = |number: &Result<usize, ()>| script[number.unwrap()].1;
    (policy.call(config, classify, |_| attempt(numbers.next().unwrap())).await, began.elapsed())
}

const OK: Class = Class::Succeeded;

#[test]
fn each_class_has_its_retries() {
    run(async {
        let overloaded = |millis| Class::Overloaded { retry_after: ms(millis) };
        for (idempotent, class, last, took) in [
            (true, Class::Failed, 2, 30),
            (false, Class::Failed, 0, 0),
            (false, Class::NotSent, 2, 30),
            (true, Class::Permanent, 0, 0),
            (true, overloaded(100), 2, 230),
            (true, overloaded(990), 0, 0),
        ] {
            let config = config(|it| it.idempotent = idempotent);
            assert_eq!(call(&shared(1), config, &[(0, class); 3]).await, (Ok(last), ms(took)), "{class:?}");
        }
    });
}

#[test]
fn a_hedge_wins_and_the_loser_is_not_counted() {
    run(async {
        let (policy, hedged) = (shared(2), config(|it| it.hedge_after = Some(ms(20))));
        assert_eq!(call(&policy, hedged, &[(500, OK), (5, OK)]).await, (Ok(1), ms(25)));
        assert_eq!((policy.status().calls, policy.status().running), (1, 0));
        assert_eq!(call(&policy, hedged, &[(22, Class::Failed), (5, OK)]).await, (Ok(1), ms(25)));
        assert_eq!(call(&shared(1), hedged, &[(500, OK)]).await, (Ok(0), ms(500)), "no place for a hedge");
    });
}

#[test]
fn timeouts_count_as_failures_but_impatience_does_not() {
    run(async {
        for (limit, failures) in [(None, 1), (Some(ms(400)), 2), (Some(ms(2000)), 0)] {
            let (policy, config) = (shared(1), config(|it| it.attempt_timeout = limit));
            assert_eq!(call(&policy, config, &[(9999, OK); 3]).await, (Err(CallError::TimedOut), ms(1000)));
            assert_eq!((policy.status().failures, policy.status().running), (failures, 0));
        }
        let (late, _) = call(&shared(1), config(|it| it.timeout = ms(0)), &[]).await;
        assert_eq!(late, Err(CallError::Refused(Refusal::TimedOut)));
    });
}

#[test]
fn a_refused_retry_returns_the_last_result() {
    run(async {
        let budget = Some(Budget::new(Ratio::HALF, 1));
        let policy = SharedPolicy::new("db", policy::Config { budget, ..Default::default() }).unwrap();
        assert_eq!(call(&policy, config(|_| ()), &[(0, Class::Failed); 3]).await.0, Ok(1));
    });
}

/// A refusal promises that the call has not run. Here the breaker, the budget, the quota, the bulkhead or the deadline refuses a retry or a hedge.
#[test]
fn no_call_is_refused_after_an_attempt() {
    let limits = [
        r#"{"breaker": {}}"#,
        r#"{"budget": {"share": [1, 2], "burst": 1}}"#,
        r#"{"quota": {"cells": 1, "per": "9s", "burst": 2}}"#,
        r#"{"bulkhead": {"max_calls": 1, "max_waiting": 0}}"#,
    ];
    let classes =
        [Class::Failed, Class::NotSent, Class::Permanent, Class::Overloaded { retry_after: ms(990) }];
    let attempts: Vec<_> =
        [0, 70, 995, 9999].into_iter().flat_map(|took| classes.map(|class| (took, class))).collect();
    let scripts = attempts.iter().flat_map(|first| attempts.iter().map(|later| [*first, *later, *later]));
    run(async {
        for script in scripts {
            for (limit, hedge_after) in limits.into_iter().flat_map(|it| [(it, None), (it, Some(ms(20)))]) {
                let policy = SharedPolicy::new("db", serde_json::from_str(limit).unwrap()).unwrap();
                let operator = policy.clone();
                tokio::spawn(async move {
                    sleep(ms(5)).await;
                    operator.set_mode(Mode::ForcedOpen);
                });
                let (result, _) = call(&policy, config(|it| it.hedge_after = hedge_after), &script).await;
                assert!(!matches!(result, Err(CallError::Refused(_))), "{limit} {hedge_after:?} {script:?}");
            }
        }
    });
}

#[test]
fn waiters_get_their_cells_when_the_first_one_leaves() {
    run(async {
        let (policy, began) = (shared(9), Instant::now());
        policy.set_quota(Some(quota(100, 1)));
        let waiters = [999, 50, 999, 999].map(|patience| {
            let policy = policy.clone();
            tokio::spawn(timeout(ms(patience), async move {
                (policy.acquire(ms(900)).await.unwrap(), began.elapsed())
            }))
        });
        sleep(ms(150)).await;
        policy.set_quota(Some(quota(10, 1)));
        sleep(ms(999)).await;
        for (waiter, start) in waiters.into_iter().zip([Some(0), None, Some(100), Some(155)]) {
            assert_eq!(waiter.await.unwrap().ok().map(|(_, at)| at), start.map(ms));
        }
    });
}

#[test]
fn a_waiter_that_nobody_polls_blocks_no_other() {
    run(async {
        let policy = shared(9);
        policy.set_quota(Some(quota(100, 1)));
        let _running = policy.try_acquire().unwrap();
        let mut first = std::pin::pin!(policy.acquire(ms(9000)));
        assert!(timeout(ms(1), &mut first).await.is_err());
        let other = policy.clone();
        assert!(tokio::spawn(async move { other.acquire(ms(9000)).await.is_ok() }).await.unwrap());
    });
}

/// Fails with its request. Each clone must be ready before it is called.
#[derive(Clone)]
struct Failing(bool);

impl Service<Duration> for Failing {
    type Response = ();
    type Error = Duration;
    type Future = Ready<Result<(), Duration>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Duration>> {
        self.0 = true;
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Duration) -> Self::Future {
        assert!(self.0);
        ready(Err(request))
    }
}

/// A request is the time that it has.
#[derive(Clone)]
struct Propagating<const COPIES: bool>;

impl<const COPIES: bool> CallRules<Duration, (), Duration> for Propagating<COPIES> {
    const COPY: Option<fn(&Duration) -> Duration> = if COPIES { Some(Clone::clone) } else { None };

    fn config(&self, request: &Duration) -> Config {
        config(|it| it.timeout = *request)
    }

    fn set_time_left(&self, request: &mut Duration, left: Duration) {
        *request = left - ms(1);
    }
}

#[test]
fn the_layer_retries_and_passes_the_deadline_on() {
    run(async {
        let policy = shared(1);
        let mut service = PolicyLayer::new(policy.clone(), Propagating::<true>).layer(Failing(false));
        assert_eq!(service.call(ms(100)).await, Err(CallError::Failed(ms(69))));
        let mut plain = PolicyLayer::new(policy.clone(), ()).layer(Failing(false));
        assert!(matches!(plain.call(ms(100)).await, Err(CallError::Refused(Refusal::Breaker(_)))));
        policy.set_mode(Mode::Disabled);
        let mut once = PolicyLayer::new(policy, Propagating::<false>).layer(Failing(false));
        assert_eq!(once.call(ms(100)).await, Err(CallError::Failed(ms(99))));
    });
}

/// Makes this many copies, and then declines.
#[derive(Clone)]
struct Copies(Arc<AtomicI32>);

impl CallRules<Duration, (), Duration> for Copies {
    fn try_copy(&self, request: &Duration) -> Option<Duration> {
        (self.0.fetch_sub(1, SeqCst) > 0).then_some(*request)
    }

    fn config(&self, _: &Duration) -> Config {
        config(|it| it.hedge_after = Some(ms(0)))
    }
}

#[test]
fn the_last_attempt_takes_the_request_itself() {
    run(async {
        for (copies, asked, attempts) in [(0, 1, 1), (1, 2, 2), (9, 2, 3)] {
            let (policy, rules) = (shared(9), Copies(Arc::new(copies.into())));
            policy.set_mode(Mode::MetricsOnly);
            let mut service = PolicyLayer::new(policy.clone(), rules.clone()).layer(Failing(false));
            assert_eq!(service.call(ms(7)).await, Err(CallError::Failed(ms(7))));
            assert_eq!((copies - rules.0.load(SeqCst), policy.status().calls), (asked, attempts));
        }
    });
}

#[test]
fn a_failed_result_is_not_retained_during_other_attempts() {
    run(async {
        for hedge_after in [None, Some(ms(15))] {
            let (config, connection) = (config(|it| it.hedge_after = hedge_after), Arc::new(()));
            let attempt = |_| async {
                sleep(ms(20)).await;
                assert_eq!(Arc::strong_count(&connection), 1);
                Err::<(), _>(Arc::clone(&connection))
            };
            assert!(matches!(shared(9).call(config, Class::of, attempt).await, Err(CallError::Failed(_))));
        }
    });
}

#[test]
fn a_retry_without_backoff_yields() {
    run(async {
        let config = config(|it| it.failed = Some(Backoff::full_jitter(ms(0), ms(0))));
        let other = tokio::spawn(ready(()));
        let attempt = |_| ready(if other.is_finished() { Ok(()) } else { Err(()) });
        assert_eq!(shared(1).call(config, Class::of, attempt).await, Ok(()));
    });
}

#[test]
fn a_caller_that_waits_as_told_is_admitted() {
    run(async {
        for (patience, told) in [(9000, 599), (250, 299)] {
            let policy = shared(9);
            policy.set_quota(Some(quota(100, 1)));
            for policy in vec![policy.clone(); 6] {
                tokio::spawn(async move { policy.acquire(ms(patience)).await.is_ok() });
            }
            sleep(ms(1)).await;
            assert_eq!(policy.try_acquire().unwrap_err(), Refusal::Limited { retry_after: ms(told) });
            sleep(ms(told)).await;
            assert!(policy.try_acquire().is_ok());
        }
    });
}

#[test]
fn blocked_producers_are_polled_a_few_times_each() {
    run(async {
        let ((producer, consumer), polls) =
            (channel(4, Overflow::Block).unwrap(), Arc::new(AtomicI32::new(0)));
        for (producer, polls) in vec![(producer, Arc::clone(&polls)); 500] {
            let mut send = Box::pin(async move { producer.send(()).await });
            tokio::spawn(poll_fn(move |cx| {
                polls.fetch_add(1, SeqCst);
                send.as_mut().poll(cx)
            }));
        }
        for _ in 0..500 {
            sleep(ms(1)).await;
            assert_eq!(consumer.receive().await, Some(()));
        }
        assert!(polls.load(SeqCst) <= 3 * 500, "{polls:?}");
    });
}

#[test]
fn a_call_that_the_quota_cannot_serve_is_refused_at_once() {
    run(async {
        for (burst, pause, served) in [(1, 0, 4), (3, 0, 6), (3, 200, 4)] {
            let policy = shared(1);
            policy.set_quota(Some(quota(100, burst)));
            policy.set_max_pause(ms(pause));
            policy.pause(ms(pause));
            let caller = |policy: SharedPolicy| async move {
                call(&policy, config(|it| it.timeout = ms(350)), &[(1, OK)]).await
            };
            let calls: Vec<_> = (0..8).map(|_| tokio::spawn(caller(policy.clone()))).collect();
            let refused = (Err(CallError::Refused(Refusal::Limited { retry_after: ms(400) })), ms(0));
            for (number, call) in calls.into_iter().enumerate() {
                let ended = call.await.unwrap();
                assert!(
                    if number < served { ended.0.is_ok() } else { ended == refused },
                    "{number}: {ended:?}"
                );
            }
        }
    });
}
