//! Try-confirm/cancel (TCC): each test is a scenario with a few nodes.
#![cfg(feature = "commit")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod application;
mod bench;
mod bounds;
mod deciding;
#[path = "../support/dice.rs"]
mod dice;
mod failing;
mod hostile;
mod lapsing;
mod late_confirmation;
mod random;
mod recovery;
mod reordering;
#[path = "../support/tier.rs"]
mod tier;
