//! The machines of admission control, by example. `models/src/resilience/policy.rs` checks their composition.
#![allow(missing_docs, reason = "a test")]

mod adaptive;
#[cfg(feature = "wire")]
mod files;
mod recovery;
mod steps;
#[path = "../../support/tier.rs"]
mod tier;
mod units;

use units::{ms, quota};
