//! The exhaustive checks of try-confirm/cancel (TCC).

use quorate_check::check::{Level, Progress, RunOptions};
use quorate_models::tcc::protocol;

/// The worlds that are explored in seconds.
const SMALL: [&str; 3] = ["failing", "expiring", "settles"];

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn small_worlds_are_explored_to_the_end_and_hold() {
    let options = RunOptions { threads: 1, ..RunOptions::default() };
    for check in protocol().checks.iter().filter(|check| SMALL.contains(&check.name())) {
        let report = check.run(Level::Quick, &options, &Progress::default());
        assert!(report.complete && report.holds_as_far_as_judged(), "{}: {report:#?}", check.name());
    }
}
