//! The shipped driver in deterministic simulation. Each adapter has tests named `workload`, which draw random faults and judge what its
//! callers were told, and scenarios with scripted faults. `cargo simulate` runs the workloads alone.
#![allow(unreachable_pub, reason = "a test binary has no public")]

#[cfg(all(feature = "resilience", feature = "tokio"))]
mod admission;
#[cfg(any(feature = "sharding", all(feature = "histories", feature = "raft")))]
mod arrivals;
#[cfg(any(
    feature = "coordination",
    feature = "sharding",
    all(feature = "histories", any(feature = "leaderless", feature = "raft"))
))]
mod bursts;
#[cfg(feature = "rpc")]
mod calls;
#[cfg(feature = "coordination")]
mod coordination;
#[cfg(feature = "derive")]
mod crdt;
#[cfg(feature = "raft")]
mod disk;
#[cfg(feature = "events")]
mod events;
#[cfg(any(feature = "sharding", all(feature = "histories", feature = "raft")))]
mod failing_io;
#[cfg(all(feature = "commit", feature = "coordination", feature = "crdt", feature = "events"))]
#[cfg(all(feature = "leaderless", feature = "rpc", feature = "saga", feature = "sharding"))]
mod families;
mod harness;
#[cfg(all(feature = "histories", any(feature = "leaderless", feature = "raft")))]
mod history;
#[cfg(feature = "derive")]
#[path = "../../../models/src/crdt/indexed.rs"]
mod indexed;
#[cfg(all(feature = "commit", feature = "raft", feature = "saga"))]
mod long_lists;
#[cfg(any(feature = "commit", all(feature = "saga", feature = "tokio")))]
mod queueing;
#[cfg(all(feature = "histories", feature = "leaderless"))]
mod registers;
#[cfg(feature = "derive")]
#[path = "../../../models/src/crdt/removable.rs"]
mod removable;
#[cfg(all(feature = "saga", feature = "tokio"))]
mod sagas;
#[cfg(all(feature = "histories", feature = "raft"))]
mod service;
#[cfg(feature = "sharding")]
mod sharding;
mod sites;
#[path = "../../support/tier.rs"]
mod tier;
#[cfg(feature = "commit")]
mod transactions;
#[cfg(all(feature = "histories", any(feature = "leaderless", feature = "raft")))]
mod twins;

use std::ops::Range;

use quorate::testing::simulation::Simulation;

/// The settings of a scenario with scripted faults. Only `deep` runs all `seeds`, and repeats the first to check determinism.
#[allow(dead_code, reason = "a build may have no family with scenarios")]
fn scenario(seeds: Range<u64>) -> Simulation {
    Simulation::new(tier::seeds(seeds)).default_limits().repeat_first(u64::from(tier::IS_DEEP))
}
