//! Try-confirm/cancel (TCC): each test is a scenario with a few nodes.
#![cfg(feature = "commit")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

#[path = "../../../../models/src/commit/generated/tcc/application.rs"]
mod application;
mod bench;
mod bounds;
mod deciding;
mod failing;
mod hostile;
mod lapsing;
mod late_confirmation;
mod recovery;
mod reordering;
