//! Equal messages and late messages, on a network without losses.

use quorate_check::assert_all_hold;
use quorate_check::check::{Progress, RunOptions, Violation};
use quorate_check::draw::Drawing;
use quorate_check::explore;
use quorate_check::prelude::*;
use quorate_check::trace::Replayer;
use quorate_check::world::Rules;

use super::failure;
use super::sketch::{DebitClaim, Sketch, requests};

fn violation(spec: Sketch, limits: Limits) -> (Violation, Drawing) {
    let report = explore::run(Rules::new(spec, limits), &RunOptions::default(), &Progress::default());
    let violation = report.violation.expect("a violation");
    let drawing = Rules::new(spec, limits).drawing(violation.file.as_ref().unwrap()).unwrap();
    (violation, drawing)
}

#[test]
fn both_copies_arrive_if_the_spec_keeps_them() {
    for waits_for_fsync in [false, true] {
        let spec = Sketch::Debits { claim: DebitClaim::NoOverdraft, keeps_copies: true, waits_for_fsync };
        let (violation, drawing) = violation(spec, requests(1));
        let deliveries = violation.steps.iter().filter(|step| step.starts_with("n0 -> n1: 60"));
        assert_eq!(deliveries.count(), 2, "{violation:?}");
        assert!(drawing.undelivered.iter().all(|message| !message.text.contains("60")), "{drawing:?}");
    }
}

#[test]
fn each_copy_counts_towards_the_limit_in_flight() {
    let spec = Sketch::Debits { claim: DebitClaim::BothArrive, keeps_copies: true, waits_for_fsync: false };
    let text = failure(|| assert_all_hold(spec, Limits { in_flight: Some(1), ..requests(1) })).unwrap();
    assert!(text.contains("raise `Limits::in_flight`"), "{text}");
}

#[test]
fn a_trace_shows_the_merge_that_refutes_a_correct_protocol() {
    for waits_for_fsync in [false, true] {
        let spec =
            |keeps_copies| Sketch::Debits { claim: DebitClaim::BothArrive, keeps_copies, waits_for_fsync };
        assert_all_hold(spec(true), requests(1));
        let text = failure(|| assert_all_hold(spec(false), requests(1))).expect("one debit is missing");
        assert_eq!(text.matches("merges with an equal one").count(), 1, "{text}");
    }
}

#[test]
fn a_trace_shows_a_merge_in_the_ledger() {
    let text = failure(|| assert_all_hold(Sketch::HeldDebits, requests(1))).expect("one debit is missing");
    assert_eq!(text.matches("merges with an equal one that waits for the same fsync").count(), 1, "{text}");
}

#[test]
fn a_message_that_makes_way_for_another_is_late_and_not_lost() {
    let (violation, drawing) = violation(Sketch::Backlog, Limits { in_flight: Some(1), ..requests(3) });
    let steps = violation.steps.join("\n");
    assert!(steps.contains("(late") && !steps.contains("lost"), "{steps}");
    assert!(!drawing.mermaid().contains("lost"), "{}", drawing.mermaid());
    assert_eq!(drawing.undelivered.len(), 2);
}
