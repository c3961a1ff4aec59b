//! Replicated state machines in a cluster in memory: each test is a scenario.
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod budget;
mod levels;
mod quota;
mod responses;
mod sessions;
mod snapshots;
mod values;
mod versions;
mod writes;
