//! Records which variants of the public requests, commands, answers and operations the generators produce.
//!
//! A reference cannot find a bug in a feature that no generator uses, and nothing else would tell us about such
//! a feature. So a generator calls [`record`] wherever it passes an input to the code under test, and
//! `tests/generated_inputs.rs` compares the records with the enums in the source of the core.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Debug;

thread_local! {
    /// `None` outside of [`recorded_inputs`], so that a campaign does not pay for the formatting.
    static RECORDED: RefCell<Option<BTreeSet<String>>> = const { RefCell::new(None) };
}

/// Records the variant of `input`, which must be a public enum of the core with a derived `Debug`. Once one
/// variant of an enum is recorded, the test demands all of them.
pub(crate) fn record<T: Debug>(input: &T) {
    RECORDED.with_borrow_mut(|recorded| {
        let Some(recorded) = recorded else { return };
        let path = type_name::<T>().trim_start_matches('&').split('<').next().unwrap_or_default();
        let text = format!("{input:?}");
        let variant = text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
        recorded.insert(format!("{path}::{variant}"));
    });
}

/// The paths of the variants that generators produce on this thread during `run`, such as
/// `quorate_core::raft::api::Request::Propose`. This exists only for the tests of this package.
#[doc(hidden)]
pub fn recorded_inputs(run: impl FnOnce()) -> BTreeSet<String> {
    RECORDED.set(Some(BTreeSet::new()));
    run();
    RECORDED.take().unwrap_or_default()
}
