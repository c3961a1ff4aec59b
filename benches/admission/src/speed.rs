//! Nanoseconds of CPU time for each operation. Libraries take turns, and the fastest window of each counts.

use std::future::ready;
use std::hint::black_box;
use std::num::NonZeroU32;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use failsafe::CircuitBreaker;
use governor::clock::{FakeRelativeClock, QuantaClock, QuantaUpkeepClock};
use quorate::driver::admission::{AtomicLimiter, CallError, SharedBreaker};
use quorate::resilience::breaker::Breaker;
use quorate::resilience::bulkhead::{self, Admission, Bulkhead};
use quorate::resilience::rate_limit::{Quota, RateLimiter};
use quorate::resilience::retry::Class;
use quorate::time::Time;
use tokio::sync::Semaphore;
use tower::{Layer, ServiceExt, service_fn};

const WINDOW: u64 = 20_000;
const ROUNDS: u64 = 100;
const HOUR: Duration = Duration::from_secs(3600);

/// A name, and a function that runs one round and counts its admissions.
type Entrant = (&'static str, Box<dyn FnMut(u64) -> u64>);

pub fn print() {
    println!("\n| operation | library | ns | of the fastest peer |\n|---|---|--:|--:|");
    race("breaker: admit and complete", true, breakers(|_| false));
    race("the same, 1 in 8 calls fails", true, breakers(|now| now.0 % 8 == 0));
    race("the same, 32 calls that end in random order", true, shuffled_breakers());
    race("breaker: reject", false, breakers(|_| true));
    race("rate limit: admit", true, limiters(Duration::from_nanos(1), NonZeroU32::MAX));
    race("rate limit: reject", false, limiters(HOUR, NonZeroU32::MIN));
    race("bulkhead: admit and complete", true, bulkheads(0));
    race("the same, 32 calls that end in random order", true, shuffled_bulkheads());
    race("bulkhead: reject", false, bulkheads(64));
}

fn breakers(fails: impl Fn(Time) -> bool + Copy + Send + 'static) -> Vec<Entrant> {
    let work = move |now| black_box(if fails(now) { Err(()) } else { Ok(()) });
    let service = crate::tower_resilience(HOUR).layer(service_fn(move |now| ready(work(now))));
    vec![
        entrant("quorate, step", Breaker::new(crate::quorate(HOUR)).unwrap(), move |it, now| {
            match it.acquire(now, |_| 0) {
                Ok(token) => it.finish(token, Class::of(&work(now)).outcome(), black_box(now), |_| 0).is_ok(),
                Err(refusal) => {
                    black_box(refusal.retry_after());
                    false
                }
            }
        }),
        entrant("quorate, `SharedPolicy`", crate::shared(HOUR), move |it, now| {
            it.try_acquire().map(|permit| permit.finish(Class::of(&work(now)).outcome())).is_ok()
        }),
        entrant("quorate, `SharedBreaker`", crate::alone(HOUR), move |it, now| {
            !matches!(it.call_blocking(Class::of, || work(now)), Err(CallError::Refused(_)))
        }),
        entrant("failsafe", crate::failsafe(HOUR), move |it, now| {
            !matches!(it.call(|| work(now)), Err(failsafe::Error::Rejected))
        }),
        entrant("recloser", crate::recloser(HOUR), move |it, now| {
            !matches!(it.call(|| work(now)), Err(recloser::Error::Rejected))
        }),
        entrant(
            "tower-resilience",
            service,
            |it, now| !matches!(crate::poll(pin!(it.oneshot(now))), Poll::Ready(Err(error)) if error.is_circuit_open()),
        ),
    ]
}

fn limiters(interval: Duration, burst: NonZeroU32) -> Vec<Entrant> {
    use governor::RateLimiter as Governor;
    let ours = Quota::new(1, interval, burst.get()).unwrap();
    let theirs = governor::Quota::with_period(interval).unwrap().allow_burst(burst);
    let cached = QuantaUpkeepClock::from_interval(Duration::from_millis(10)).unwrap();
    vec![
        entrant("quorate, step", RateLimiter::new(ours), |it, now| it.check(1, now).is_ok()),
        entrant("quorate, `AtomicLimiter`", AtomicLimiter::new(ours), |it, now| {
            it.reserve_by(1, Duration::ZERO, || now).is_ok()
        }),
        entrant(
            "governor, fake clock",
            Governor::direct_with_clock(theirs, FakeRelativeClock::default()),
            |it, _| it.check().is_ok(),
        ),
        entrant("governor, cached clock", Governor::direct_with_clock(theirs, cached), |it, _| {
            it.check().is_ok()
        }),
        entrant("governor, quanta", Governor::direct_with_clock(theirs, QuantaClock::default()), |it, _| {
            it.check().is_ok()
        }),
    ]
}

fn bulkheads(running: usize) -> Vec<Entrant> {
    let mut bulkhead = Bulkhead::new(bulkhead::Config { max_calls: 64, max_waiting: 0 }).unwrap();
    (0..running).for_each(|_| _ = bulkhead.acquire(Duration::ZERO, Time::ZERO));
    vec![
        entrant("quorate, step", bulkhead, |it, now| {
            let Ok(Admission::Running(token)) = it.acquire(Duration::ZERO, now) else { return false };
            black_box(&mut *it).finish(token).is_ok() && it.poll(now).is_none()
        }),
        entrant("tokio's semaphore", Semaphore::new(64 - running), |it, _| it.try_acquire().is_ok()),
    ]
}

/// Replaces a pseudo-random one of the running calls, and returns it.
pub fn swap<T>(running: &mut [Option<T>; 32], call: Option<T>, now: Time) -> Option<T> {
    let random = now.0.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_mul(now.0) >> 59;
    std::mem::replace(&mut running[random as usize], call)
}

fn shuffled_breakers() -> Vec<Entrant> {
    let breaker = Breaker::new(crate::quorate(HOUR)).unwrap();
    let ours = entrant("quorate, step", (breaker, Default::default()), |(it, running), now| {
        let ended = swap(running, it.acquire(now, |_| 0).ok(), now);
        ended.is_some_and(|token| it.finish(token, Class::Succeeded.outcome(), now, |_| 0).is_ok())
    });
    let alone: &SharedBreaker = Box::leak(Box::new(crate::alone(HOUR)));
    let shared = entrant("quorate, `SharedBreaker`", Default::default(), move |running, now| {
        let ended = swap(running, alone.try_acquire().ok(), now);
        ended.map(|permit| permit.finish(black_box(Class::Succeeded).outcome())).is_some()
    });
    // The peers do not know which call ends, so the order makes no difference to them.
    [ours, shared].into_iter().chain(breakers(|_| false).drain(3..5)).collect()
}

fn shuffled_bulkheads() -> Vec<Entrant> {
    let semaphore: &Semaphore = Box::leak(Box::new(Semaphore::new(64)));
    let bulkhead = Bulkhead::new(bulkhead::Config::default()).unwrap();
    vec![
        entrant("quorate, step", (bulkhead, Default::default()), |(it, running), now| {
            let Ok(Admission::Running(token)) = it.acquire(Duration::ZERO, now) else { return false };
            swap(running, Some(token), now).is_some_and(|token| it.finish(token).is_ok())
                && it.poll(now).is_none()
        }),
        entrant("tokio's semaphore", Default::default(), move |running, now| {
            swap(running, semaphore.try_acquire().ok(), now).is_some()
        }),
    ]
}

fn entrant<S: 'static>(
    name: &'static str,
    mut state: S,
    call: impl Fn(&mut S, Time) -> bool + 'static,
) -> Entrant {
    let run = move |round| {
        let times = round * WINDOW..(round + 1) * WINDOW;
        times.map(|now| u64::from(call(black_box(&mut state), black_box(Time(now))))).sum()
    };
    (name, Box::new(run))
}

fn race(mut operation: &str, admits: bool, mut entrants: Vec<Entrant>) {
    let mut times: Vec<_> = entrants.iter().map(|(name, _)| (*name, f64::MAX)).collect();
    entrants.iter_mut().for_each(|(_, run)| _ = run(0));
    for round in 1..=ROUNDS {
        for ((name, run), (_, best)) in entrants.iter_mut().zip(&mut times) {
            let time = harness::cpu_time(|| {
                assert_eq!(run(round), WINDOW * u64::from(admits), "{operation}: {name}");
            });
            *best = best.min(time.as_nanos() as f64 / WINDOW as f64);
        }
    }
    let peers = times.iter().filter(|(name, _)| !name.starts_with("quorate"));
    let fastest = peers.map(|(_, time)| *time).fold(f64::MAX, f64::min);
    for (name, time) in times {
        println!("| {} | {name} | {time:.1} | {:.2} |", std::mem::take(&mut operation), time / fastest);
    }
}
