//! Random options and outcomes, with the references that have the same options.

use std::time::Duration;

use quorate::resilience::breaker::{Config, Mode, SlowCalls, UntrackedConfig};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::Budget;
use quorate::resilience::{Outcome, Ratio, adaptive, bulkhead, policy};
use quorate::time::{Delay, Time};

use super::Dice;
use super::reference::breaker::BreakerModel;
use super::reference::policy::{BucketModel, BudgetModel, PolicyModel};

/// With this tick, the breaker has its default lease.
const LONG_TICK: Duration = Duration::from_secs(10);
/// One fast path needs a lease of at least a second. With the last tick, an explicit lease is about a minute.
pub(super) const TICKS: [Duration; 5] =
    [Duration::from_millis(1), Duration::from_millis(400), LONG_TICK, LONG_TICK, Duration::from_secs(12)];

pub(super) fn at(now: Duration) -> Time {
    Time::ZERO.after(now)
}

fn ratio(dice: &mut Dice) -> Ratio {
    let denominator = dice.roll(2..=5);
    Ratio::new(dice.roll(1..=denominator), denominator).unwrap()
}

pub(super) fn mode(dice: &mut Dice) -> Mode {
    if dice.one_in(3) {
        dice.pick(&[Mode::MetricsOnly, Mode::Disabled, Mode::ForcedOpen])
    } else {
        Mode::Normal
    }
}

/// Healthy periods fill the window with successes, and alternate with mixed and failing ones.
pub(super) fn outcome(dice: &mut Dice, step: u32) -> Outcome {
    let percent = [3, 30, 70, 15][step as usize / 60 % 4];
    match dice.roll(1..=110) {
        101.. => dice.pick(&[Outcome::Ignored, Outcome::Cancelled]),
        drawn if drawn <= percent => Outcome::Failed,
        _ => Outcome::Succeeded,
    }
}

/// Any options, except for jitter.
pub(super) fn breaker(dice: &mut Dice, tick: Duration) -> Config {
    let mut config = Config::default();
    config.window = dice.roll(1..=9);
    config.min_calls = dice.roll(1..=config.window);
    config.max_age = dice.one_in(3).then(|| tick * dice.roll(1..=12));
    config.threshold = ratio(dice);
    config.slow =
        dice.one_in(2).then(|| SlowCalls { after: tick * dice.roll(1..=3), threshold: ratio(dice) });
    config.open_for = Delay::exactly(tick * dice.roll(1..=3));
    config.max_open_for = dice.one_in(2).then(|| tick * dice.roll(5..=13));
    config.max_in_flight = dice.roll(1..=6);
    config.probes = dice.roll(1..=5);
    config.probes_in_flight = dice.roll(1..=config.max_in_flight);
    config.probe_threshold = ratio(dice);
    if tick != LONG_TICK {
        config.lease = tick * dice.roll(3..=8);
    }
    config
}

pub(super) fn quota(dice: &mut Dice, tick: Duration) -> (Quota, BucketModel) {
    let cells = dice.roll(1..=3);
    let per = tick * dice.roll(1..=4);
    let burst = dice.roll(1..=4);
    let interval = (per + Duration::from_nanos((cells - 1).into())) / cells;
    (Quota::new(cells, per, burst).unwrap(), BucketModel { interval, burst, full_at: Duration::ZERO })
}

pub(super) fn adaptive(dice: &mut Dice, max_calls: u32) -> adaptive::Config {
    let mut config = adaptive::Config::default();
    config.min = dice.roll(1..=max_calls.div_ceil(4));
    config.initial = dice.roll(config.min..=max_calls);
    config.tolerance_percent = dice.pick(&[110, 150, 200, 300]);
    config
}

/// Any parts, with any options.
pub(super) fn policy(dice: &mut Dice, tick: Duration) -> (policy::Config, PolicyModel) {
    let breaker = breaker(dice, tick);
    let max_calls = breaker.max_in_flight.min(dice.roll(1..=6));
    let bulkhead = bulkhead::Config { max_calls, max_waiting: dice.roll(0..=5) };
    let breaker = (!dice.one_in(5)).then_some(breaker);
    let (quota, bucket) = dice.one_in(2).then(|| quota(dice, tick)).unzip();
    let deposit = dice.roll(1..=10);
    let retries = dice.one_in(2).then(|| dice.roll(0..=3));
    let budget = retries.map(|burst| Budget::new(Ratio::new(deposit, 10).unwrap(), burst));
    let model = PolicyModel {
        breaker: breaker.map(BreakerModel::new),
        budget: retries.map(|burst| BudgetModel { deposit, balance: 10 * burst, most: 10 * burst }),
        bucket,
        limit: max_calls,
        max_waiting: bulkhead.max_waiting as usize,
        ..PolicyModel::default()
    };
    (policy::Config { breaker, budget, bulkhead, quota }, model)
}

/// The options of `tracked` that a breaker without tokens has.
pub(super) fn untracked(tracked: &Config) -> UntrackedConfig {
    let mut config = UntrackedConfig::default();
    config.window = tracked.window;
    config.min_calls = tracked.min_calls;
    config.threshold = tracked.threshold;
    config.open_for = tracked.open_for;
    config.max_open_for = tracked.max_open_for;
    config.probes = tracked.probes;
    config.probes_in_flight = tracked.probes_in_flight;
    config.probe_threshold = tracked.probe_threshold;
    config.probe_lease = tracked.lease;
    config
}
