//! Model checking of quorate's protocols: for each protocol a specification with its properties, small worlds,
//! and mutants.
//!
//! `cargo verify` runs the checks. The model checker itself is [`quorate_check`].
//!
//! Three calls check your use of a protocol in a `#[test]`: [`raft::ConfigCheck`], [`saga::PlanCheck`] and [`crdt::CrdtCheck`].
//!
//! | module | protocol |
//! |---|---|
//! | [`raft`] | Raft |
//! | [`replicated`] | state machines on Raft: sessions, forwarding and reads |
//! | [`commit`], [`paxos_commit`], [`tcc`] | two-phase commit, Paxos Commit, try-confirm-cancel |
//! | [`commit_on_raft`] | a coordinator of two-phase commit that Raft replicates |
//! | [`saga`], [`choreography`] | sagas with an orchestrator, and without |
//! | [`breaker`], [`policy`] | the circuit breaker; its composition with bulkhead, rate limit and retries |
//! | [`crdt`] | replicated data types (CRDTs) |
//! | [`routing`] | load balancing, health and failover, cache flights |
//! | [`locks`] | locks, semaphores, elections and the service registry |
//! | [`leaderless`] | quorum replication of registers |
//! | [`rpc`] | request-response |
//! | [`coordination`] | the keyspace; locks and the registry, ids, jobs |
//! | [`events`] | the event store; aggregates, projections, outbox and inbox, queues |
//! | [`sharding`] | shards that move while they are written to |
//! | [`three_phase`] | three-phase commit: a counterexample, which must violate its property |
//! | [`generated`] | generated runs with a reference, for the five headline families |
//! | [`targets`] | the fuzz targets of all of them |
#![warn(clippy::disallowed_methods, clippy::disallowed_types)]
#[cfg(feature = "commit")]
pub mod commit;
#[cfg(feature = "crdt")]
pub mod crdt;
pub mod generated;
#[cfg(all(feature = "commit", feature = "raft"))]
mod on_raft;
#[cfg(feature = "raft")]
pub mod raft;
#[cfg(feature = "replicated")]
pub mod replicated;
#[cfg(feature = "resilience")]
mod resilience;
#[cfg(feature = "saga")]
pub mod saga;
mod support;
mod systems;
pub mod targets;

use quorate_check::cli::Registry;

// Each protocol is at the root, under the name that it has on the command line.
#[cfg(feature = "commit")]
pub use commit::{paxos as paxos_commit, tcc, three_phase};
#[cfg(feature = "coordination")]
pub use coordination::{ids, jobs, keyspace, locks};
#[cfg(feature = "events")]
pub use events::{aggregate, broker, outbox, projection, store as event_store};
#[cfg(all(feature = "commit", feature = "raft"))]
pub use on_raft::commit as commit_on_raft;
#[cfg(feature = "resilience")]
pub use resilience::{breaker, policy};
#[cfg(feature = "routing")]
pub use routing::{balancer, flights, health};
#[cfg(feature = "saga")]
pub use saga::{choreography, plan};
#[cfg(feature = "coordination")]
pub use systems::coordination;
#[cfg(feature = "events")]
pub use systems::events;
#[cfg(feature = "leaderless")]
pub use systems::leaderless;
#[cfg(feature = "routing")]
pub use systems::routing;
#[cfg(feature = "rpc")]
pub use systems::rpc;
#[cfg(feature = "sharding")]
pub use systems::sharding;

/// The protocols that `cargo verify` checks: all whose features are enabled.
///
/// Stateright explores one small world of each too. Its faults are crashes and lost messages, or for admission control,
/// which has neither disk nor network, failed calls and clock steps.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn registry() -> Registry {
    let protocols = Vec::from([
        #[cfg(feature = "raft")]
        raft::protocol().cross_checked("one-term"),
        #[cfg(feature = "replicated")]
        replicated::protocol().cross_checked("forward-restart"),
        #[cfg(feature = "commit")]
        commit::protocol().cross_checked("cancels"),
        #[cfg(all(feature = "commit", feature = "raft"))]
        commit_on_raft::protocol().cross_checked("transaction-ids"),
        #[cfg(feature = "commit")]
        paxos_commit::protocol().cross_checked("votes"),
        #[cfg(feature = "commit")]
        tcc::protocol().cross_checked("failing"),
        #[cfg(feature = "commit")]
        three_phase::protocol().cross_checked("synchronous"),
        #[cfg(feature = "saga")]
        saga::protocol().cross_checked("versions"),
        #[cfg(feature = "saga")]
        choreography::protocol().cross_checked("deadline"),
        #[cfg(feature = "resilience")]
        breaker::protocol().cross_checked("window"),
        #[cfg(feature = "resilience")]
        policy::protocol().cross_checked("hedged"),
        #[cfg(feature = "crdt")]
        crdt::protocol().cross_checked("two-replicas"),
        #[cfg(feature = "rpc")]
        rpc::protocol().cross_checked("restarts"),
        #[cfg(feature = "leaderless")]
        leaderless::protocol().cross_checked("crashes"),
        #[cfg(feature = "routing")]
        balancer::protocol().cross_checked("updates"),
        #[cfg(feature = "routing")]
        health::protocol().cross_checked("ceiling"),
        #[cfg(feature = "routing")]
        flights::protocol().cross_checked("hand-over"),
        #[cfg(feature = "coordination")]
        keyspace::protocol().cross_checked("faults"),
        #[cfg(feature = "coordination")]
        locks::protocol().cross_checked("cancel"),
        #[cfg(feature = "coordination")]
        ids::protocol().cross_checked("clocks"),
        #[cfg(feature = "coordination")]
        jobs::protocol().cross_checked("restarts"),
        #[cfg(feature = "events")]
        event_store::protocol().cross_checked("writers"),
        #[cfg(feature = "events")]
        aggregate::protocol().cross_checked("snapshots"),
        #[cfg(feature = "events")]
        projection::protocol().cross_checked("two-runners"),
        #[cfg(feature = "events")]
        outbox::protocol().cross_checked("two-relays"),
        #[cfg(feature = "events")]
        broker::protocol().cross_checked("expiry"),
        #[cfg(feature = "sharding")]
        sharding::protocol().cross_checked("crash"),
    ]);
    let mut registry = Registry::new("cargo verify", protocols);
    registry.test_path = "quorate_models::{}::protocol()";
    registry.mutants.marker_file = "src/core/lib.rs".into();
    registry.mutants.features_of = features_of;
    registry
}

/// The features of this package that build the checks of `protocol`.
fn features_of(protocol: &str) -> String {
    let features = match protocol {
        "paxos-commit" | "tcc" | "three-phase" => "commit",
        "commit-on-raft" => "commit,raft",
        "choreography" => "saga",
        "breaker" | "policy" => "resilience",
        "balancer" | "flights" | "health" => "routing",
        "ids" | "jobs" | "keyspace" | "locks" => "coordination",
        "aggregate" | "broker" | "event-store" | "outbox" | "projection" => "events",
        other => other,
    };
    features.replace("-generated", ",generated")
}

/// Compiles and runs the code of the guide. `tests/examples.rs` compares what the guide quotes from the
/// examples. The file is a link to `docs/check/checking.md`, so that the package contains it.
#[cfg(doctest)]
#[doc = include_str!("checking.md")]
mod guide {}

/// Compiles and runs the code of `docs/check/fuzzing.md`, to which the file is a link.
#[cfg(doctest)]
#[doc = include_str!("fuzzing.md")]
mod fuzzing_guide {}
