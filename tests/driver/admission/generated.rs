//! Differential tests of the shared parts: random settings and operations, with each result compared to that of a [reference].
//!
//! `cargo verify simulate resilience-generated` does the same for the pure parts.

mod breaker;
mod calls;
#[path = "../../../models/src/resilience/generated/candidate.rs"]
mod candidate;
#[path = "../../../models/src/resilience/generated/draws.rs"]
mod draws;
mod limits;
mod policy;
pub(crate) mod twins;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::dice::Dice;
use crate::reference;

/// Drops a permit while its thread unwinds.
fn drop_in_panic<T>(permit: T) {
    _ = catch_unwind(AssertUnwindSafe(move || {
        let _permit = permit;
        resume_unwind(Box::new(()));
    }));
}
