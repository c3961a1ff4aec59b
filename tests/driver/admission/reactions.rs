//! What a shared policy does about failures: listeners, fallbacks and the adaptive limit. In tokio's virtual time.

use std::future::{Ready, pending, ready};
use std::pin::pin;
use std::sync::mpsc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate::driver::admission::{CallError, CallRules, Fallback, PolicyLayer, SharedPolicy};
use quorate::resilience::breaker::{Mode, State};
use quorate::resilience::retry::{Attempt, Class, Config};
use quorate::resilience::{Backoff, Outcome, adaptive, policy};
use tokio::time::{Instant, advance, sleep, timeout};
use tower_layer::Layer;
use tower_service::Service;

use super::tasks::run;
use super::{ms, shared};

fn classify(result: &Result<u16, ()>) -> Class {
    match result {
        Ok(200) => Class::Succeeded,
        Ok(404) => Class::Permanent,
        Ok(429) => Class::Overloaded { retry_after: ms(0) },
        _ => Class::Failed,
    }
}

#[test]
fn listeners_see_admitted_retries_and_all_transitions() {
    run(async {
        let (policy, (retried, retries), (changed, changes)) = (shared(2), mpsc::channel(), mpsc::channel());
        policy.on_retry(|_| panic!("planted"));
        policy.on_retry(move |it| retried.send((it.attempt, it.number, it.after)).unwrap());
        policy.on_transition(move |it| changed.send((it.from, it.to)).unwrap());
        let mut config = Config::default();
        (config.idempotent, config.max_retries, config.hedge_after) = (true, 9, Some(ms(10)));
        let attempt = async |_| {
            sleep(ms(12)).await;
            Ok(500)
        };
        let mut first = true;
        let result = policy.call(config, classify, |left| {
            let is_first = std::mem::take(&mut first);
            async move { if is_first { attempt(left).await } else { Ok(500) } }
        });
        assert_eq!(result.await, Ok(500));
        let expected = [(Attempt::Hedge, 1, None), (Attempt::Retry, 2, Some(Class::Failed))];
        assert_eq!(Vec::from_iter(retries.try_iter()), expected, "the open breaker refused the next one");
        [Mode::Normal, Mode::ForcedOpen, Mode::Normal].into_iter().for_each(|mode| _ = policy.set_mode(mode));
        let expected = [(State::Closed, State::Open), (State::Open, State::Closed)];
        assert_eq!((Vec::from_iter(changes.try_iter()), policy.status().running), (expected.to_vec(), 0));
    });
}

#[test]
fn a_fallback_replaces_failures_but_the_breaker_counts_them() {
    let policy = shared(1);
    let fallback = |failure| {
        assert_eq!(policy.status().running, 0);
        Ok(if matches!(failure, Err(CallError::Refused(_))) { 2 } else { 1 })
    };
    let call = |result| policy.call_blocking_or(Config::default(), classify, |_| result, fallback).unwrap();
    assert_eq!([Ok(200), Ok(404), Ok(500), Err(()), Ok(500), Ok(200)].map(call), [200, 404, 1, 1, 1, 2]);
}

#[test]
fn a_fallback_follows_a_timeout_and_knows_its_request() {
    #[derive(Clone)]
    struct Echo;
    impl Service<u16> for Echo {
        type Response = u16;
        type Error = ();
        type Future = Ready<Result<u16, ()>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ()>> {
            Poll::Ready(Ok(()))
        }
        fn call(&mut self, request: u16) -> Self::Future {
            ready(if request == 200 { Ok(200) } else { Err(()) })
        }
    }
    impl CallRules<u16, u16, ()> for Echo {
        fn fallback(&self, &request: &u16) -> Option<Fallback<u16, ()>> {
            Some(Fallback::new(move |_| ready(Ok(request + 1))))
        }
    }
    run(async {
        let mut service = PolicyLayer::new(shared(1), Echo).layer(Echo);
        assert_eq!([service.call(200).await, service.call(500).await], [Ok(200), Ok(501)]);
        let fallback = |failure| ready(Ok((failure == Err(CallError::TimedOut)).into()));
        assert_eq!(shared(1).call_or(Config::default(), classify, |_| pending(), fallback).await, Ok(1));
    });
}

