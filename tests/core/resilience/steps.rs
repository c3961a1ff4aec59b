//! The pure steps.

use std::time::Duration;

use quorate::resilience::breaker::{self, Breaker};
use quorate::resilience::bulkhead::{self, Admission, Bulkhead, Event};
use quorate::resilience::policy::{self, Policy};
use quorate::resilience::rate_limit::{KeyedRateLimiter, Quota, RateLimiter, Refusal};
use quorate::resilience::retry::Budget;
use quorate::resilience::{Backoff, Deadline, FinishError, Outcome, Ratio, Token};
use quorate::time::{Delay, Time};

use super::{ms, quota};

fn at(millis: u64) -> Time {
    Time::ZERO.after(ms(millis))
}

fn token((Admission::Running(token) | Admission::Waiting(token)): Admission) -> Token {
    token
}

#[test]
fn a_waiter_at_its_deadline_yields_to_the_next() {
    let mut bulkhead = Bulkhead::new(bulkhead::Config { max_calls: 1, max_waiting: 3 }).unwrap();
    let [first, late, next, hasty] =
        [0, 5, 9, 2].map(|wait| token(bulkhead.acquire(ms(wait), at(0)).unwrap()));
    assert_eq!(bulkhead.next_due(), Some(at(2)));
    bulkhead.finish(first).unwrap();
    assert!(bulkhead.acquire(ms(0), at(1)).is_err(), "a new call does not overtake");
    let events: Vec<_> = std::iter::from_fn(|| bulkhead.poll(at(5))).collect();
    assert_eq!(events, [Event::TimedOut(hasty), Event::TimedOut(late.clone()), Event::Started(next)]);
    assert_eq!(bulkhead.finish(late), Err(FinishError::Ended));
    assert_eq!((bulkhead.running(), bulkhead.waiting()), (1, 0));
}

#[test]
fn a_refund_returns_no_replenished_cells() {
    let mut limiter = RateLimiter::new(quota(10, 5));
    let (old, new) = (limiter.check(5, at(0)).unwrap(), limiter.check(3, at(30)).unwrap());
    limiter.refund(old, at(30));
    assert_eq!(limiter.available(at(30)), 2);
    limiter.refund(new, at(30));
    assert_eq!(limiter.available(at(30)), 5);
}

#[test]
fn a_refund_does_not_give_one_time_to_two_callers() {
    let mut limiter = RateLimiter::new(quota(10, 1));
    let [_, second, third] = [(); 3].map(|()| limiter.reserve(1, ms(99), at(0)).unwrap());
    limiter.refund(second, at(0));
    assert_eq!((third.wait(), limiter.reserve(1, ms(99), at(0)).unwrap().wait()), (ms(20), ms(30)));
}

#[test]
fn a_new_quota_replenishes_used_cells_at_its_rate() {
    for (from, to) in [(quota(60_000, 1), quota(1, 1)), (quota(1, 1000), quota(60_000, 1))] {
        let mut limiter = RateLimiter::new(from);
        let late = limiter.check(from.burst(), at(0)).unwrap();
        limiter.set_quota(to, at(0));
        limiter.refund(late, at(0));
        assert_eq!(limiter.check(1, at(0)), Err(Refusal::Limited { retry_after: to.interval() }));
    }
}

#[test]
fn a_limiter_holds_at_the_ends_of_the_clock() {
    let mut limiter = RateLimiter::new(quota(10, 1));
    let admitted =
        [Time(u64::MAX), Time(u64::MAX), at(0), at(9), at(10)].map(|now| limiter.check(1, now).is_ok());
    assert_eq!(admitted, [true, false, false, false, true]);
    assert_eq!(limiter.reserve(u32::MAX, Duration::MAX, at(10)), Err(Refusal::ExceedsBurst));
    let mut slow = RateLimiter::new(Quota::new(1, Duration::from_nanos(u64::MAX / 4), 1).unwrap());
    assert_eq!((0..9).filter(|_| slow.reserve(1, Duration::MAX, at(0)).is_ok()).count(), 3);
}

#[test]
fn a_flood_of_keys_resets_no_limit() {
    let mut limiter = KeyedRateLimiter::new(quota(10, 5), 3).unwrap();
    limiter.check("user", 5, at(0)).unwrap();
    for now in [0, 10, 20] {
        let admitted = (0..99).filter(|key| limiter.check(&format!("{now}/{key}"), 1, at(now)).is_ok());
        assert_eq!((admitted.count(), limiter.keys()), (2, 3));
    }
    assert_eq!(limiter.check("new", 1, at(20)), Err(Refusal::TooManyKeys));
    limiter.set_quota(quota(2, 5), at(20));
    assert_eq!(limiter.check("user", 5, at(20)), Err(Refusal::Limited { retry_after: ms(6) }));
}

#[test]
fn a_budget_of_three_fifths_is_exact() {
    let mut budget = Budget::new(Ratio::new(3, 5).unwrap(), 10);
    while budget.withdraw() {}
    assert_eq!((0..1000).filter(|_| (budget.deposit(), budget.withdraw()).1).count(), 600);
}

