//! The links to served resources are the bottleneck, or the resources are slow although their links are not.

pub(super) mod load;

use std::time::Duration;

use quorate::commit::Mode;
use quorate::driver::transactions::Error;

use load::{CAPACITY, Load, Mishap, Report, SECOND, WORK_BYTES};

const RECOVERY: Duration = Duration::from_secs(15);

pub(super) fn assert_recovered(report: &Report) {
    let last_slow = report.last_start_slower_than(SECOND);
    assert!(last_slow > load::MISHAP_AT, "the burst has no effect");
    assert!(last_slow < load::MISHAP_AT + RECOVERY, "{report:?}");
}

fn assert_serves_its_capacity(load: Load) {
    load.check(|report| {
        assert!(report.commits_per_second() >= 0.75 * f64::from(CAPACITY), "{report:?}");
        assert!(report.errors().any(|error| matches!(error, Error::Busy)), "{report:?}");
    });
}

#[test]
fn served_transactions_recover_from_a_burst() {
    Load { mishap: Mishap::Burst(5 * CAPACITY), ..Load::HALF }.check(assert_recovered);
}

#[test]
#[cfg(feature = "raft")]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_replicated_coordinator_recovers_from_a_burst() {
    Load { mishap: Mishap::Burst(5 * CAPACITY), is_replicated: true, ..Load::HALF }.check(assert_recovered);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn served_transactions_commit_under_overload() {
    assert_serves_its_capacity(Load::DOUBLE);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn any_link_and_any_order_of_prepares_serves_its_capacity() {
    assert_serves_its_capacity(Load { has_parallel_prepares: true, ..Load::DOUBLE });
    assert_serves_its_capacity(Load { work_bytes: [100, WORK_BYTES], ..Load::DOUBLE });
    assert_serves_its_capacity(Load { mode: Mode::PresumedCommit, ..Load::DOUBLE });
    #[cfg(feature = "raft")]
    assert_serves_its_capacity(Load { is_replicated: true, ..Load::DOUBLE });
}

/// A follower forwards the work of both resources over one link, which halves the capacity.
#[test]
#[cfg(feature = "raft")]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn forwarded_transactions_commit_under_overload() {
    let load = Load { link_bytes_per_second: 1_250_000, work_bytes: [10 * WORK_BYTES; 2], ..Load::DOUBLE };
    Load { is_replicated: true, is_forwarded: true, ..load }.check(|report| {
        assert!(report.commits_per_second() >= 0.75 * f64::from(CAPACITY / 2), "{report:?}");
    });
}

pub(super) fn assert_keeps_its_goodput(report: &Report) {
    assert!(report.commits_per_second() >= 0.85 * f64::from(CAPACITY), "{report:?}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn slow_local_resources_serve_their_capacity() {
    Load { is_local: true, ..Load::SLOW_RESOURCES }.check(assert_keeps_its_goodput);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn slow_served_resources_serve_their_capacity() {
    Load::SLOW_RESOURCES.check(assert_keeps_its_goodput);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn slow_local_resources_recover_from_a_burst() {
    let load = Load { per_second: CAPACITY / 2, duration: 30 * SECOND, ..Load::SLOW_RESOURCES };
    Load { is_local: true, mishap: Mishap::Burst(5 * CAPACITY), ..load }.check(assert_recovered);
}

/// Neither the links nor the resources are a bottleneck.
const HEALTHY: Load =
    Load { call_time: Duration::ZERO, duration: Duration::from_secs(30), ..Load::SLOW_RESOURCES };

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_burst_over_long_links_is_not_throttled() {
    let load = Load { round_trip: Duration::from_millis(160), duration: 8 * SECOND, ..HEALTHY };
    Load { mishap: Mishap::Burst(2000), ..load }.check(|report| {
        assert_eq!(report.last_start_slower_than(SECOND), Duration::ZERO, "{report:?}");
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn slow_fsyncs_fail_no_transaction() {
    for is_local in [false, true] {
        let mishap = Mishap::SlowDisks(Duration::from_millis(600));
        Load { per_second: 50, is_local, mishap, ..HEALTHY }.check(|report| {
            assert_eq!(report.errors().count(), 0, "{report:?}");
        });
    }
}

/// With presumed commit there are no acknowledgements, so the late votes are all that the coordinator sees.
#[test]
fn slow_prepares_on_a_free_link_are_not_throttled() {
    let prepare_time = 4 * SECOND;
    let load = Load { per_second: 10, prepare_time, mode: Mode::PresumedCommit, ..Load::HALF };
    load.check(move |report| {
        assert_eq!(report.last_start_slower_than(2 * prepare_time + SECOND), Duration::ZERO, "{report:?}");
    });
}

#[test]
fn a_dead_resource_is_named_in_each_error() {
    Load { per_second: 2, mishap: Mishap::PowerCut(20 * SECOND), ..Load::HALF }.check(|report| {
        let names_it =
            |error: &Error| matches!(error, Error::Aborted { awaited: Some(name), .. } if name == "b");
        assert!(report.errors().count() > 0 && report.errors().all(names_it), "{report:?}");
    });
}