fn adaptive(initial: u32) -> SharedPolicy {
    let mut limit = adaptive::Config::default();
    (limit.min, limit.initial) = (1, initial);
    SharedPolicy::adaptive("", policy::Config::default(), limit).unwrap()
}

#[test]
fn timeouts_and_429_lower_the_limit_but_fast_errors_do_not() {
    run(async {
        let (mut by_attempt, mut by_deadline) = (Config::default(), Config::default());
        (by_attempt.attempt_timeout, by_attempt.max_retries, by_deadline.timeout) = (Some(ms(5)), 0, ms(5));
        let cases = [
            (by_attempt, Some(429), 6),
            (by_attempt, Some(500), 8),
            (by_attempt, None, 6),
            (by_deadline, None, 6),
        ];
        for (config, status, limit) in cases {
            let policy = adaptive(8);
            // This answer shows that 5 ms are enough for the service.
            _ = policy.call(config, classify, |_| async { Ok(200) }).await;
            let attempt =
                |_| async move { if let Some(status) = status { Ok(status) } else { pending().await } };
            for _ in 0..16 {
                _ = policy.call(config, classify, attempt).await;
            }
            assert_eq!(policy.status().limit, limit, "{status:?}");
        }
    });
}

#[test]
fn a_falling_limit_loses_no_permit() {
    let policy = adaptive(100);
    let mut permits = Vec::from_iter(std::iter::from_fn(|| policy.try_acquire().ok()));
    permits.drain(..16).for_each(|permit| permit.finish_overloaded());
    assert_eq!((policy.status().limit, policy.status().running), (75, 84));
    assert!(policy.try_acquire().is_err());
    drop(permits);
    assert_eq!(Vec::from_iter(std::iter::from_fn(|| policy.try_acquire().ok())).len(), 75);
}

#[test]
fn a_rising_limit_starts_waiters_whose_wait_is_no_latency() {
    run(async {
        let (policy, began) = (adaptive(1), Instant::now());
        let call = |policy: SharedPolicy| async move {
            let permit = policy.acquire(ms(9000)).await.unwrap();
            sleep(ms(10)).await;
            permit.finish(Outcome::Succeeded);
        };
        for task in Vec::from_iter((0..160).map(|_| tokio::spawn(call(policy.clone())))) {
            task.await.unwrap();
        }
        assert_eq!(policy.status().limit, 11);
        assert!(began.elapsed() <= ms(480), "{:?}", began.elapsed());

        // Waits that end without a start are no signal, however long they were.
        let _running = Vec::from_iter(std::iter::from_fn(|| policy.try_acquire().ok()));
        for _ in 0..32 {
            assert!(policy.acquire(ms(100)).await.is_err());
            assert!(timeout(ms(100), policy.acquire(ms(200))).await.is_err());
        }
        assert_eq!(policy.status().limit, 11);
    });
}

#[test]
fn a_slow_listener_uses_up_the_time_of_its_call() {
    let mut config = Config::default();
    (config.idempotent, config.max_retries, config.timeout) = (true, 1, ms(1000));
    config.failed = Some(Backoff::full_jitter(ms(0), ms(0)));
    for (pause, expected) in [(400, &[1000, 600][..]), (1000, &[1000])] {
        run(async {
            let (policy, mut given) = (shared(1), Vec::new());
            // The first poll moves the clock.
            policy.on_retry(move |_| {
                _ = pin!(advance(ms(pause))).poll(&mut Context::from_waker(Waker::noop()));
            });
            let attempt = |left: Duration| {
                given.push(left.as_millis());
                ready(Ok(500))
            };
            assert_eq!(policy.call(config, classify, attempt).await, Ok(500));
            assert_eq!((&given[..], policy.status().running), (expected, 0));
        });
    }
}
