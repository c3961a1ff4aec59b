//! The validation of options, with one value at or beside its limit.

use std::time::Duration;

use quorate::config::ConfigError;
use quorate::resilience::Ratio;
use quorate::resilience::adaptive::{self, AdaptiveLimit};
use quorate::resilience::backpressure::{Buffer, Overflow};
use quorate::resilience::breaker::{Breaker, Config, MAX_IN_FLIGHT, MAX_WINDOW, SlowCalls, UntrackedConfig};
use quorate::resilience::bulkhead::{self, Bulkhead};
use quorate::resilience::policy::{self, Policy};
use quorate::resilience::rate_limit::{KeyedRateLimiter, Quota};
use quorate::time::Delay;

use super::{Dice, Generator, Run, repeat};

const TICK: Duration = Duration::from_millis(1);

pub(super) const VALIDATION: Generator = Generator {
    claim: "exactly the options outside their documented range are refused, by their name",
    must_reach: &[],
    run: |run| {
        repeat(run, 20, 1, validate_breaker);
        repeat(run, 4, 1, validate_untracked);
        repeat(run, 10, 1, validate_limits);
    },
};

/// `result` must name the first field that is not valid.
#[track_caller]
fn expect<T>(result: Result<T, ConfigError>, fields: &[(&str, bool)]) {
    let invalid = fields.iter().find(|(_, is_valid)| !is_valid).map(|(field, _)| *field);
    assert_eq!(result.err().map(|error| error.field), invalid, "the refused option");
}

/// Sets a value at or beside the ends of the range from 1 to `max`. Returns whether it is within.
fn set_count(value: &mut u32, max: u32, dice: &mut Dice) -> bool {
    *value = dice.pick(&[0, 1, max, max + 1]);
    (1..=max).contains(value)
}

fn validate_breaker(dice: &mut Dice, _: &mut Run) {
    let mut config = Config::consecutive(1);
    config.probes_in_flight = 1;
    config.lease = 2 * TICK;
    config.open_for = Delay::between(TICK, 2 * TICK);
    let time = TICK * dice.roll(0..=3);
    let field = match dice.roll(0..=9) {
        0 => ("window", set_count(&mut config.window, MAX_WINDOW, dice)),
        1 => ("min_calls", set_count(&mut config.min_calls, config.window, dice)),
        2 => ("probes", set_count(&mut config.probes, MAX_WINDOW, dice)),
        3 => ("max_in_flight", set_count(&mut config.max_in_flight, MAX_IN_FLIGHT, dice)),
        4 => ("probes_in_flight", set_count(&mut config.probes_in_flight, config.max_in_flight, dice)),
        5 => {
            config.open_for = Delay::between(time, 3 * TICK);
            ("open_for", !time.is_zero())
        }
        6 => {
            config.lease = time;
            ("lease", !time.is_zero())
        }
        7 => {
            config.max_age = Some(time);
            ("max_age", !time.is_zero())
        }
        8 => {
            config.max_open_for = Some(time);
            ("max_open_for", time >= config.open_for.max)
        }
        _ => {
            config.slow = Some(SlowCalls { after: time, threshold: Ratio::ALL });
            ("slow.after", !time.is_zero() && time <= config.lease)
        }
    };
    expect(Breaker::new(config), &[field]);
}

fn validate_untracked(dice: &mut Dice, _: &mut Run) {
    let failures = dice.roll(1..=5);
    let mut config = UntrackedConfig::consecutive(failures);
    let mut tracked = Config::default();
    tracked.window = failures;
    tracked.min_calls = failures;
    tracked.threshold = Ratio::ALL;
    assert_eq!(Config::consecutive(failures), tracked);
    tracked.max_in_flight = tracked.probes_in_flight;
    assert_eq!(*Breaker::untracked(config).unwrap().config(), tracked, "both kinds have the same defaults");

    config.probe_lease = TICK * dice.roll(0..=3);
    let fits = set_count(&mut config.probes_in_flight, MAX_IN_FLIGHT, dice);
    let fields = [("probe_lease", !config.probe_lease.is_zero()), ("probes_in_flight", fits)];
    expect(Breaker::untracked(config), &fields);
}

fn validate_limits(dice: &mut Dice, _: &mut Run) {
    let [first, second, third] = [(); 3].map(|()| dice.roll(0..=3));
    assert_eq!(Ratio::try_from((first, second)).is_ok(), (1..=second).contains(&first), "{first}/{second}");
    let quota = Quota::new(first, Duration::from_nanos(second.into()), third);
    expect(quota, &[("cells", first > 0), ("burst", third > 0), ("per", second >= first)]);
    let century = Duration::from_secs(100 * 365 * 86_400);
    expect(Quota::new(1, century, third), &[("burst", third == 1)]);

    let count = dice.index(3);
    expect(Buffer::<u32>::new(count, Overflow::Block), &[("max_items", count > 0)]);
    expect(
        KeyedRateLimiter::<usize>::new(Quota::new(1, TICK, 1).unwrap(), count),
        &[("max_keys", count > 0)],
    );

    let mut limit = adaptive::Config::default();
    limit.min = first;
    limit.initial = second;
    limit.tolerance_percent = dice.roll(100..=101);
    let fields = [
        ("min", (1..=third).contains(&first)),
        ("initial", (first..=third).contains(&second)),
        ("tolerance_percent", limit.tolerance_percent > 100),
    ];
    expect(AdaptiveLimit::new(limit, third), &fields);

    let max_waiting = dice.pick(&[0, MAX_IN_FLIGHT, MAX_IN_FLIGHT + 1]);
    let mut places = bulkhead::Config { max_calls: 1, max_waiting };
    let fits = set_count(&mut places.max_calls, MAX_IN_FLIGHT, dice);
    expect(Bulkhead::new(places), &[("max_calls", fits), ("max_waiting", max_waiting <= MAX_IN_FLIGHT)]);

    let mut breaker = Config::default();
    breaker.probes_in_flight = 1;
    breaker.max_in_flight = 2;
    let bulkhead = bulkhead::Config { max_calls: first, max_waiting: 0 };
    let policy = Policy::new(policy::Config { breaker: Some(breaker), bulkhead, ..Default::default() });
    expect(policy, &[("max_calls", first > 0), ("max_in_flight", first <= 2)]);
}
