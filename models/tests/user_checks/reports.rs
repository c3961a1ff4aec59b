//! A check reports the violation that it has met, and a replay claims only what it has shown.

use quorate_check::check::{Check, Level, Progress, RunOptions};
use quorate_check::cli::{HOLDS, UNDECIDED, VIOLATED};
use quorate_check::explore::WorldCheck;
use quorate_check::prelude::*;

use super::peers::{Habit, SOUND, calm, command, peers};

#[test]
fn a_violation_after_two_steps_is_reported_beside_a_counter() {
    let builtin = WorldCheck::new("peers", "world", "", |_| (peers(Habit::Heartbeats), calm(4, 1)));
    let stateright = builtin.on_stateright().unwrap();
    let options = RunOptions { threads: 1, max_states: Some(5000), ..RunOptions::default() };
    for check in [&builtin as &dyn Check, &*stateright] {
        let report = check.run(Level::Quick, &options, &Progress::default());
        let violation = report.violation.expect("a violation");
        assert_eq!((violation.property, violation.steps.len(), violation.shortest), (SOUND, 2, true));
    }
}

#[test]
fn a_check_that_is_stopped_in_its_repetition_does_not_hold() {
    let check = WorldCheck::new("peers", "world", "", |_| (peers(Habit::Counts), calm(0, 1)));
    let stopped = Progress { stop: true.into(), ..Progress::default() };
    let report = check.run(Level::Quick, &RunOptions::default(), &stopped);
    assert!(!report.complete && report.violation.is_none(), "{report:?}");
}

/// Checks a world with a bug, and runs `replay` on its trace in the world of `habit`.
fn replayed(habit: Habit, options: &[&str]) -> (u8, String) {
    let registry = |habit| Registry::of_world("peers", peers(habit), calm(2, 1));
    let folder = tempfile::tempdir().unwrap();
    let traces = folder.path().to_str().unwrap();
    assert_eq!(command(&registry(Habit::Broadcasts), &["check", "--trace", traces]).0, VIOLATED);
    let file = format!("{traces}/peers-world-no-peer-has-failed.jsonl");
    command(&registry(habit), &[&["replay", &file], options].concat())
}

#[test]
fn a_replay_that_ends_early_does_not_say_that_a_property_holds() {
    let (status, said) = replayed(Habit::Ignores, &[]);
    assert!(status == UNDECIDED && !said.contains("now holds"), "{said}");
    assert!(
        said.contains(&format!("only a new check can show whether this property holds: {SOUND}")),
        "{said}"
    );
}

#[test]
fn a_trace_with_names_is_replayed_only_in_its_own_world() {
    let (status, said) = replayed(Habit::Broadcasts, &["--world", "other"]);
    assert!(status == UNDECIDED && said.contains("omit --protocol and --world"), "{said}");
}

#[test]
fn the_generated_test_of_a_single_world_builds_that_world() {
    let (status, test) = replayed(Habit::Broadcasts, &["--rust"]);
    assert!(status == HOLDS && !test.contains("protocol()"), "{test}");
    let limits = format!("quorate_check::world::{:?},", calm(2, 1));
    for code in [
        "&quorate_check::cli::Registry::of_world(",
        " \"peers\",",
        " Peers,",
        &limits,
        ").protocols[0], trace",
    ] {
        assert!(test.contains(code), "{code:?} is missing in\n{test}");
    }
}
