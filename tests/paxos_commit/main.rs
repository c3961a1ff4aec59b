//! Paxos Commit: each test is a scenario with a few nodes.
#![cfg(feature = "commit")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod bounds;
#[path = "../support/branches.rs"]
mod branches;
mod costs;
mod counting;
mod deciding;
#[path = "../support/dice.rs"]
mod dice;
mod forgetting;
mod hostile;
mod random;
mod recovery;
#[path = "../support/resource.rs"]
mod resource;
mod taking_over;
#[path = "../support/tier.rs"]
mod tier;
