//! Model checking of quorate's protocols: for each protocol a specification with its properties, small worlds,
//! and mutants.
//!
//! `cargo verify` runs the checks. The model checker itself is [`quorate_check`].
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
//! | [`three_phase`] | three-phase commit: a counterexample, which must violate its property |
//! | [`targets`] | the fuzz targets of all of them |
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
#[cfg(feature = "crdt")]
pub mod crdt;
#[cfg(feature = "paxos-commit")]
pub mod paxos_commit;
#[cfg(any(feature = "choreography", feature = "saga"))]
pub mod plan;
#[cfg(feature = "policy")]
pub mod policy;
#[cfg(feature = "raft")]
pub mod raft;
#[cfg(feature = "replicated")]
pub mod replicated;
#[cfg(any(feature = "choreography", feature = "saga"))]
mod request_id;
#[cfg(feature = "saga")]
pub mod saga;
pub mod targets;
#[cfg(feature = "tcc")]
pub mod tcc;
#[cfg(feature = "three-phase")]
pub mod three_phase;

use quorate_check::cli::Registry;

/// The protocols that `cargo verify` checks: all whose features are enabled.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn registry() -> Registry {
    let protocols = Vec::from([
        #[cfg(feature = "raft")]
        raft::protocol(),
        #[cfg(feature = "replicated")]
        replicated::protocol(),
        #[cfg(feature = "commit")]
        commit::protocol(),
        #[cfg(feature = "commit-on-raft")]
        commit_on_raft::protocol(),
        #[cfg(feature = "paxos-commit")]
        paxos_commit::protocol(),
        #[cfg(feature = "tcc")]
        tcc::protocol(),
        #[cfg(feature = "three-phase")]
        three_phase::protocol(),
        #[cfg(feature = "saga")]
        saga::protocol(),
        #[cfg(feature = "choreography")]
        choreography::protocol(),
        #[cfg(feature = "breaker")]
        breaker::protocol(),
        #[cfg(feature = "policy")]
        policy::protocol(),
        #[cfg(feature = "crdt")]
        crdt::protocol(),
    ]);
    Registry { test_path: "quorate_models::{}::protocol()", ..Registry::new("cargo verify", protocols) }
}

/// Compiles and runs the code of the guide. `tests/examples.rs` compares what the guide quotes from the
/// examples.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guide.md")]
mod guide {}
