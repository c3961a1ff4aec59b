//! Replicated state machines in a cluster in memory: each test is a scenario.
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod archive;
mod backup;
mod bench;
mod budget;
mod caller;
mod catch_up;
mod client;
mod damage;
mod disk;
mod disputes;
mod distance;
mod divergence;
mod health;
mod ids;
mod leadership;
mod levels;
mod overload;
mod quota;
mod releases;
mod responses;
mod sessions;
mod slow_writes;
mod snapshots;
mod sources;
#[path = "../../support/tier.rs"]
mod tier;
mod time;
mod values;
mod versions;
mod writes;
