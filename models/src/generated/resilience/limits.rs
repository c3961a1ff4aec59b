//! The rate limiters, the adaptive limit and the shedder.

use std::cell::Cell;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::machine::{Input, Recorder};
use quorate::resilience::Outcome;
use quorate::resilience::adaptive::{AdaptiveLimit, Signal};
use quorate::resilience::policy::{Candidate, Config, Policy, Request, Shedder};
use quorate::resilience::rate_limit::{KeyedRateLimiter, Quota, RateLimiter, Refusal};
use quorate::resilience::retry::Attempt;

use super::draws::{self, at};
use super::reference::load::{LimitModel, ShedderModel};
use super::reference::policy::KeyedModel;
use super::{Dice, Generator, Run, repeat};

const TICK: Duration = Duration::from_millis(1);
const STEPS: u32 = 200;

const CROWDED: &str = "a keyed limiter refuses a new key";
const LOWERED: &str = "an adaptive limit falls to its minimum";

pub(super) const RESERVATIONS: Generator = Generator {
    claim: "reservations, refunds and new quotas combine as in a token bucket",
    must_reach: &[],
    run: |run| repeat(run, 20, STEPS, compare_reservations),
};

pub(super) const KEYS: Generator = Generator {
    claim: "a keyed limiter forgets only idle keys, and shrinks after a flood",
    must_reach: &[CROWDED],
    run: |run| repeat(run, 20, STEPS, compare_keys),
};

pub(super) const CLOCKS: Generator = Generator {
    claim: "a step back of the clock neither replenishes cells nor blocks a limiter",
    must_reach: &[],
    run: |run| repeat(run, 20, 20, step_back),
};

pub(super) const ADAPTIVE: Generator = Generator {
    claim: "an adaptive limit agrees with its reference",
    must_reach: &[LOWERED],
    run: |run| repeat(run, 40, 960, compare_adaptive),
};

pub(super) const SHEDDERS: Generator = Generator {
    claim: "a shedder agrees with its reference",
    must_reach: &[],
    run: |run| repeat(run, 4, 480, compare_shedder),
};

fn compare_reservations(dice: &mut Dice, _: &mut Run) {
    let (mut quota, mut model) = draws::quota(dice, TICK);
    let mut limiter = RateLimiter::new(quota);
    let mut now = Duration::ZERO;
    let mut grants = Vec::new();
    // The cost of each grant so far, or zero once it is late.
    let mut costs = Vec::new();
    for _ in 0..STEPS {
        match dice.roll(0..=19) {
            0..10 => {
                let cells = dice.pick(&[1, 1, 1, 2, 3]);
                let max_wait = TICK * dice.pick(&[0, 0, 1, 5]);
                let found = if max_wait.is_zero() {
                    limiter.check(cells, at(now))
                } else {
                    limiter.reserve(cells, max_wait, at(now))
                };
                let as_one_word = quota.take(at(model.full_at), cells, max_wait, at(now));
                let expected = model.reserve(cells, max_wait, now);
                assert_eq!(as_one_word, expected.map(|wait| (at(model.full_at), wait)));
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
                let (next, new) = draws::quota(dice, TICK);
                quota = next;
                limiter.set_quota(quota, at(now));
                model = model.moved_to(new, now);
                costs.fill(Duration::ZERO);
            }
            _ => now += TICK * dice.roll(1..=3),
        }
        let available = (1..=model.burst).filter(|cells| model.wait(*cells, now).is_zero()).count();
        assert_eq!(limiter.available(at(now)) as usize, available);
    }
}

