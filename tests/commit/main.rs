//! Two-phase commit: each test is a scenario with a few nodes.
#![cfg(feature = "commit")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod bounds;
#[path = "../support/branches.rs"]
mod branches;
mod corrupt;
mod deciding;
#[path = "../support/dice.rs"]
mod dice;
mod duplicates;
mod hostile;
mod in_doubt;
mod in_order;
mod operator;
mod presumed_commit;
mod presumed_nothing;
mod random;
mod recovery;
#[path = "../support/resource.rs"]
mod resource;
#[path = "../support/tier.rs"]
mod tier;
mod timeouts;
mod write_off;
