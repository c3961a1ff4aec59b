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
#[cfg(feature = "breaker")]
pub mod breaker;
#[cfg(any(feature = "choreography", feature = "saga"))]
mod canonical_log;
#[cfg(feature = "choreography")]
pub mod choreography;
#[cfg(feature = "commit")]
pub mod commit;
#[cfg(feature = "commit-on-raft")]
pub mod commit_on_raft;
#[cfg(feature = "coordination")]
pub mod coordination;
#[cfg(feature = "crdt")]
pub mod crdt;
#[cfg(any(feature = "commit-generated", feature = "commit-on-raft"))]
mod encoded;
#[cfg(feature = "events")]
pub mod events;
pub mod generated;
#[cfg(feature = "leaderless")]
pub mod leaderless;
#[cfg(any(feature = "commit", feature = "paxos-commit", feature = "tcc"))]
mod new_disk;
#[cfg(feature = "paxos-commit")]
pub mod paxos_commit;
#[cfg(any(feature = "commit-on-raft", feature = "events", feature = "saga"))]
mod plain;
#[cfg(any(feature = "choreography", feature = "saga"))]
pub mod plan;
#[cfg(feature = "policy")]
pub mod policy;
#[cfg(feature = "raft")]
pub mod raft;
#[cfg(any(feature = "commit", feature = "commit-on-raft", feature = "paxos-commit"))]
mod refinement;
#[cfg(feature = "replicated")]
pub mod replicated;
#[cfg(any(feature = "choreography", feature = "saga"))]
mod request_id;
#[cfg(feature = "routing")]
pub mod routing;
#[cfg(feature = "rpc")]
pub mod rpc;
#[cfg(feature = "saga")]
pub mod saga;
#[cfg(feature = "sharding")]
pub mod sharding;
#[cfg(any(feature = "commit", feature = "saga"))]
mod staged;
pub mod targets;
#[cfg(feature = "tcc")]
pub mod tcc;
#[cfg(feature = "three-phase")]
pub mod three_phase;
#[cfg(any(feature = "raft", feature = "saga"))]
mod user_search;
#[cfg(any(feature = "commit-on-raft", feature = "paxos-commit", feature = "tcc"))]
mod votes;
mod waivers;

use quorate_check::cli::Registry;

#[cfg(feature = "coordination")]
pub use coordination::{ids, jobs, keyspace, locks};
#[cfg(feature = "events")]
pub use events::{aggregate, broker, outbox, projection, store as event_store};
#[cfg(feature = "routing")]
pub use routing::{balancer, flights, health};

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
        #[cfg(feature = "commit-on-raft")]
        commit_on_raft::protocol().cross_checked("transaction-ids"),
        #[cfg(feature = "paxos-commit")]
        paxos_commit::protocol().cross_checked("votes"),
        #[cfg(feature = "tcc")]
        tcc::protocol().cross_checked("failing"),
        #[cfg(feature = "three-phase")]
        three_phase::protocol().cross_checked("synchronous"),
        #[cfg(feature = "saga")]
        saga::protocol().cross_checked("versions"),
        #[cfg(feature = "choreography")]
        choreography::protocol().cross_checked("deadline"),
        #[cfg(feature = "breaker")]
        breaker::protocol().cross_checked("window"),
        #[cfg(feature = "policy")]
        policy::protocol().cross_checked("hedged"),
        #[cfg(feature = "crdt")]
        crdt::protocol().cross_checked("two-replicas"),
        #[cfg(feature = "rpc")]
        rpc::protocol().cross_checked("restarts"),
        #[cfg(feature = "leaderless")]
        leaderless::protocol().cross_checked("crashes"),
        #[cfg(feature = "balancer")]
        balancer::protocol().cross_checked("updates"),
        #[cfg(feature = "health")]
        health::protocol().cross_checked("ceiling"),
        #[cfg(feature = "flights")]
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
    registry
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
