//! Choreographed sagas: each test is a scenario with participants and their applications.
#![cfg(feature = "saga")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod bounds;
mod cancellation;
mod crashes;
mod forgetting;
mod hostile;
mod network;
mod random;
mod recovery;
mod stories;
#[path = "../support/tier.rs"]
mod tier;
