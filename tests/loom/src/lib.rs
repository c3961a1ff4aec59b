//! Compiles the shipped files that share state between threads with loom's mutex and atomics, and tries their
//! interleavings. No timer ever expires here, so a lost wake-up is a deadlock. `bash tests/loom/run` also plants bugs.
#![cfg(test)]
#![allow(dead_code, reason = "the shipped files have more than these tests use")]

#[path = "../../../src/driver/admission/channel.rs"]
mod channel;
#[path = "../../../src/driver/admission/keyed.rs"]
mod keyed;
#[path = "../../../src/driver/admission/limiter.rs"]
mod limiter;
#[path = "../../../src/driver/admission/listeners.rs"]
mod listeners;
#[path = "../../../src/driver/admission/shared.rs"]
mod shared;
#[path = "../../../src/driver/admission/shared_breaker.rs"]
mod shared_breaker;

mod breaker_alone;

/// What the shipped files need of the runtime.
mod driver {
    pub(crate) mod runtime {
        pub(crate) use std::panic::catch_unwind;
    }
}

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use loom::future::block_on;
use loom::sync::atomic;
use loom::sync::{Mutex, MutexGuard};
use loom::thread::spawn;
use quorate::{config, id, machine, resilience, time};

use limiter::AtomicLimiter;
use resilience::backpressure::Overflow;
use resilience::policy::{Config, Notice, Refusal};
use resilience::rate_limit::Quota;
use resilience::retry::Attempt;
use resilience::{Outcome, breaker, bulkhead};
use shared::{Permit, SharedPolicy};
use time::Time;

const SECOND: Duration = Duration::from_secs(1);

/// Three threads at a policy have too many interleavings. Tries those with up to three preemptions.
fn bounded(test: impl Fn() + Send + Sync + 'static) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    EVERY_ORDER.set(true);
    model.check(test);
    EVERY_ORDER.set(false);
}

fn limiter(burst: u32) -> Arc<AtomicLimiter> {
    Arc::new(AtomicLimiter::new(Quota::new(1, SECOND, burst).unwrap()))
}

/// A policy with one place, and the permits of one running and two waiting calls.
fn queue() -> (SharedPolicy, [Permit; 3]) {
    let bulkhead = bulkhead::Config { max_calls: 1, max_waiting: 2 };
    let config = Config { breaker: Some(breaker::Config::consecutive(1)), bulkhead, ..Config::default() };
    let policy = SharedPolicy::new("", config).unwrap();
    let permits = [(); 3].map(|()| policy.enter(Attempt::First, SECOND, None).unwrap());
    (policy, permits)
}

fn wait(mut permit: Permit) -> Result<(), Refusal> {
    block_on(poll_fn(|cx| permit.poll_start(cx.waker()).break_value().map_or(Poll::Pending, Poll::Ready)))
}

#[test]
fn racing_threads_get_exactly_the_burst() {
    loom::model(|| {
        let limiter = limiter(2);
        let threads =
            [(); 3].map(|()| limiter.clone()).map(|it| spawn(move || u32::from(it.check(1).is_ok())));
        assert_eq!(threads.into_iter().map(|it| it.join().unwrap()).sum::<u32>(), 2);
    });
}

#[test]
fn a_delayed_thread_is_not_refused_without_cause() {
    loom::model(|| {
        let (limiter, readings) = (limiter(1), Arc::new(AtomicU64::new(0)));
        let take = move || {
            let clock = || Time::ZERO.after(Duration::from_secs(readings.fetch_add(1, SeqCst)));
            limiter.reserve_by(1, Duration::ZERO, clock).is_ok()
        };
        let other = spawn(take.clone());
        assert!(take() & other.join().unwrap());
    });
}

#[test]
fn a_keyed_limiter_sees_its_clock_in_order() {
    loom::model(|| {
        TICK.set(SECOND);
        let limiter = keyed::SharedKeyedLimiter::new(Quota::new(1, SECOND, 1).unwrap(), 1).unwrap();
        let take = move || limiter.check(&0, 1).is_ok();
        let other = spawn(take.clone());
        assert!(take() & other.join().unwrap());
    });
}

