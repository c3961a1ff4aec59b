//! Tests of the replicated data types and the clocks.
#![cfg(feature = "crdt")]
#![allow(missing_docs, unreachable_pub, reason = "a test")]

mod clocks;
mod convergence;
#[cfg(feature = "serde")]
mod encoding;
mod garbage;
mod history;
mod views;
