//! Three-phase commit (3PC), as a counterexample: the reason why the crate does not implement it.
//!
//! After *Nonblocking Commit Protocols* (Skeen 1981) and *Concurrency Control and Recovery in Database Systems*
//! (Bernstein, Hadzilacos and Goodman 1987, 7.5).
//!
//! # What it promises
//! A participant of two-phase commit that has voted yes is in doubt for as long as its coordinator is down.
//! Three-phase commit adds a round: once all sites (nodes) have voted yes, the coordinator tells them so
//! (*pre-commit*) before any site commits. A site that has voted yes is *uncertain* until the pre-commit
//! arrives, and *committable* afterwards. No site commits while a working site is still uncertain, so the
//! surviving sites can decide by themselves. If none of them is committable, nobody has committed, and they
//! abort. If one is, all have voted yes, and they commit.
//!
//! # What it assumes
//! The sites must know which sites remain. The world `synchronous` grants this: timeouts are a perfect failure
//! detector (Chandra and Toueg, *Unreliable Failure Detectors for Reliable Distributed Systems*, 1996), since message
//! delays are bounded and no link breaks. The model checker verifies exhaustively that all sites make the same
//! decision, and that no working site is ever blocked, whichever sites crash, at any time, as long as one remains.
//!
//! # Why it fails in practice
//! In the world `late-messages` no site crashes and no message is lost. One message is late, or delayed by a
//! partition. Two sites are enough:
//!
//! 1. the coordinator asks for a vote, and the participant votes yes;
//! 2. the coordinator sends its pre-commit, which is late;
//! 3. the coordinator receives no answer, suspects the participant, and **commits**: all remaining sites are
//!    committable;
//! 4. the participant receives no message, suspects the coordinator, and **aborts**: no remaining site is
//!    committable.
//!
//! Both followed the protocol. A quorum (Keidar and Dolev, *Increasing the Resilience of Atomic Commit at No
//! Additional Cost*, 1995) restores agreement, but gives up the purpose of three-phase commit: the minority blocks.
//! The check expects a violation of agreement here, and fails without one
//! ([`Counterexample`](quorate_check::counterexample::Counterexample)):
//!
//! ```sh
//! cargo verify check three-phase
//! cargo verify check three-phase --world late-messages --draw three-phase.svg
//! ```
//!
//! # What to use instead
//! - [Two-phase commit](quorate::commit), with cooperative termination, and operators where it blocks.
//! - If a coordinator that is down must not block anyone: a coordinator that survives crashes, because a majority
//!   holds its decisions (its records on [Raft](quorate::raft); Gray and Lamport, *Consensus on Transaction Commit*,
//!   2006).
//! - If locks held in doubt are the problem: [reservations](quorate::commit::tcc) or [sagas](quorate::saga).

// | file | concern |
// |---|---|
// | `message.rs` | messages, requests, notices and durable state of a site |
// | `site.rs` | a site: votes, pre-commits, decisions, recovery |
// | `termination.rs` | the termination protocol: who leads after crashes, and how the leader decides |
// | `spec.rs` | worlds with accurate and with inaccurate timeouts |
// | `worlds.rs` | all worlds, and the bounds of each |

mod message;
mod site;
mod spec;
mod termination;
mod worlds;

pub use message::{DurableState, Message, Notice, Phase, Request};
pub use site::{COORDINATOR, STATE_CELL, Site};
pub use spec::{AGREEMENT, History, NON_BLOCKING, ThreePhaseSpec, Timeouts, VALIDITY};
pub use worlds::protocol;
