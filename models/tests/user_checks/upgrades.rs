//! A user checks the upgrade from one release of a state machine to the next.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a user's state may have a `HashMap`"
)]

mod bank;
mod layouts;

use std::panic::{AssertUnwindSafe, catch_unwind};

/// The check must fail with each of `words`.
#[track_caller]
fn assert_fails(check: impl FnOnce(), words: &[&str]) {
    let panic = catch_unwind(AssertUnwindSafe(check)).expect_err("the check fails");
    let text: &String = panic.downcast_ref().unwrap();
    for words in words {
        assert!(text.contains(words), "{words:?} is missing in\n{text}");
    }
}
