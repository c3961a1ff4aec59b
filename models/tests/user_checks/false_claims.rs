//! Each predicate that a check offers can fail: a false claim is reported under its name.
//!
//! | predicates | tests |
//! |---|---|
//! | of a `Spec`, a `Model`, a `Replicated` type and a fuzzed `Subject` | below this module |
//! | premises; `CrdtCheck`; `ConfigCheck` | `gaps.rs`; `records.rs`; `configurations.rs` |
//! | of lists of commands and queries | `replicas.rs`, `expiries.rs`, `queries.rs` |
//! | `LeadsTo`; `Simulated`; histories | `../liveness.rs`; `../simulate.rs`; `../history/by_hand.rs` |
//! | `PlanCheck` | `examples/order_saga/tests/plans.rs` |

mod models;
mod specs;
mod subjects;
mod types;

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::assert_explained;
use super::counter::{self, CLAIM};

#[track_caller]
fn assert_violates(property: &str, check: impl FnOnce()) {
    assert_explained(check, &[&format!("VIOLATED: {property}")]);
}

#[track_caller]
fn assert_unreached(check: impl FnOnce()) {
    let panic = catch_unwind(AssertUnwindSafe(check)).expect_err("the check fails");
    let text: &String = panic.downcast_ref().unwrap();
    assert!(text.contains(&format!("NEVER REACHED: {CLAIM}")), "{text}");
}
