//! Raft: each test is a scenario with a small cluster.
#![cfg(feature = "raft")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod availability;
mod changes;
mod cluster;
mod diverged;
mod election;
mod equality;
mod fates;
mod heartbeats;
mod hostile;
mod identity;
mod lagging;
mod large_log;
mod losses;
mod members;
mod messages;
mod node;
mod outages;
mod peers;
mod proposals;
mod reads;
mod recovery;
mod replication;
#[cfg(all(feature = "serde", feature = "arbitrary"))]
mod serial;
mod slow_disks;
mod snapshots;
mod stores;
#[path = "../../support/tier.rs"]
mod tier;
mod transfers;
mod virtual_time;
