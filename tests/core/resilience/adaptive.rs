//! The adaptive limit, against any signals and against a simulated service.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate::resilience::adaptive::{AdaptiveLimit, Config, Signal};
use quorate::time::Time;

const MS: u64 = 1_000_000;

fn limit(initial: u32) -> AdaptiveLimit {
    let mut config = Config::default();
    config.initial = initial;
    AdaptiveLimit::new(config, 1000).unwrap()
}

/// Callers that keep up to `demand` calls in flight, and abandon each after `timeout`.
struct Load {
    limit: AdaptiveLimit,
    now: u64,
    demand: u32,
    timeout: u64,
}

impl Load {
    fn new(initial: u32) -> Self {
        Self { limit: limit(initial), now: 0, demand: u32::MAX, timeout: u64::MAX }
    }

    /// Makes calls whose `latency` depends on their number and on the calls in flight. Returns the lowest and the highest
    /// limit during the second half.
    fn run(&mut self, calls: u64, latency: impl Fn(u64, u64) -> u64) -> (u32, u32) {
        let (mut running, mut number, mut range) = (BTreeSet::new(), 0, (u32::MAX, 0));
        while number < calls {
            while running.len() < self.limit.limit().min(self.demand) as usize {
                let took = latency(number, running.len() as u64 + 1).min(self.timeout);
                running.insert((self.now + took, self.now, number));
                number += 1;
            }
            let (in_flight, (now, began, _)) =
                (running.len().try_into().unwrap(), running.pop_first().unwrap());
            let signal = if now - began < self.timeout { Signal::Succeeded } else { Signal::Unsuccessful };
            self.limit.record(signal, in_flight, Time(began), Time(now));
            self.now = now;
            if number > calls / 2 {
                range = (range.0.min(self.limit.limit()), range.1.max(self.limit.limit()));
            }
        }
        range
    }
}

/// A service whose workers share the calls in flight.
fn workers(count: u64, millis: u64) -> impl Fn(u64, u64) -> u64 {
    move |_, running| millis * MS * running.max(count) / count
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(32)))]

    #[test]
    fn any_signals_keep_the_limit_within_its_bounds(
        (min, above, spare) in (1..4_u32, 0..9_u32, 0..4_u32),
        tolerance_percent in prop_oneof![101..400_u32, Just(u32::MAX)],
        bursts in prop::collection::vec((0..3_usize, 0..20_u32, 0..64_u32, 0..64_u32, 1..40), 0..100),
    ) {
        let (mut config, max) = (Config::default(), min + above + spare);
        (config.min, config.initial, config.tolerance_percent) = (min, min + above, tolerance_percent);
        let mut limit = AdaptiveLimit::new(config, max).unwrap();
        for (signal, running, began, now, count) in bursts {
            let signal = [Signal::Succeeded, Signal::Unsuccessful, Signal::Overloaded][signal];
            for _ in 0..count {
                limit.record(signal, running, Time(u64::MAX >> began), Time(u64::MAX >> now));
                prop_assert!((min..=max).contains(&limit.limit()));
            }
        }
    }

    #[test]
    fn lasting_overload_holds_the_limit_near_the_capacity(count in 16..80_u32, millis in 1..500_u64) {
        let (low, high) = Load::new(16).run(12_000, workers(count.into(), millis));
        prop_assert!(count <= low && high <= count * 5 / 2, "{low} to {high}");
    }

    #[test]
    fn fast_failures_and_cancellations_change_nothing(took in 0..=20 * MS, running in 0..100_u32) {
        let mut load = Load::new(16);
        load.run(100, workers(99, 10));
        let before = load.limit.clone();
        load.limit.record(Signal::Unsuccessful, running, Time(load.now), Time(load.now + took));
        prop_assert_eq!(load.limit, before);
    }
}

#[test]
fn a_quiet_time_does_not_raise_the_limit() {
    assert_eq!(Load { demand: 10, ..Load::new(16) }.run(5000, workers(99, 10)), (21, 21));
}

#[test]
fn outer_timeouts_lower_the_limit() {
    let mut load = Load { timeout: 100 * MS, ..Load::new(16) };
    assert!(load.run(2000, workers(50, 10)).0 >= 50);
    let few_survive = |number, _| if number % 4 == 0 { 10 * MS } else { u64::MAX };
    assert_eq!(load.run(2000, few_survive), (2, 2));
}

#[test]
fn the_limit_falls_once_for_each_round_trip() {
    let mut limit = limit(400);
    (0..400).for_each(|_| limit.record(Signal::Overloaded, 400, Time(0), Time(MS)));
    assert_eq!(limit.limit(), 300);
}

#[test]
fn the_limit_recovers_from_a_baseline_that_is_too_low() {
    for first in [0, 1] {
        let mut load = Load::new(16);
        load.run(100, workers(40, first));
        assert!(load.run(5000, workers(40, 50)).0 >= 40);
    }
}

#[test]
fn scattered_latencies_are_no_overload() {
    // From 1 to 128 ms, whatever the load.
    let scattered =
        |number: u64, _| MS << (number.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_mul(number) >> 61);
    let outliers = |number, _| if number % 10 == 0 { 600 * MS } else { 20 * MS };
    for latency in [scattered, outliers] {
        let (low, _) = Load { demand: 40, ..Load::new(16) }.run(20_000, latency);
        assert!(low >= 30, "{low}");
    }
}

/// Whether a call misses a cache, as `percent` of all calls do.
fn misses(number: u64, percent: u32) -> bool {
    oorandom::Rand32::new(number).rand_range(0..100) < percent
}

#[test]
fn the_limit_recovers_under_mixed_latencies() {
    for percent in [40, 45, 50, 55] {
        let mut load = Load { demand: 50, ..Load::new(16) };
        load.run(100, workers(99, 10));
        let (low, _) = load.run(20_000, |number, _| if misses(number, percent) { 500 * MS } else { 10 * MS });
        assert!(low >= 50, "{low} with {percent} % of misses");
    }
}

#[test]
fn fast_hits_do_not_hide_a_queue_of_misses() {
    let database = workers(20, 100);
    let mut load = Load::new(16);
    load.run(100, &database);
    let (_, high) =
        load.run(20_000, |number, running| if misses(number, 60) { database(number, running) } else { MS });
    assert!(high <= 60, "{high}");
}

#[test]
fn an_invalid_config_names_its_field() {
    let field = |min, initial, tolerance_percent| {
        let mut config = Config::default();
        (config.min, config.initial, config.tolerance_percent) = (min, initial, tolerance_percent);
        AdaptiveLimit::new(config, 8).unwrap_err().field
    };
    let fields = [field(0, 4, 200), field(2, 9, 200), field(2, 1, 200), field(2, 4, 100)];
    assert_eq!(fields, ["min", "initial", "initial", "tolerance_percent"]);
}
