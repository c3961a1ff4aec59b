//! A passing check prints one summary of its scope, which the test harness does not capture.

use std::{env, fs, thread};

use quorate_check::check::{Check, Progress, RunOptions};
use quorate_check::prelude::*;
use quorate_check::stateright::{Checker as _, Model as _};
use quorate_check::world::Rules;
use quorate_check::{
    assert_all_hold, assert_all_hold_with_stateright, assert_walks_hold, explore, fuzz, liveness,
};

use super::courier::{self, Flaw};
use super::matrix::{IS_CHILD, uncaptured_output_of_child};
use super::sketch::{DebitClaim, Sketch, requests};
use super::{bytes, command, failure};

/// What `checks` print in a test that runs without `--nocapture`. `None` in the process that runs them.
pub(super) fn printed(checks: impl FnOnce()) -> Option<String> {
    if env::var_os(IS_CHILD).is_some() {
        checks();
        return None;
    }
    Some(uncaptured_output_of_child())
}

#[test]
fn one_summary_covers_safety_and_liveness() {
    let Some(output) = printed(|| assert_all_hold(Sketch::Postpones, requests(2))) else { return };
    let lines: Vec<_> = output.lines().collect();
    assert!(lines[0].ends_with(": holds in 5 states, and liveness in 5 states"), "{output}");
    let expected = [
        "  checked: always \"the claim\", eventually \"the batch ends\", the built-in properties",
        "  bounds: crashes=0, duplicates=0, in_flight=4, nodes=2, requests=2",
        "  bounds that withheld actions: crashes, requests",
        "  liveness is judged only on runs whose `requests` end, so starvation can go unnoticed",
    ];
    assert_eq!(lines[1..], expected);
}

#[test]
fn a_liveness_property_needs_no_extension() {
    let text = failure(|| assert_all_hold(Sketch::Postpones, Limits::faults(4, 0, 0))).expect("starvation");
    assert!(text.contains("VIOLATED: the batch ends"), "{text}");
}

#[test]
fn a_limit_of_requests_counts_as_a_bound_on_fairness() {
    let rules = Rules::new(Sketch::Postpones, requests(2));
    let report = liveness::run(rules, &RunOptions::default(), &Progress::default());
    assert!(report.holds());
    assert_eq!(report.bounds_on_fairness(), ["requests"]);
}

#[test]
fn a_report_is_summarised_only_once() {
    let search = || {
        explore::run(Rules::new(Sketch::Postpones, requests(2)), &RunOptions::default(), &Progress::default())
    };
    let Some(output) = printed(|| search().assert_holds()) else { return };
    assert_eq!(output.matches("holds in 5 states").count(), 1, "{output}");
    assert!(output.contains("NOT JUDGED: the `LeadsTo` \"the batch ends\""), "{output}");
}

#[test]
fn a_timer_that_may_not_expire_counts_as_withheld() {
    let check = || {
        explore::run(
            Rules::new(Flaw::WithholdsTimer, courier::limits()),
            &RunOptions::default(),
            &Progress::default(),
        )
        .assert_holds();
    };
    let Some(output) = printed(check) else { return };
    assert!(output.contains("bounds that withheld actions: can_expire, "), "{output}");
}

#[test]
fn walks_name_the_bounds_of_their_spec() {
    let walks = || _ = assert_walks_hold(Sketch::CountsRounds, Limits::faults(4, 0, 0), 0..2, 50);
    let Some(output) = printed(walks) else { return };
    assert!(output.contains("holds in 2 walks with 6 actions"), "{output}");
    assert!(output.contains("bounds that withheld actions: crashes, rounds\n"), "{output}");
}

#[test]
fn fuzzing_prints_each_finding_once_per_process() {
    let run = |bytes: Vec<u8>| {
        let rules = Rules::new(Sketch::CountsRounds, Limits::faults(4, 0, 0));
        assert!(thread::spawn(move || fuzz::world(&rules, &bytes)).join().unwrap().is_ok());
    };
    // The first input is too short to reach the bound.
    let Some(output) = printed(|| [vec![0; 2], bytes(0), bytes(1)].into_iter().for_each(run)) else { return };
    assert_eq!(output.matches("always \"the claim\"").count(), 1, "{output}");
    assert_eq!(output.matches("bounds that withheld actions: rounds\n").count(), 1, "{output}");
    assert_eq!(output.matches("fuzz::world of").count(), 2, "{output}");
}

