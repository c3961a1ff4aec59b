//! A breaker spares a healthy service: slow calls, permanent errors and leaving callers do not open it.

use std::future::{pending, ready};
use std::time::Duration;

use quorate::driver::admission::{CallError, SharedBreaker, SharedPolicy};
use quorate::resilience::breaker::{self, Breaker, SlowCalls, State, UntrackedConfig};
use quorate::resilience::retry::{self, Class};
use quorate::resilience::{Ratio, adaptive, policy};
use quorate::time::{Delay, Time};
use tokio::time::{sleep, timeout};

use super::ms;
use super::tasks::run;

const SECOND: Duration = Duration::from_secs(1);

fn guarded(breaker: breaker::Config) -> SharedPolicy {
    SharedPolicy::new("", policy::Config { breaker: Some(breaker), ..Default::default() }).unwrap()
}

async fn report() -> Result<(), ()> {
    sleep(90 * SECOND).await;
    Ok(())
}

async fn patient_call(policy: SharedPolicy) -> Result<(), CallError<()>> {
    let mut rules = retry::Config::default();
    rules.timeout = 300 * SECOND;
    policy.call(rules, Class::of, |_| report()).await
}

#[test]
fn calls_within_their_timeout_do_not_open_the_breaker() {
    run(async {
        let policy = guarded(breaker::Config::default());
        let mut calls = Vec::new();
        for _ in 0..1000 {
            calls.push(tokio::spawn(patient_call(policy.clone())));
            sleep(SECOND).await;
        }
        for call in calls {
            assert_eq!(call.await.unwrap(), Ok(()));
        }
    });
}

#[test]
fn an_explicit_lease_or_slow_rate_keeps_its_meaning() {
    run(async {
        let [default, mut leased, mut slow] = [breaker::Config::consecutive(1); 3];
        leased.lease = 60 * SECOND;
        leased.open_for = Delay::exactly(60 * SECOND);
        slow.slow = Some(SlowCalls { after: 60 * SECOND, threshold: Ratio::ALL });
        for (config, state) in [(default, State::Closed), (leased, State::Open), (slow, State::Open)] {
            let policy = guarded(toml::from_str(&toml::to_string(&config).unwrap()).unwrap());
            assert_eq!(patient_call(policy.clone()).await, Ok(()));
            assert_eq!(policy.status().breaker, Some(state), "{config:?}");
        }
    });
}

#[test]
fn a_lost_permit_expires_behind_a_longer_lease() {
    run(async {
        let policy = guarded(breaker::Config::default());
        let long = policy.try_acquire().unwrap();
        long.allow(300 * SECOND);
        let _lost = policy.try_acquire().unwrap();
        for (seconds, failures) in [(59, 0), (1, 1), (240, 1), (1, 2)] {
            sleep(seconds * SECOND).await;
            assert_eq!(policy.status().failures, failures);
        }
    });
}

#[test]
fn extensions_and_pauses_change_no_serialised_byte() {
    let mut breaker = Breaker::new(breaker::Config::default()).unwrap();
    let token = breaker.acquire(Time::ZERO, |_| 0).unwrap();
    let before = postcard::to_vec(&breaker);
    breaker.extend_lease(&token, Duration::MAX);
    assert_eq!(postcard::to_vec(&breaker), before);

    let mut policy = policy::Policy::new(policy::Config::default()).unwrap();
    let before = postcard::to_vec(&policy);
    policy.set_max_pause(SECOND, Time::ZERO);
    policy.pause(SECOND, Time::ZERO);
    assert_eq!(postcard::to_vec(&policy), before);
}