fn compare_keys(dice: &mut Dice, run: &mut Run) {
    let (quota, bucket) = draws::quota(dice, 2 * TICK);
    let max_keys = 1 + dice.index(6);
    let mut model = KeyedModel { buckets: [bucket; 7], max_keys };
    let mut limiter = KeyedRateLimiter::<usize>::new(quota, max_keys).unwrap();
    let mut now = Duration::ZERO;
    for _ in 0..STEPS {
        if dice.one_in(3) {
            now += TICK;
        }
        if dice.one_in(20) {
            let (quota, new) = draws::quota(dice, 2 * TICK);
            limiter.set_quota(quota, at(now));
            model.set_quota(new, now);
        }
        let key = dice.index(model.buckets.len());
        let cells = dice.pick(&[1, 1, 2, 3]);
        let expected = model.check(key, cells, now);
        assert_eq!(limiter.check(&key, cells, at(now)), expected);
        assert!(limiter.keys() <= max_keys, "at most {max_keys} keys are in memory");
        if expected == Err(Refusal::TooManyKeys) {
            run.reach(CROWDED);
        }
    }
    for key in model.buckets.len()..model.buckets.len() + max_keys {
        now += 100 * TICK;
        let before = limiter.keys();
        assert_eq!(limiter.check(&key, 1, at(now)), Ok(()), "a new key among idle ones");
        assert_eq!(limiter.keys(), before.saturating_sub(2) + 1, "a new key displaces two idle ones");
    }
}

/// Callers use up the burst of a limiter, and of each key of a full one. Then the clock goes back.
fn step_back(dice: &mut Dice, _: &mut Run) {
    let (quota, bucket) = draws::quota(dice, TICK);
    let max_keys = 1 + dice.index(4);
    let mut limiter = RateLimiter::new(quota);
    let mut keyed = KeyedRateLimiter::<usize>::new(quota, max_keys).unwrap();
    let before = 1000 * TICK;
    limiter.check(bucket.burst, at(before)).unwrap();
    (0..max_keys).for_each(|key| keyed.check(&key, bucket.burst, at(before)).unwrap());

    let mut now = before - TICK * dice.pick(&[1, 3, 20, 900]);
    let limited = Some(Refusal::Limited { retry_after: bucket.interval });
    assert_eq!(limiter.check(1, at(now)).err(), limited);
    assert_eq!(limiter.available(at(now + bucket.interval)), 1, "the steps forward count as time");
    let mut known = keyed.clone();
    assert_eq!(known.check(&0, 1, at(now)).err(), limited);
    assert_eq!(known.check(&0, 1, at(now + bucket.interval)), Ok(()), "the steps forward count as time");

    // A key is idle after one burst, and may be retained for another.
    let mut intervals = 0;
    while keyed.check(&max_keys, 1, at(now)).is_err() {
        now += bucket.interval;
        intervals += 1;
        assert!(intervals <= 2 * bucket.burst, "a new key is admitted within two bursts");
    }
    assert!(intervals >= bucket.burst, "no key is forgotten before it is idle");
}

fn compare_adaptive(dice: &mut Dice, run: &mut Run) {
    let max_calls = dice.roll(4..=40);
    let config = draws::adaptive(dice, max_calls);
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
        if model.limit == config.min && config.initial > config.min {
            run.reach(LOWERED);
        }
    }
}

fn compare_shedder(dice: &mut Dice, _: &mut Run) {
    let mut candidate = any_candidate();
    let mut shedder = Shedder::default();
    let mut model = ShedderModel::default();
    for step in 0..480 {
        let full = dice.pick(&[8, 32, 64]);
        let given = dice.roll(1..=full);
        let outcome = draws::outcome(dice, step);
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
}

/// Only a policy can create a candidate. Here the second call waits for a cell.
fn any_candidate() -> Candidate {
    let mut policy =
        Policy::new(Config { quota: Some(Quota::new(1, TICK, 1).unwrap()), ..Config::default() }).unwrap();
    let found = Cell::new(None);
    for now in [Duration::ZERO, Duration::ZERO, TICK] {
        let acquire = Request::Acquire { id: RequestId(0), attempt: Attempt::First, max_wait: 9 * TICK };
        policy.step_shedding(Input::Request(acquire), &mut Recorder::new(at(now), &[]), |it| {
            found.set(Some(it.clone()));
            false
        });
    }
    found.take().unwrap()
}
