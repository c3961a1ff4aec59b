//! Three-phase commit holds under its assumptions, and violates agreement without them.

use quorate_check::check::{Check, Level, Progress, Report, RunOptions};
use quorate_check::counterexample::Counterexample;
use quorate_check::explore::WorldCheck;
use quorate_check::world::Limits;
use quorate_models::three_phase::{AGREEMENT, ThreePhaseSpec, Timeouts, protocol};

fn run(check: &dyn Check) -> Report {
    let options = RunOptions { threads: 1, ..RunOptions::default() };
    check.run(Level::Quick, &options, &Progress::default())
}

fn explored(name: &str) -> Report {
    let protocol = protocol();
    let check = protocol.checks.iter().find(|check| check.name() == name).expect("a world of this name");
    run(check.as_ref())
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn with_correct_timeouts_sites_agree_without_blocking() {
    let report = explored("synchronous");
    assert!(report.complete && report.holds(), "{report:#?}");
}

#[test]
fn one_late_message_makes_two_correct_sites_disagree() {
    let report = explored("late-messages");
    assert!(report.holds(), "{report:#?}");
    let violation = report.violation.expect("a violation of agreement");
    assert_eq!(violation.property, AGREEMENT);
    assert!(violation.shortest);
    assert!(
        violation.state.contains("n0 -> n1: pre-commit"),
        "the message must still be in flight: {}",
        violation.state
    );
    assert_eq!(violation.steps.iter().filter(|step| step.contains("(timeout)")).count(), 2);
}

#[test]
fn a_counterexample_without_a_violation_fails() {
    let right = WorldCheck::new("three-phase", "right", "nothing", |_| {
        let limits = Limits { crashes: Some(1), duplicates: Some(0), ..Limits::default() };
        (ThreePhaseSpec::new(2, Timeouts::Accurate), limits)
    });
    assert!(!run(&Counterexample::new(Box::new(right), AGREEMENT)).holds());
}
