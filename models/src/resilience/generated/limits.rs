//! The rate limiters, the adaptive limit and the shedder.

use std::time::Duration;

use quorate::resilience::Outcome;
use quorate::resilience::adaptive::{AdaptiveLimit, Signal};
use quorate::resilience::policy::Shedder;
use quorate::resilience::rate_limit::{KeyedRateLimiter, RateLimiter, Refusal};

use super::candidate::candidate;
use super::draws::{self, at};
use super::reference::policy::KeyedModel;
use super::{Dice, Generator, Run, record, repeat};

const TICK: Duration = Duration::from_millis(1);
const STEPS: u32 = 200;
/// Enough calls for an adaptive limit to cross its whole range twice.
const PERIOD_CALLS: u32 = 2000;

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
    claim: "an adaptive limit follows the capacity of its service",
    must_reach: &[LOWERED],
    run: |run| repeat(run, 4, 6 * PERIOD_CALLS, follow_capacity),
};

pub(super) const SHEDDERS: Generator = Generator {
    claim: "a shedder refuses only calls that are short of time, and hides no outage",
    must_reach: &[],
    run: |run| repeat(run, 4, 480, shed_late_calls),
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
                let cells = dice.pick(&[0, 1, 1, 1, 1, 1, 2, 2, 3, u32::MAX]);
                let max_wait = if dice.one_in(20) { Duration::MAX } else { TICK * dice.pick(&[0, 0, 1, 5]) };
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
        assert_eq!(limiter.check(&key, cells, at(now)).inspect_err(record), expected);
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

/// Callers that begin as many calls at once as an adaptive limit allows.
struct Callers {
    adaptive: AdaptiveLimit,
    now: Duration,
}

impl Callers {
    /// The `latency` depends on the calls in flight. Returns the limit at the end of the period.
    fn run_period(&mut self, demand: u32, signal: Signal, latency: impl Fn(u32) -> Duration) -> u32 {
        let mut calls = 0;
        while calls < PERIOD_CALLS {
            let before = self.adaptive.limit();
            let running = before.min(demand);
            let began = self.now;
            self.now += latency(running);
            for _ in 0..running {
                self.adaptive.record(signal, running, at(began), at(self.now));
            }
            assert!(
                self.adaptive.limit() >= (before * 3 / 4).max(1),
                "one round trip takes at most a quarter of {before}"
            );
            calls += running;
        }
        self.adaptive.limit()
    }
}

/// Healthy periods alternate with troubled ones. The service has another speed in each healthy one.
///
/// Only the first trouble is a queue. The limit can take a change of speed for a mix of latencies, and then settles higher.
fn follow_capacity(dice: &mut Dice, run: &mut Run) {
    let max_calls = dice.roll(4..=40);
    let config = draws::adaptive(dice, max_calls);
    let mut callers =
        Callers { adaptive: AdaptiveLimit::new(config, max_calls).unwrap(), now: Duration::ZERO };
    for period in 0..3 {
        let usual = TICK * dice.pick(&[1, 10, 100]);
        let healthy = callers.run_period(max_calls, Signal::Succeeded, |_| usual);
        assert_eq!(healthy, max_calls, "a service without a queue gets all calls: {config:?}");
        // Neither a fast failure nor a call during which the clock went back says anything about the load.
        let mut unmoved = callers.adaptive.clone();
        for _ in 0..64 {
            unmoved.record(Signal::Overloaded, max_calls, at(callers.now + usual), at(callers.now));
            unmoved.record(Signal::Unsuccessful, max_calls, at(callers.now), at(callers.now));
        }
        assert_eq!(unmoved, callers.adaptive, "calls without a signal are ignored");
        if period == 0 {
            let workers = dice.roll(2 * config.min..=max_calls);
            let limit = callers
                .run_period(max_calls, Signal::Succeeded, |running| usual * running.max(workers) / workers);
            let tolerated = max_calls.min(workers * config.tolerance_percent / 100);
            assert!(
                (tolerated / 2..=tolerated + 4).contains(&limit),
                "{limit} calls for {workers} workers: {config:?}"
            );
        } else {
            let (signal, took) =
                dice.pick(&[(Signal::Overloaded, usual), (Signal::Unsuccessful, 10 * usual)]);
            assert_eq!(callers.run_period(max_calls, signal, |_| took), config.min, "after {signal:?}");
            run.reach(LOWERED);
            let quiet = callers.run_period(1, Signal::Succeeded, |_| usual);
            assert!(quiet <= config.min + 2, "single calls prove no capacity of {quiet}");
        }
    }
}

/// In each period, any results come first. Then the service is steady, and at last it hangs.
fn shed_late_calls(dice: &mut Dice, _: &mut Run) {
    use Outcome::{Failed, Ignored, Succeeded};

    let mut shedder = Shedder::default();
    for period in 0..4 {
        let usual = TICK * dice.roll(1..=50);
        let full = usual * dice.roll(16..=32);
        for step in 0..50 {
            let given = full / dice.roll(1..=4);
            let outcome = draws::outcome(dice, 60 * period + step);
            let judged = shedder.judge(outcome, given / dice.roll(1..=8), given, full);
            assert!(
                judged == outcome || (given < full && (outcome, judged) == (Failed, Ignored)),
                "only a wait excuses a failure"
            );
            assert!(
                !shedder.sheds(&candidate(full, dice.one_in(2)), full),
                "a call that has not waited starts"
            );
        }
        for _ in 0..64 {
            shedder.judge(dice.pick(&[Succeeded, Ignored]), usual, full, full);
        }
        for has_rivals in [false, true] {
            assert!(shedder.sheds(&candidate(usual * 9 / 10, has_rivals), full), "a hopeless call is shed");
            assert_eq!(
                shedder.sheds(&candidate(usual, has_rivals), full),
                has_rivals,
                "a tight call yields only to others"
            );
            assert!(
                !shedder.sheds(&candidate(2 * usual, has_rivals), full),
                "a call with time to spare starts"
            );
            assert!(
                !shedder.sheds(&candidate(usual / 4, has_rivals), usual / 2),
                "slow calls do not predict fast ones"
            );
        }
        let ample = full * 3 / 4;
        assert_eq!(shedder.judge(Failed, usual / 8, usual, full), Failed, "an early failure counts");
        assert_eq!(shedder.judge(Failed, ample, ample, full), Failed, "a timeout after ample time counts");
        for _ in 0..8 {
            assert_eq!(shedder.judge(Failed, usual, usual, full), Ignored, "a long wait excuses a timeout");
        }
        assert!(
            shedder.sheds(&candidate(ample, dice.one_in(2)), full),
            "excuses end with an attempt that has its full time"
        );
        shedder.judge(Succeeded, usual, full, full);
        assert!(
            !shedder.sheds(&candidate(ample, dice.one_in(2)), full),
            "the success of that attempt ends the doubt"
        );
    }
}