#[test]
fn permanent_errors_close_a_half_open_breaker() {
    run(async {
        let policy = guarded(breaker::Config::consecutive(1));
        let alone = SharedBreaker::new("", UntrackedConfig::consecutive(1)).unwrap();
        for (class, state) in [(Class::Failed, State::HalfOpen), (Class::Permanent, State::Closed)] {
            for _ in 0..10 {
                _ = policy.call(retry::Config::default(), |_| class, |_| ready(Err::<(), _>(()))).await;
                _ = alone.call(sleep(SECOND), |_| class, ready(Err::<(), _>(()))).await;
            }
            sleep(60 * SECOND).await;
            assert_eq!((policy.status().breaker, alone.state()), (Some(state), state));
        }
    });
}

#[test]
fn its_own_timeout_fails_a_call_but_a_drop_does_not() {
    run(async {
        let breaker = SharedBreaker::new("", UntrackedConfig::consecutive(1)).unwrap();
        let hanging = || breaker.call_within(SECOND, Class::of, pending::<Result<(), ()>>());
        assert!(timeout(ms(1), hanging()).await.is_err());
        assert_eq!(breaker.state(), State::Closed);
        assert_eq!(hanging().await, Err(CallError::TimedOut));
        assert_eq!(breaker.state(), State::Open);

        // Probes that take longer than a minute close it again.
        sleep(60 * SECOND).await;
        for _ in 0..10 {
            assert_eq!(breaker.call_within(300 * SECOND, Class::of, report()).await, Ok(()));
        }
        assert_eq!(breaker.state(), State::Closed);
    });
}

#[test]
fn declined_calls_open_no_breaker() {
    run(async {
        let policy = guarded(breaker::Config::consecutive(1));
        let alone = SharedBreaker::new("", UntrackedConfig::consecutive(1)).unwrap();
        let declined = |_: &Result<(), ()>| Class::Overloaded { retry_after: SECOND };
        _ = policy.call(retry::Config::default(), declined, |_| ready(Err(()))).await;
        _ = alone.call(sleep(SECOND), declined, ready(Err(()))).await;
        _ = alone.call_within(SECOND, declined, ready(Err(()))).await;
        _ = alone.call_blocking(declined, || Err(()));
        assert_eq!((policy.status().breaker, alone.state()), (Some(State::Closed), State::Closed));
    });
}

#[test]
fn an_attempt_that_panics_has_failed() {
    async fn broken() -> Result<(), ()> {
        sleep(ms(1)).await;
        panic!("planted")
    }
    run(async {
        let policy = guarded(breaker::Config::consecutive(1));
        let shared = policy.clone();
        let call = async move { shared.call(retry::Config::default(), Class::of, |_| broken()).await };
        assert!(tokio::spawn(call).await.is_err());
        assert_eq!(policy.status().breaker, Some(State::Open));

        let alone = SharedBreaker::new("", UntrackedConfig::consecutive(1)).unwrap();
        let shared = alone.clone();
        assert!(
            tokio::spawn(async move { shared.call_within(SECOND, Class::of, broken()).await }).await.is_err()
        );
        assert_eq!(alone.state(), State::Open);
    });
}

#[test]
fn slow_permanent_errors_do_not_lower_an_adaptive_limit() {
    run(async {
        let policy =
            SharedPolicy::adaptive("", policy::Config::default(), adaptive::Config::default()).unwrap();
        let mut rules = retry::Config::default();
        rules.timeout = 2 * SECOND;
        let mut dice = oorandom::Rand32::new(1);
        let mut calls = Vec::new();
        for _ in 0..2000 {
            let is_miss = dice.rand_range(0..100) < 60;
            let (class, takes) =
                if is_miss { (Class::Permanent, ms(50)) } else { (Class::Succeeded, ms(10)) };
            let look_up = move |_| async move {
                sleep(takes).await;
                Ok::<_, ()>(())
            };
            let policy = policy.clone();
            calls.push(tokio::spawn(async move { policy.call(rules, |_| class, look_up).await }));
            sleep(ms(5)).await;
        }
        for call in calls {
            assert_eq!(call.await.unwrap(), Ok(()));
        }
        assert!(policy.status().limit >= 16, "{}", policy.status().limit);
    });
}