#[test]
fn a_cancellation_that_races_a_start_loses_no_place() {
    bounded(|| {
        let (policy, [running, cancelled, patient]) = queue();
        let threads = [spawn(|| running.finish(Outcome::Succeeded)), spawn(|| drop(cancelled))];
        assert_eq!(wait(patient), Ok(()));
        threads.into_iter().for_each(|it| it.join().unwrap());
        assert!(policy.try_acquire().is_ok());
    });
}

#[test]
fn an_opening_breaker_wakes_all_waiters() {
    bounded(|| {
        let (_, [running, one, other]) = queue();
        let threads = [one, other].map(|permit| spawn(|| wait(permit)));
        running.finish(Outcome::Failed);
        assert!(threads.into_iter().all(|it| matches!(it.join().unwrap(), Err(Refusal::Breaker(_)))));
    });
}

#[test]
fn a_callback_may_use_the_policy() {
    struct Reentrant(SharedPolicy);
    impl Wake for Reentrant {
        fn wake(self: Arc<Self>) {
            assert_eq!(self.0.status().running, 1);
        }
    }
    loom::model(|| {
        let (policy, [running, mut next, _last]) = queue();
        assert!(next.poll_start(&Waker::from(Arc::new(Reentrant(policy)))).is_continue());
        drop(running);
    });
}

#[test]
fn a_shed_call_leaves_its_place_to_the_next() {
    bounded(|| {
        let (policy, [running, ..]) = queue();
        policy.judge(Outcome::Succeeded, 2 * SECOND, 3 * SECOND, 3 * SECOND);
        let threads = [SECOND, 3 * SECOND]
            .map(|left| policy.enter(Attempt::First, left, Some(3 * SECOND)).unwrap())
            .map(|permit| spawn(|| wait(permit)));
        drop(running);
        assert_eq!(threads.map(|it| it.join().unwrap()), [Err(Refusal::TimedOut), Ok(())]);
    });
}

#[test]
fn a_channel_delivers_the_items_of_all_producers() {
    bounded(|| {
        let (producer, consumer) = channel::channel(1, Overflow::Block).unwrap();
        for (producer, item) in [(producer.clone(), 1), (producer, 2)] {
            spawn(move || producer.send_blocking(item).unwrap());
        }
        assert_eq!(std::iter::from_fn(|| consumer.receive_blocking()).sum::<u32>(), 3);
    });
}

#[test]
fn a_cancelled_producer_passes_its_turn_on() {
    loom::model(|| {
        let (producer, consumer) = channel::channel(1, Overflow::Block).unwrap();
        producer.send_blocking(1).unwrap();
        let (mut cancelled, other) = (Box::pin(producer.send(2)), producer.clone());
        assert!(cancelled.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let patient = spawn(move || other.send_blocking(3));
        assert_eq!(consumer.receive_blocking(), Some(1));
        drop(cancelled);
        assert_eq!(patient.join().unwrap(), Ok(None));
    });
}

// What the shipped files import from their parent module.

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}

/// loom compares a write only with the last access, which may be a read by the same thread, and then skips orders that
/// matter. With `EVERY_ORDER`, each access first writes a second word, which orders no memory. That needs a bound.
#[derive(Debug)]
struct AtomicU64([atomic::AtomicU64; 2]);

impl AtomicU64 {
    fn new(value: u64) -> Self {
        Self([value, 0].map(atomic::AtomicU64::new))
    }
}

impl std::ops::Deref for AtomicU64 {
    type Target = atomic::AtomicU64;

    fn deref(&self) -> &Self::Target {
        if EVERY_ORDER.get() {
            self.0[1].fetch_add(1, Relaxed);
        }
        &self.0[0]
    }
}

thread_local! {
    // loom runs all threads of a test on one thread of the system, so they share these.
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static EVERY_ORDER: Cell<bool> = const { Cell::new(false) };
    static TICK: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// A clock that advances by `TICK` with each reading.
#[derive(Clone, Copy, Debug)]
struct Moment;

impl Moment {
    fn now() -> Self {
        Self
    }
    fn elapsed(&self) -> Duration {
        NOW.replace(NOW.get() + TICK.get())
    }
}

#[derive(Debug)]
struct Rng;

impl Rng {
    fn new() -> Self {
        Self
    }
    fn next_u32(&mut self) -> u32 {
        0
    }
}

#[derive(Debug)]
struct Telemetry;

impl Telemetry {
    fn new(_: &str) -> Self {
        Self
    }
    fn report(&self, _: &[Notice], _: [usize; 2], _: [usize; 2]) {}
}
