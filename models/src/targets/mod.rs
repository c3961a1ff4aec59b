//! The fuzz targets by name. Each has a file in `fuzz/fuzz_targets/` and a corpus in `fuzz/corpus/`.
//!
//! The code that a target runs is generic and large. `#[inline]` compiles it into the fuzz targets and not into
//! `cargo verify`. The other way round, `#[cfg_attr(fuzzing, inline)]` keeps the searches and simulations of all protocols out
//! of a build for fuzzing.

#[cfg(any(
    feature = "crdt",
    feature = "replicated",
    all(feature = "commit", feature = "raft", feature = "saga")
))]
pub(crate) mod cluster;
mod errors;
#[cfg(all(feature = "coordination", feature = "resilience", feature = "sharding"))]
mod helpers;
#[cfg(all(feature = "commit", feature = "raft"))]
mod symmetry;
#[cfg(all(
    feature = "commit",
    feature = "coordination",
    feature = "events",
    feature = "resilience",
    feature = "saga",
    feature = "sharding"
))]
mod texts;
#[cfg(feature = "commit")]
mod upgrades;
#[cfg(feature = "events")]
mod values;
#[cfg(feature = "crdt")]
mod views;

use quorate_check::fuzz::{Target, frames, image, ledger, ledger_state};

pub use errors::errors;
#[cfg(all(feature = "coordination", feature = "resilience", feature = "sharding"))]
pub use helpers::driver_parts;
#[cfg(all(feature = "commit", feature = "raft"))]
pub use symmetry::symmetry;
#[cfg(all(
    feature = "commit",
    feature = "coordination",
    feature = "events",
    feature = "resilience",
    feature = "saga",
    feature = "sharding"
))]
pub use texts::texts;
#[cfg(feature = "commit")]
pub use upgrades::commit_upgrades;
#[cfg(feature = "events")]
pub use values::values;
#[cfg(feature = "crdt")]
pub use views::crdt_views;

/// All fuzz targets of this crate. (The decoders of the example are fuzzed under `examples/kv/tests`.)
#[must_use]
#[inline]
pub fn targets() -> Vec<Target> {
    [shared_targets(), protocol_targets()].concat()
}

/// The targets of the kit and of this folder.
#[inline]
fn shared_targets() -> Vec<Target> {
    let groups: [&[Target]; _] = [
        &[("frames", frames), ("image", image), ("ledger", ledger), ("ledger_state", ledger_state)],
        &[("errors", errors)],
        #[cfg(all(feature = "coordination", feature = "resilience", feature = "sharding"))]
        &[("driver_parts", driver_parts)],
        #[cfg(all(
            feature = "commit",
            feature = "coordination",
            feature = "events",
            feature = "resilience",
            feature = "saga",
            feature = "sharding"
        ))]
        &[("texts", texts)],
        #[cfg(feature = "commit")]
        &[("commit_upgrades", commit_upgrades)],
        #[cfg(feature = "crdt")]
        &[("crdt_views", crdt_views)],
        #[cfg(all(feature = "commit", feature = "raft"))]
        &[("symmetry", symmetry)],
        #[cfg(feature = "events")]
        &[("values", values)],
    ];
    groups.concat()
}

/// The targets that stand beside the model of their protocol.
#[inline]
fn protocol_targets() -> Vec<Target> {
    let groups: [&[Target]; _] = [
        #[cfg(feature = "resilience")]
        crate::resilience::breaker::fuzz::targets(),
        #[cfg(feature = "saga")]
        &[("choreography_world", crate::saga::choreography::fuzz::world)],
        #[cfg(feature = "commit")]
        crate::commit::fuzz::targets(),
        #[cfg(feature = "commit")]
        crate::commit::fuzz::paxos::targets(),
        #[cfg(all(feature = "commit", feature = "raft"))]
        crate::on_raft::commit::fuzz::targets(),
        #[cfg(feature = "coordination")]
        crate::coordination::keyspace::fuzz::targets(),
        #[cfg(feature = "crdt")]
        crate::crdt::fuzz::targets(),
        #[cfg(feature = "coordination")]
        crate::ids::targets(),
        #[cfg(feature = "coordination")]
        crate::jobs::targets(),
        #[cfg(feature = "events")]
        crate::events::broker::fuzz::targets(),
        #[cfg(feature = "events")]
        crate::events::store::fuzz::targets(),
        #[cfg(feature = "coordination")]
        crate::locks::fuzz::targets(),
        #[cfg(feature = "events")]
        crate::events::cqrs_fuzz::targets(),
        #[cfg(feature = "commit")]
        &[("paxos_world", crate::commit::paxos::fuzz::world)],
        #[cfg(feature = "resilience")]
        crate::resilience::policy::fuzz::targets(),
        #[cfg(feature = "raft")]
        crate::raft::fuzz::targets(),
        #[cfg(feature = "raft")]
        &[
            ("raft_cluster", |bytes| crate::raft::cluster(bytes).map(|walk| walk.steps() as u64)),
            ("raft_members", |bytes| crate::raft::changing_cluster(bytes).map(|walk| walk.steps() as u64)),
        ],
        #[cfg(feature = "saga")]
        crate::saga::fuzz::targets(),
        #[cfg(feature = "saga")]
        crate::saga::fuzz::choreography::targets(),
        #[cfg(feature = "saga")]
        crate::saga::workflow::fuzz::targets(),
        #[cfg(feature = "replicated")]
        crate::replicated::fuzz::targets(),
        #[cfg(feature = "leaderless")]
        crate::leaderless::fuzz::targets(),
        #[cfg(feature = "routing")]
        crate::routing::fuzz::targets(),
        #[cfg(feature = "rpc")]
        crate::rpc::fuzz::targets(),
        #[cfg(feature = "sharding")]
        crate::sharding::fuzz::targets(),
        #[cfg(feature = "commit")]
        crate::commit::tcc::fuzz::targets(),
    ];
    groups.concat()
}
