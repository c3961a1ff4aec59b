//! The exhaustive checks of the circuit breaker, with pinned state counts.

use quorate_check::check::{Level, Progress, Report, RunOptions};
use quorate_models::breaker::{BreakerSpec, protocol};

/// Explores the world `name` at quick bounds.
fn explored(name: &str, threads: usize) -> Report {
    let protocol = protocol();
    let check = protocol.checks.iter().find(|check| check.name() == name).expect("a world of this name");
    let options = RunOptions { threads, ..RunOptions::default() };
    check.run(Level::Quick, &options, &Progress::default())
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn small_worlds_are_explored_completely_with_pinned_counts() {
    let window = ("window", 10_220, 96_837);
    let long_wait = ("long-wait", 20_640, 338_781);
    for ((name, unique, states), threads) in [(window, 1), (window, 2), (long_wait, 2)] {
        let report = explored(name, threads);
        assert!(report.complete && report.holds_as_far_as_judged(), "{name}: {report:#?}");
        assert_eq!((report.unique, report.states), (unique, states), "{name} on {threads} threads");
        // Calls and the clock have no bound, so the only actions left out are crashes.
        assert!(report.withheld.keys().eq(["crashes"].iter()), "{name}: {:?}", report.withheld);
    }
}

#[test]
fn no_budget_bounds_the_calls_or_the_clock_at_any_level() {
    for check in protocol().checks {
        for level in [Level::Quick, Level::Standard, Level::Deep] {
            let bounds = check.bounds(level);
            assert_eq!((bounds["requests"], bounds["ticks"]), (None, None), "{}", check.name());
        }
    }
}

#[test]
fn the_default_configuration_is_valid() {
    assert_eq!(BreakerSpec::new().config.validate(), Ok(()));
}
