//! The rate limiters, the adaptive limit and the shedder.

use std::cell::Cell;
use std::time::Duration;

use quorate::driver::admission::{AtomicLimiter, SharedKeyedLimiter};
use quorate::id::RequestId;
use quorate::machine::{Input, Recorder};
use quorate::resilience::Outcome;
use quorate::resilience::adaptive::{AdaptiveLimit, Signal};
use quorate::resilience::policy::{Candidate, Config, Policy, Request, Shedder};
use quorate::resilience::rate_limit::{RateLimiter, Refusal};
use quorate::resilience::retry::Attempt;

use super::at;
use crate::dice::{Dice, for_seeds};
use crate::ms;
use crate::reference::load::{LimitModel, ShedderModel};
use crate::reference::policy::BucketModel;
use crate::tasks::run;
use crate::tier::cases;

const TICK: Duration = ms(1);

fn reserve(
    model: &mut BucketModel,
    cells: u32,
    max_wait: Duration,
    now: Duration,
) -> Result<Duration, Refusal> {
    if cells > model.burst {
        return Err(Refusal::ExceedsBurst);
    }
    let wait = model.wait(cells, now);
    if wait > max_wait {
        return Err(Refusal::Limited { retry_after: wait });
    }
    model.take(cells, now);
    Ok(wait)
}

#[test]
fn reservations_refunds_and_new_quotas_combine() {
    for_seeds(cases(1000), &mut |dice| {
        let (quota, mut model) = dice.quota(TICK);
        let mut limiter = RateLimiter::new(quota);
        let mut now = Duration::ZERO;
        let mut grants = Vec::new();
        // The cost of each grant so far, or zero once it is late.
        let mut costs = Vec::new();
        for _ in 0..200 {
            match dice.roll(0..=19) {
                0..10 => {
                    let cells = dice.pick(&[1, 1, 1, 2, 3]);
                    let max_wait = TICK * dice.pick(&[0, 0, 1, 5]);
                    let found = limiter.reserve(cells, max_wait, at(now));
                    let expected = reserve(&mut model, cells, max_wait, now);
                    assert_eq!(found.as_ref().map(|it| it.wait()), expected.as_ref().copied());
                    let Ok(grant) = found else { continue };
                    if expected != Ok(Duration::ZERO) {
                        costs.fill(Duration::ZERO);
                    }
                    grants.push((grant, costs.len()));
                    costs.push(model.interval * cells);
                }
                10..15 => {
                    let Some((grant, number)) = dice.take(&mut grants) else { continue };
                    limiter.refund(grant, at(now));
                    let later: Duration = costs[number + 1..].iter().sum();
                    model.full_at -= model.full_at.saturating_sub(now + later).min(costs[number]);
                }
                15 => {
                    let (quota, new) = dice.quota(TICK);
                    limiter.set_quota(quota, at(now));
                    model = model.moved_to(new, now);
                    costs.fill(Duration::ZERO);
                }
                _ => now += TICK * dice.roll(1..=3),
            }
            let available = (1..=model.burst).filter(|cells| model.wait(*cells, now).is_zero()).count();
            assert_eq!(limiter.available(at(now)) as usize, available);
        }
    });
}

#[test]
fn an_atomic_limiter_counts_a_racing_caller() {
    for_seeds(cases(400), &mut |dice| {
        let (quota, mut model) = dice.quota(TICK);
        let limiter = AtomicLimiter::new(quota);
        let mut now = Duration::ZERO;
        for _ in 0..100 {
            now += TICK * dice.roll(0..=4);
            let cells = dice.roll(1..=3);
            let max_wait = TICK * dice.roll(0..=4);
            // The clock is read between the load and the swap, so a rival that runs there wins the race.
            let would_swap = cells <= model.burst && model.wait(cells, now) <= max_wait;
            let rival =
                Cell::new((would_swap && dice.one_in(2)).then(|| reserve(&mut model, 1, max_wait, now)));
            let clock = || {
                if let Some(expected) = rival.take() {
                    assert_eq!(limiter.reserve_by(1, max_wait, || at(now)), expected);
                }
                at(now)
            };
            assert_eq!(limiter.reserve_by(cells, max_wait, clock), reserve(&mut model, cells, max_wait, now));
        }
    });
}

#[test]
fn a_keyed_limiter_forgets_only_idle_keys() {
    for_seeds(cases(400), &mut |dice| run(compare_keys(dice)));
}

