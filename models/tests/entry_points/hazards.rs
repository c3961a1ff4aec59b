//! Counts, choices, bounds and clocks under which a check could hold in vain, and the traces that explain a failure.

use quorate_check::check::{Progress, RunOptions};
use quorate_check::fuzz::subject::AnyMachine;
use quorate_check::prelude::*;
use quorate_check::trace::Replayer;
use quorate_check::world::Rules;
use quorate_check::{assert_all_hold, assert_walks_hold, explore, fuzz};

use super::courier::{CLAIM, Flaw, Touchy, limits};
use super::{bytes, command, failure};

#[track_caller]
fn assert_fails(check: impl FnOnce(), words: &str) {
    let text = failure(check).expect("the check fails");
    assert!(text.contains(words), "{text}");
}

#[test]
fn a_walk_numbers_its_requests_without_a_limit() {
    let rules = Rules::new(Flaw::TrustsOrder, Limits::faults(16, 8, 8));
    let text = (0..20).find_map(|seed| fuzz::world(&rules, &bytes(seed)).err()).expect("a reordering");
    // The file names no world, and this registry has two.
    let (_, file) = text.split_once("its trace file: ").unwrap();
    let registry = Registry::of_world("courier", Flaw::TrustsOrder, limits());
    assert_fails(|| _ = command(&registry, &["replay", file]), "VIOLATED: the claim");
}

#[test]
fn a_wide_choice_is_refused_by_a_search_and_drawn_by_a_walk() {
    for spec in [Flaw::DrawsNonce, Flaw::DrawsAtStart] {
        assert_fails(|| assert_all_hold(spec, limits()), "at most 65,536 results");
        let summary = assert_walks_hold(spec, limits(), 0..10, 10);
        assert!(matches!(summary.sometimes[..], [(CLAIM, 5..=10)]), "{summary:?}");
    }
}

#[test]
fn the_trace_of_a_wide_choice_is_drawn() {
    assert_fails(|| assert_all_hold(Flaw::DrawsNonce, limits()), "its drawing: ");
}

#[test]
fn numbered_requests_need_a_limit_in_a_search() {
    assert_fails(|| assert_all_hold(Flaw::IsDiskless, Limits::faults(2, 0, 0)), "set `Limits::requests`");
}

#[test]
fn the_limit_of_memory_stops_the_repeated_steps_too() {
    let options = RunOptions { max_memory_bytes: Some(1), ..RunOptions::default() };
    let rules = Rules::new(Flaw::HasManyRequests, Limits { requests: Some(1), ..limits() });
    let report = explore::run(rules, &options, &Progress::default());
    assert_eq!((report.complete, report.unique), (false, 0));
}

#[track_caller]
fn assert_walks_meet_the_claim(spec: Flaw, crashes: u64, actions_max: usize) {
    let summary = assert_walks_hold(spec, Limits::faults(16, crashes, 0), 0..20, actions_max);
    assert!(matches!(summary.sometimes[..], [(CLAIM, 1..)]), "{summary:?}");
}

#[test]
fn walks_draw_among_more_starts_than_a_search_tries() {
    assert_walks_meet_the_claim(Flaw::HasJitter, 0, 2);
}

#[test]
fn walks_reach_the_last_of_many_requests() {
    assert_walks_meet_the_claim(Flaw::HasManyRequests, 0, 2);
}

#[test]
fn some_walks_retain_crashes_for_late_states() {
    assert_walks_meet_the_claim(Flaw::RestartsLate, 4, 300);
}

#[test]
fn a_panic_under_a_later_choice_is_found() {
    assert_fails(|| assert_all_hold(Flaw::PanicsAtChoice, limits()), "VIOLATED: no step panics");
}

#[test]
fn walks_without_seeds_or_actions_are_vacuous() {
    assert_fails(|| _ = assert_walks_hold(Flaw::None, limits(), 0..0, 10), "VACUOUS");
    assert_fails(|| _ = assert_walks_hold(Flaw::None, limits(), 0..10, 0), "VACUOUS");
}

#[test]
fn a_verdict_names_only_bounds_that_withheld_fair_actions() {
    let output = |spec| command(&Registry::of_world("courier", spec, limits()), &["check"]);
    assert!(output(Flaw::BoundsTimer).contains("without fair actions beyond: beats\n"));
    assert!(!output(Flaw::None).contains("fair actions"));

    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("report.html");
    let registry = Registry::of_world("courier", Flaw::BoundsTimer, limits());
    command(&registry, &["check", "--html", page.to_str().unwrap()]);
    assert!(std::fs::read_to_string(page).unwrap().contains("without fair actions beyond: beats"));
}

#[test]
fn a_verdict_names_a_timer_that_may_not_expire() {
    let output = command(&Registry::of_world("courier", Flaw::WithholdsTimer, limits()), &["check"]);
    assert!(output.contains("without fair actions beyond: can_expire\n"), "{output}");
}

#[test]
fn walks_fail_for_a_clock_that_never_moves() {
    assert_fails(|| _ = assert_walks_hold(Flaw::ReadsClock, limits(), 0..2, 10), "`Waiver::FrozenClock`");
}

#[test]
fn fuzzers_draw_origins_times_and_choices() {
    fn found<const CAUSE: char>() -> [bool; 2] {
        let targets: [fn(&[u8]); 2] = [
            |bytes| fuzz::assert_ok(fuzz::steps::<AnyMachine<Touchy<CAUSE>>>(bytes)),
            |bytes| fuzz::assert_ok(fuzz::inputs::<AnyMachine<Touchy<CAUSE>>>(bytes)),
        ];
        targets.map(|target| (0..50).any(|seed| failure(|| target(&bytes(seed))).is_some()))
    }
    assert_eq!([found::<'o'>(), found::<'t'>(), found::<'c'>()], [[true; 2]; 3]);
    assert_eq!(found::<'-'>(), [false; 2], "a refused message is not stepped");
}

#[test]
fn a_trace_has_changes_and_notices_but_no_needless_crash() {
    let rules = || Rules::new(Flaw::FalseAlways, Limits { crashes: Some(1), ..limits() });
    let violation = explore::run(rules(), &RunOptions::default(), &Progress::default()).violation.unwrap();
    assert!(violation.shortest && !violation.steps.concat().contains("crash"), "{violation:?}");
    assert_eq!(violation.steps[3], "n0 -> n1: 0  [n1: last: None -> Some(0)]  (tells 0)");

    let spaced = format!("\u{feff}\n{}", violation.file.unwrap()).replace('\n', "\r\n \r\n");
    assert_eq!(rules().replay_file(&spaced).unwrap().steps, violation.steps);
    assert!(rules().drawing(&spaced).unwrap().mermaid().contains("tells 0"));
    let impossible = spaced + r#"{"flush":{"node":1}}"#;
    assert_eq!(rules().replay_file(&impossible).unwrap().refused.unwrap().line, impossible.lines().count());
}
