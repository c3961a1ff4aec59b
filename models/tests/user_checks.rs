//! A check that explored nothing, or not everything, never reads as a pass; and a failure can be read.

mod configurations;
mod counter;
mod event_loop;
mod expiries;
mod false_claims;
mod fuzzing;
mod gaps;
mod panics;
mod peers;
mod progress;
mod purity;
mod queries;
mod records;
mod replicas;
mod reports;
mod specs;
mod upgrades;
mod wrapped_raft;

use std::panic::{AssertUnwindSafe, catch_unwind};

/// The check must fail with a shortest trace, a state, a drawing, and each of `words`.
#[track_caller]
fn assert_explained(check: impl FnOnce(), words: &[&str]) {
    let panic = catch_unwind(AssertUnwindSafe(check)).expect_err("the check fails");
    let text: &String = panic.downcast_ref().unwrap();
    for words in ["a shortest trace:\n   1. ", "\nthe state at its end:\n"].iter().chain(words) {
        assert!(text.contains(words), "{words:?} is missing in\n{text}");
    }
    let (_, drawing) = text.split_once("its drawing: ").expect(text);
    assert!(std::fs::read_to_string(drawing).unwrap().contains("<svg"));
    std::fs::remove_file(drawing).unwrap();
}