async fn compare_keys(dice: &mut Dice) {
    let (quota, bucket) = dice.quota(2 * TICK);
    let mut models = [bucket; 7];
    let max_keys = 1 + dice.index(5);
    let limiter = SharedKeyedLimiter::new(quota, max_keys).unwrap();
    let mut now = Duration::ZERO;
    for _ in 0..300 {
        if dice.one_in(3) {
            tokio::time::advance(TICK).await;
            now += TICK;
        }
        // A clone has the clock of the original.
        let limiter = if dice.one_in(2) { &limiter } else { &limiter.clone() };
        if dice.one_in(20) {
            let (quota, new) = dice.quota(2 * TICK);
            limiter.set_quota(quota);
            models = models.map(|old| old.moved_to(new, now));
        }
        let key = dice.index(models.len());
        let cells = dice.pick(&[1, 1, 2, 3]);
        let mut after = models;
        let mut expected = reserve(&mut after[key], cells, Duration::ZERO, now).map(drop);
        if after.iter().filter(|it| it.full_at > now).count() > max_keys {
            expected = Err(Refusal::TooManyKeys);
        } else {
            models = after;
        }
        assert_eq!(limiter.check(&key, cells), expected);
        assert!(limiter.keys() <= max_keys);
    }
}

#[test]
fn an_adaptive_limit_agrees_with_its_reference() {
    for_seeds(cases(2000), &mut |dice| {
        let max_calls = dice.roll(4..=40);
        let config = dice.adaptive(max_calls);
        let mut limit = AdaptiveLimit::new(config, max_calls).unwrap();
        let mut model = LimitModel::new(config, max_calls);
        let mut now = TICK * 1000;
        let miss = dice.pick(&[20, 40, 300]);
        // Each period has its own load, and its own mix of fast and slow calls.
        for _ in 0..40 {
            let load = dice.roll(1..=model.limit);
            let slow = dice.roll(miss / 2..=miss * 3 / 2);
            let slow_tenths = dice.pick(&[0, 0, 6, 7, 7, 10]);
            let gap = TICK * dice.pick(&[1, 20, 200]);
            for _ in 0..24 {
                now += gap;
                let took = TICK * if dice.roll(1..=10) <= slow_tenths { slow } else { dice.roll(8..=12) };
                let signal = match dice.roll(0..=29) {
                    0 => Signal::Overloaded,
                    1..4 => Signal::Unsuccessful,
                    _ => Signal::Succeeded,
                };
                let running = dice.roll(1..=load);
                let began = if dice.one_in(50) { now + took } else { now - took };
                limit.record(signal, running, at(began), at(now));
                model.record(signal, running, began, now);
                assert_eq!(limit.limit(), model.limit);
            }
        }
    });
}

#[test]
fn a_shedder_agrees_with_its_reference() {
    let mut candidate = any_candidate();
    for_seeds(cases(200), &mut |dice| {
        let mut shedder = Shedder::default();
        let mut model = ShedderModel::default();
        for step in 0..480 {
            let full = dice.pick(&[8, 32, 64]);
            let given = dice.roll(1..=full);
            let outcome = dice.outcome(step);
            let usual = 2 + step / 120 * 7 % 15;
            let took =
                if outcome == Outcome::Failed { dice.roll(0..=given) } else { dice.roll(usual..=2 * usual) };
            let [full, given, took] = [full, given, took].map(|ticks| TICK * ticks);
            candidate.left = given;
            candidate.has_rivals = dice.one_in(2);
            assert_eq!(
                shedder.sheds(&candidate, full),
                model.sheds(given, full, candidate.has_rivals),
                "step {step}"
            );
            assert_eq!(
                shedder.judge(outcome, took, given, full),
                model.judge(outcome, took, given, full),
                "step {step}"
            );
        }
    });
}

/// Only a policy can create a candidate. Here the second call waits for a cell.
fn any_candidate() -> Candidate {
    let mut policy = Policy::new(Config { quota: Some(crate::quota(1, 1)), ..Config::default() }).unwrap();
    let found = Cell::new(None);
    for now in [ms(0), ms(0), ms(1)] {
        let acquire = Request::Acquire { id: RequestId(0), attempt: Attempt::First, max_wait: ms(9) };
        policy.step_shedding(Input::Request(acquire), &mut Recorder::new(at(now), &[]), |it| {
            found.set(Some(it.clone()));
            false
        });
    }
    found.take().unwrap()
}
