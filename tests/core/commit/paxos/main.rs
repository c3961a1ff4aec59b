//! Paxos Commit: each test is a scenario with a few nodes.
#![cfg(feature = "commit")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod bounds;
mod costs;
mod deciding;
mod forgetting;
mod hostile;
mod recovery;
#[path = "../../../support/resource.rs"]
mod resource;
mod taking_over;
