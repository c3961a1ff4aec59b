//! Machines that are replicated with Raft: each test is a scenario.
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod damage;
mod failures;
#[cfg(feature = "saga")]
mod gateway;
mod leadership;
#[cfg(feature = "saga")]
mod levels;
mod members;
mod snapshots;
mod stories;
#[path = "../../support/tier.rs"]
mod tier;