#[test]
fn a_summary_says_whether_equal_messages_have_merged() {
    let debits =
        |claim, keeps_copies, waits_for_fsync| Sketch::Debits { claim, keeps_copies, waits_for_fsync };
    let checks = || {
        assert_all_hold(debits(DebitClaim::NoOverdraft, false, false), requests(1));
        assert_all_hold(debits(DebitClaim::NoOverdraft, false, true), requests(1));
        assert_all_hold(debits(DebitClaim::BothArrive, true, true), requests(1));
    };
    let Some(output) = printed(checks) else { return };
    let merges: Vec<_> = output.split("holds in").skip(1).map(|it| it.contains("were merged")).collect();
    assert_eq!(merges, [true, true, false], "{output}");
}

#[test]
fn a_summary_says_whether_symmetry_was_used() {
    let checks = || {
        assert_all_hold(Sketch::Peers { nodes: 3, frail: None }, requests(3));
        assert_all_hold(Sketch::Token { first: 0, excluded: 1 }, requests(1));
    };
    let Some(output) = printed(checks) else { return };
    assert!(output.contains("holds in 7 states up to symmetry\n"), "{output}");
    assert!(output.contains("holds in 3 states\n"), "{output}");
    assert_eq!(output.matches("symmetry was not used, because").count(), 1, "{output}");
    assert_eq!(output.matches("properties were only sampled for symmetry").count(), 1, "{output}");
}

#[test]
fn a_summary_says_if_steps_were_compared_only_under_swaps() {
    let spec = Sketch::Peers { nodes: 7, frail: None };
    let search = || {
        let model = explore::StaterightModel::new(Rules::new(spec, requests(0)));
        stateright::Model::properties(&model);
    };
    let Some(output) = printed(search) else { return };
    assert!(output.contains("with this many nodes, steps were only sampled"), "{output}");
}

#[test]
fn a_summary_reports_a_merge_in_the_ledger() {
    let rules = Rules::new(Sketch::HeldDebits, requests(1));
    let Some(output) =
        printed(|| explore::run(rules, &RunOptions::default(), &Progress::default()).assert_holds())
    else {
        return;
    };
    assert!(output.contains("waited for one fsync were merged"), "{output}");
}

#[test]
fn the_report_of_a_check_is_summarised_only_once() {
    let world = explore::WorldCheck::new("batch", "world", "", |_| (Sketch::Postpones, requests(2)));
    let check: &dyn Check = &world;
    let Some(output) = printed(|| check.assert_holds(&RunOptions::default()).assert_holds()) else { return };
    assert_eq!(output.matches("holds in").count(), 1, "{output}");
}

#[test]
fn fuzzing_prints_a_few_values_of_a_bound() {
    let run = |most| _ = fuzz::world(&Rules::new(Sketch::Postpones, requests(most)), &bytes(0)[..4]).unwrap();
    let Some(output) = printed(|| [7, 8, 7, 8].into_iter().chain(10..40).for_each(run)) else { return };
    assert_eq!(output.matches("requests=8\n").count(), 1, "{output}");
    assert_eq!(output.matches("requests=").count(), 4, "{output}");
    assert_eq!(output.matches("further values are not printed").count(), 1, "{output}");
}

#[test]
fn the_terminal_and_both_reports_show_the_same_scope() {
    let folder = tempfile::tempdir().unwrap();
    let [markdown, html] = ["summary.md", "report.html"].map(|name| folder.path().join(name));
    let files = ["--markdown", markdown.to_str().unwrap(), "--html", html.to_str().unwrap()];
    let registry = Registry::of_world("batch", Sketch::Postpones, requests(2));
    let terminal = command(&registry, &[&["check", "--world", "world"], &files[..]].concat());
    for text in [terminal, fs::read_to_string(markdown).unwrap(), fs::read_to_string(html).unwrap()] {
        for words in ["the claim", "withheld actions: crashes, requests", "NOT JUDGED", "the batch ends"] {
            assert!(text.contains(words), "{words:?} is missing in\n{text}");
        }
    }
}

#[test]
fn stateright_tells_properties_of_one_name_apart() {
    let verdict = |most| failure(|| assert_all_hold_with_stateright(Sketch::Namesakes, requests(most)));
    assert_eq!(verdict(2), None);
    assert!(verdict(1).unwrap().starts_with("NEVER REACHED: the claim"));
    assert!(verdict(5).unwrap().starts_with("VIOLATED: the claim"));

    // Only a model that the user runs has the invariant under its own name.
    let model = explore::StaterightModel::new(Rules::new(Sketch::Namesakes, requests(2)));
    let checker = model.with_named_properties().checker().spawn_bfs().join();
    let found = ["the claim", "the claim (2)", "the claim (3)"].map(|name| checker.discovery(name).is_some());
    assert_eq!(found, [false, true, true]);
}
