//! A world does what the event loop does, and a failure says where the two differ.

mod clocks;
mod freedoms;
mod hashes;
mod messages;
mod raft;
mod scenario;
mod unjudged;

use std::panic::{AssertUnwindSafe, catch_unwind};

/// The check must fail with each of `words`. Returns the whole message.
#[track_caller]
fn assert_fails(check: impl FnOnce(), words: &[&str]) -> String {
    let panic = catch_unwind(AssertUnwindSafe(check)).expect_err("the check fails");
    let text = *panic.downcast::<String>().unwrap();
    if let Some((_, drawing)) = text.split_once("its drawing: ") {
        std::fs::remove_file(drawing).unwrap();
    }
    for words in words {
        assert!(text.contains(words), "{words:?} is missing in\n{text}");
    }
    text
}

#[test]
fn the_manual_compares_each_method_with_the_event_loop() {
    let source = include_str!("../../../src/core/foundation/machine.rs");
    let manual = include_str!("../../../docs/check/verification.md");
    let (_, section) = manual.split_once("## Worlds and the event loop").unwrap();
    let (table, _) = section.split_once("\n## ").unwrap();
    for name in ["pub trait Machine", "pub trait Context"] {
        let (_, rest) = source.split_once(name).unwrap();
        let (body, _) = rest.split_once("\n}\n").unwrap();
        let methods: Vec<_> =
            body.lines().filter_map(|line| line.strip_prefix("    fn ")?.split_once('(')).collect();
        assert!(methods.len() > 5, "{name} has only {methods:?}");
        for (method, _) in methods {
            assert!(table.contains(&format!("`{method}`")), "the table lacks `{method}`");
        }
    }
}