#[test]
fn backoff_keeps_its_jitter_at_the_limit() {
    let backoff = Backoff { first: Delay::between(ms(5), ms(10)), max: ms(30) };
    let expected = [5, 10, 15, 15].map(|min| Delay::between(ms(min), ms(2 * min)));
    assert_eq!([0, 1, 2, u32::MAX].map(|doublings| backoff.range(doublings)), expected);
}

#[test]
fn a_deadline_that_passed_stays_passed() {
    let mut deadline = Deadline::within(ms(10), at(50));
    assert_eq!([55, 20, 30, 25].map(|now| deadline.left(at(now))), [5, 10, 0, 0].map(ms));
}

#[test]
fn invalid_settings_name_their_field() {
    let quotas = [(0, ms(1), 1), (1, ms(0), 1), (1, ms(1), 0), (1, Duration::MAX, 1)];
    let fields = quotas.map(|(cells, per, burst)| Quota::new(cells, per, burst).unwrap_err().field);
    assert_eq!(fields, ["cells", "per", "burst", "burst"]);
    for (max_calls, field) in [(0, "max_calls"), (2000, "max_in_flight")] {
        let mut config = policy::Config { breaker: Some(breaker::Config::default()), ..Default::default() };
        config.bulkhead.max_calls = max_calls;
        assert_eq!(Policy::new(config).unwrap_err().field, field);
    }
}

#[test]
fn admissions_and_refusals_do_not_allocate() {
    let mut config = breaker::Config::consecutive(50);
    (config.max_age, config.open_for) = (Some(ms(70)), Delay::exactly(ms(9)));
    let (mut breaker, mut limiter) = (Breaker::new(config).unwrap(), RateLimiter::new(quota(2, 1)));
    let mut bulkhead = Bulkhead::new(bulkhead::Config { max_calls: 1, max_waiting: 1 }).unwrap();
    let allocations = allocation_counter::measure(|| {
        for now in (0..1000).map(at) {
            if let Ok(token) = breaker.acquire(now, |_| 0) {
                let outcome = if now < at(500) { Outcome::Failed } else { Outcome::Succeeded };
                breaker.finish(token, outcome, now, |_| 0).unwrap();
            }
            _ = limiter.check(1, now);
            for admission in [(); 3].map(|()| bulkhead.acquire(ms(1), now)).into_iter().flatten() {
                bulkhead.finish(token(admission)).unwrap();
                bulkhead.poll(now);
            }
        }
    });
    assert_eq!(allocations.count_total, 0);
}

#[test]
fn a_full_limiter_finds_its_only_idle_key() {
    for idle in [0, 50, 99] {
        let mut limiter = KeyedRateLimiter::new(quota(10, 1), 100).unwrap();
        (0..100).for_each(|key| limiter.check(&key, 1, at(0)).unwrap());
        (0..100).filter(|key| *key != idle).for_each(|key| limiter.check(&key, 1, at(50)).unwrap());
        assert_eq!([100, 101].map(|key| limiter.check(&key, 1, at(50))), [Ok(()), Err(Refusal::TooManyKeys)]);
        limiter.set_quota(quota(1, 1), at(50));
        assert!((200..300).all(|key| limiter.check(&key, 1, at(51)).is_ok()));
    }
}

#[test]
fn memory_follows_the_active_keys() {
    let mut limiter = KeyedRateLimiter::new(quota(10, 1), 1_000_000).unwrap();
    (0..1000).for_each(|key| limiter.check(&key, 1, at(0)).unwrap());
    assert_eq!(limiter.keys(), 1000);
    // One new key in each millisecond, of which the last 10 are active.
    (1000..3000).for_each(|key| limiter.check(&key, 1, at(key)).unwrap());
    assert_eq!(limiter.keys(), 10);
    assert!((2990..3000).all(|key| limiter.check(&key, 1, at(2999)).is_err()));
}

#[test]
fn keys_become_idle_after_the_clock_went_back() {
    let mut limiter = KeyedRateLimiter::new(quota(10, 1), 1).unwrap();
    limiter.check("old", 1, Time(u64::MAX)).unwrap();
    let admitted = [Time(u64::MAX), at(0), at(9), at(10)].map(|now| limiter.check("new", 1, now).is_ok());
    assert_eq!(admitted, [false, false, false, true]);
}

#[test]
fn a_step_back_of_the_clock_reorders_the_timeouts() {
    // The clock goes back behind one, two or all three arrivals.
    for (back_to, expected) in [
        (25, [(0, 50), (1, 52), (2, 53)]),
        (15, [(2, 43), (1, 47), (0, 50)]),
        (5, [(2, 33), (1, 37), (0, 45)]),
    ] {
        let mut bulkhead = Bulkhead::new(bulkhead::Config { max_calls: 1, max_waiting: 3 }).unwrap();
        let _running = bulkhead.acquire(ms(0), at(0)).unwrap();
        let tokens = [(10, 40), (20, 32), (30, 28)]
            .map(|(now, wait)| token(bulkhead.acquire(ms(wait), at(now)).unwrap()));
        let events = Vec::from_iter((back_to..99).filter_map(|now| Some((bulkhead.poll(at(now))?, now))));
        assert_eq!(events, expected.map(|(call, now)| (Event::TimedOut(tokens[call].clone()), now)));
    }
}
