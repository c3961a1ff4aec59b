//! A fuzzed world begins in each initial state, reports its gaps, and leaves a trace file.

use quorate_check::check::Protocol;
use quorate_check::cli::{HOLDS, UNDECIDED, VIOLATED};
use quorate_check::fuzz::{self, Outcome};
use quorate_check::prelude::*;
use quorate_check::walk::walk;
use quorate_check::world::Rules;

use super::random_inputs;
use crate::user_checks::peers::{Habit, Peers, SOUND, calm, command, peers};

/// The first error among some random inputs.
fn first_error(target: impl Fn(&[u8]) -> Outcome) -> Option<String> {
    random_inputs(32, 64).find_map(|bytes| target(&bytes).err())
}

fn fuzzed(spec: Peers, limits: Limits) -> Option<String> {
    let rules = Rules::new(spec, limits);
    first_error(|bytes| fuzz::world(&rules, bytes))
}

fn drawn(spec: &Peers, limits: Limits) -> Option<String> {
    first_error(|bytes| fuzz::world_from_bytes(bytes, limits, |_| Ok(spec.clone())))
}

#[track_caller]
fn assert_says(error: Option<String>, words: &str) {
    let error = error.expect("some input fails");
    assert!(error.contains(words), "{words:?} is missing in\n{error}");
}

#[track_caller]
fn trace_file(error: &str) -> &str {
    error.split_once("its trace file: ").expect(error).1
}

#[test]
fn a_fuzzed_world_makes_each_choice_of_the_first_start() {
    let spec = peers(Habit::DrawsEpoch);
    assert_says(drawn(&spec, calm(4, 20)), SOUND);
    assert_says(fuzzed(spec.clone(), calm(4, 20)), "begins in another initial state");
    assert_eq!(fuzzed(Peers { waivers: &[Waiver::FirstStart], ..spec }, calm(4, 20)), None);
}

#[test]
fn a_fuzzed_world_begins_in_each_state_of_its_spec() {
    for marks in [&[Some(1), None, None], &[None, Some(1), None], &[None, None, Some(1)]] {
        assert_says(fuzzed(Peers { marks, ..peers(Habit::FailsIfMarked) }, calm(0, 20)), SOUND);
    }
}

/// Committed corpora rely on this.
#[test]
fn an_input_retains_its_walk_from_the_first_initial_state() {
    let spec = Peers { marks: &[Some(0), None], ..peers(Habit::FailsIfMarked) };
    let rules = Rules::new(spec, calm(0, 3));
    let mut violations = 0;
    for bytes in random_inputs(32, 6) {
        let is_violated = walk(&rules, &bytes).violated.is_some();
        assert_eq!(fuzz::world(&rules, &bytes).is_err(), is_violated, "{bytes:?}");
        violations += u32::from(is_violated);
    }
    assert!(violations > 0);
}

#[test]
fn a_fuzzed_broadcast_must_fit_in_flight() {
    let spec = peers(Habit::Broadcasts);
    assert_says(fuzzed(spec.clone(), calm(2, 20)), SOUND);
    assert_says(fuzzed(spec.clone(), calm(1, 20)), "raise `Limits::in_flight`");
    assert_says(drawn(&spec, calm(1, 20)), "raise `Limits::in_flight`");
    // Crashes are the only steps that remain.
    let with_crashes = Limits { crashes: Some(2), ..calm(1, 20) };
    assert_says(fuzzed(spec.clone(), with_crashes), "raise `Limits::in_flight`");
    let waived = Peers { waivers: &[Waiver::OversizedSteps], ..spec };
    assert_eq!(fuzzed(waived.clone(), with_crashes), None);
    assert_says(fuzzed(waived, calm(1, 20)), "VACUOUS");
}

#[test]
fn a_fuzzed_message_to_an_unknown_node_is_reported() {
    let spec = peers(Habit::CallsStranger);
    assert_says(fuzzed(spec.clone(), calm(1, 20)), "`Waiver::UnknownReceivers`");
    assert_eq!(fuzzed(Peers { waivers: &[Waiver::UnknownReceivers], ..spec }, calm(1, 20)), None);
}

