//! Guards, blocking calls, the registry and the channel.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use quorate::driver::admission::{AtomicLimiter, CallError, Registry, SendError, channel};
use quorate::resilience::Outcome;
use quorate::resilience::backpressure::Overflow;
use quorate::resilience::policy::{self, Refusal};
use quorate::resilience::retry::{Class, Config};

use super::{ms, quota, shared};

#[test]
fn threads_keep_to_the_limits() {
    let (policy, limiter) = (shared(2), AtomicLimiter::new(quota(86_400_000, 100)));
    let (inside, cells) = (AtomicU32::new(0), AtomicU32::new(0));
    let call = |_| {
        let _permit = policy.acquire_blocking(Duration::MAX).unwrap();
        assert!(inside.fetch_add(1, SeqCst) < 2);
        cells.fetch_add(limiter.check(1).is_ok().into(), SeqCst);
        thread::yield_now();
        inside.fetch_sub(1, SeqCst);
    };
    thread::scope(|scope| (0..6).for_each(|_| _ = scope.spawn(|| (0..50).for_each(call))));
    assert_eq!((policy.status().running, cells.into_inner()), (0, 100));
}

#[test]
fn a_panic_returns_the_permit() {
    let policy = shared(1);
    let call = || policy.call_blocking::<(), ()>(Config::default(), Class::of, |_| panic!("planted"));
    assert!(thread::scope(|scope| scope.spawn(call).join()).is_err());
    let _permit = policy.try_acquire().unwrap();
    assert_eq!(policy.acquire_blocking(ms(1)).unwrap_err(), Refusal::TimedOut);
}

#[test]
fn a_blocking_call_is_retried_and_never_hedged() {
    let (policy, mut config, mut attempts) = (shared(2), Config::default(), 0);
    (config.idempotent, config.hedge_after, config.timeout) = (true, Some(ms(0)), Duration::MAX);
    let result = policy.call_blocking(config, Class::of, |_| {
        attempts += policy.status().running;
        Err::<(), _>(attempts)
    });
    assert_eq!(result, Err(CallError::Failed(3)));
}

#[test]
fn permits_do_not_allocate() {
    let policy = shared(1);
    let call = |_| policy.try_acquire().unwrap().finish(Outcome::Succeeded);
    call(0);
    assert_eq!(allocation_counter::measure(|| (0..99).for_each(call)).count_total, 0);
}

#[test]
fn a_registry_has_one_policy_for_each_name() {
    let registry = Registry::new(1);
    let get = |name| registry.get_or_create(name, policy::Config::default());
    let _permits = ["a", "a"].map(|name| get(name).unwrap().try_acquire());
    assert_eq!(registry.statuses()["a"].running, 2);
    assert_eq!(get("b").unwrap_err().field, "max_policies");
    assert!(registry.remove("a").is_some() && get("b").is_ok() && registry.get("a").is_none());
}

#[test]
fn a_full_channel_answers_by_its_rule() {
    for (overflow, answer, kept) in [
        (Overflow::DropOldest, Ok(Some(1)), 2),
        (Overflow::DropNewest, Ok(Some(2)), 1),
        (Overflow::Refuse, Err(SendError::Full(2)), 1),
    ] {
        let (producer, consumer) = channel(1, overflow).unwrap();
        assert_eq!([1, 2].map(|item| producer.send_blocking(item)), [Ok(None), answer]);
        drop(producer);
        assert_eq!([consumer.receive_blocking(), consumer.receive_blocking()], [Some(kept), None]);
    }
}

#[test]
fn a_blocked_producer_follows_its_consumer() {
    let (producer, consumer) = channel(2, Overflow::Block).unwrap();
    let sending = thread::spawn(move || (0..).find_map(|item| producer.send_blocking(item).err()));
    assert!((0..100).all(|item| consumer.receive_blocking() == Some(item)));
    drop(consumer);
    assert!(matches!(sending.join().unwrap(), Some(SendError::Closed(100..=102))));
}

#[test]
fn a_dropped_consumer_releases_the_buffered_items() {
    let (policy, (producer, consumer)) = (shared(1), channel(1, Overflow::Block).unwrap());
    producer.send_blocking(policy.try_acquire().unwrap()).unwrap();
    drop(consumer);
    assert_eq!(policy.status().running, 0);
}

#[test]
fn the_cause_of_a_failed_call_is_available() {
    use std::error::Error;

    let failed = CallError::Failed(std::ffi::CString::new([255]).unwrap().into_string().unwrap_err());
    assert!(failed.source().and_then(Error::source).is_some());
    assert!(failed.boxed().source().unwrap().is::<std::str::Utf8Error>());
    assert!(CallError::Failed("any text is still an error").source().is_none());
}

#[test]
fn an_impatient_blocking_call_is_no_failure() {
    quorate::testing::simulate(0..1, async |sim| {
        let policy = shared(1);
        let mut config = Config::default();
        config.timeout = ms(20);
        config.attempt_timeout = Some(ms(9000));
        let result = policy.call_blocking(config, Class::of, |left| {
            sim.block_on(sim.sleep(left));
            Err::<(), _>("timeout")
        });
        assert_eq!(result, Err(CallError::Failed("timeout")));
        assert_eq!(sim.now().as_millis(), 20);
        assert_eq!(policy.status().failures, 0);
    });
}