#[test]
fn the_gap_of_one_input_does_not_fail_the_next() {
    let rules = Rules::new(peers(Habit::CallsStranger), calm(1, 20));
    assert!(fuzz::world(&rules, &[0; 2]).is_err());
    assert_eq!(fuzz::world(&rules, &[]), Ok(0));
}

#[test]
fn a_fuzzed_world_in_which_no_machine_acts_fails() {
    let counting = peers(Habit::Counts);
    assert_eq!(fuzzed(counting.clone(), calm(0, 20)), None);
    assert_says(fuzzed(counting.clone(), calm(0, 0)), "VACUOUS");
    assert_says(fuzzed(Peers { number_max: 0, ..counting }, calm(0, 20)), "VACUOUS");
    assert_says(fuzzed(peers(Habit::Ignores), Limits { crashes: Some(2), ..calm(0, 20) }), "VACUOUS");
    // Other inputs may draw other parameters.
    assert_eq!(drawn(&peers(Habit::Ignores), calm(0, 20)), None);
}

#[test]
fn the_trace_file_of_a_fuzzer_is_replayed_and_drawn() {
    // The fuzzer has no limits, and those of the command line admit no step.
    let error = fuzzed(peers(Habit::DrawsEpoch), Limits::default()).unwrap();
    let file = trace_file(&error);
    let registry = Registry::of_world("peers", peers(Habit::DrawsEpoch), calm(0, 0));
    let (status, said) = command(&registry, &["replay", file]);
    assert!(status == VIOLATED && said.contains(&format!("VIOLATED: {SOUND}")), "{said}");
    let folder = tempfile::tempdir().unwrap();
    let picture = folder.path().join("trace.svg");
    let (status, said) = command(&registry, &["draw", file, "--to", picture.to_str().unwrap()]);
    assert_eq!(status, HOLDS, "{said}");
    assert!(std::fs::read_to_string(picture).unwrap().contains("<svg"));
    let (status, said) = command(&registry, &["minimise", file]);
    assert!(status == HOLDS && said.contains(r#""protocol":"peers""#), "{said}");
    let drawing = error.lines().find_map(|line| line.strip_prefix("its drawing: ")).expect(&error);
    assert!(std::fs::read_to_string(drawing).unwrap().contains("<svg"));
}

/// The command line renames the nodes of an initial state, and `world_from_bytes` does not.
#[test]
fn the_trace_file_of_a_symmetric_spec_is_replayed() {
    for marks in [&[None, Some(0)], &[None, Some(1)], &[None, Some(2)]] {
        let spec = Peers { marks, ..peers(Habit::FailsIfMarked) };
        let error = drawn(&spec, calm(0, 20)).unwrap();
        let registry = Registry::of_world("peers", spec, calm(0, 1));
        let (status, said) = command(&registry, &["replay", trace_file(&error)]);
        assert_eq!(status, VIOLATED, "{said}");
    }
}

#[test]
fn the_user_chooses_among_the_worlds_of_a_trace_file() {
    let error = fuzzed(peers(Habit::Broadcasts), calm(2, 20)).unwrap();
    let file = trace_file(&error);
    let protocol = |name| {
        Protocol::new(name, "").world("counting", "", |_| (peers(Habit::Counts), calm(2, 1))).world(
            "broadcasting",
            "",
            |_| (peers(Habit::Broadcasts), calm(2, 1)),
        )
    };
    let registry = Registry::new("peers", vec![protocol("one"), protocol("two")]);
    for (options, expected, words) in [
        (&[][..], UNDECIDED, "--protocol; there are: one, two"),
        (&["--protocol", "three"], UNDECIDED, "there is no protocol `three`"),
        (&["--protocol", "two"], UNDECIDED, "--world; there are: counting, broadcasting"),
        (&["--protocol", "two", "--world", "broadcasting"], VIOLATED, "two/broadcasting"),
    ] {
        let (status, said) = command(&registry, &[&["replay", file], options].concat());
        assert!(status == expected && said.contains(words), "{options:?}: {said}");
    }
}
