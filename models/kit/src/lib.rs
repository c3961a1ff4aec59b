//! A model checker for distributed protocols that are written as sans-IO state machines
//! ([`quorate::machine::Machine`]): those of quorate and your own.
//!
//! A [`World`](model/world::World) runs the same machines and the same ledger as production, with a simulated
//! network, disks, crashes and operators' mistakes. It can be explored in four ways: exhaustive state-space
//! search, deterministic simulation with fault injection, random walks in property tests, and fuzzing. A
//! failing run is a trace, which can be replayed, minimised, drawn and kept as a regression test.
//!
//! Begin with [`assert_all_hold`] in a small world, and [`assert_walks_hold`] in a large one. A check that passes
//! prints a summary of its scope: the claims that it checked or skipped, and the bounds that withheld actions.
//!
//! | module | content |
//! |---|---|
//! | [`spec`] | the trait to implement for your protocol; [`prelude`] imports it |
//! | [`check`] | checks, their options and their reports |
//! | [`world`], [`node`], [`network`] | the world, its actions, faults and bounds |
//! | [`explore`], [`symmetry`], [`coverage`] | exhaustive search, built in or by [`stateright`]; symmetry reduction, and what the search reached |
//! | [`actor`] | a machine as an actor of stateright, on stateright's networks |
//! | [`liveness`] | what must happen eventually, on every fair run of a small world |
//! | [`simulate`] | deterministic simulation: long runs from a seed, in virtual time |
//! | [`walk`], [`fuzz`] | random walks; machines and decoders under fuzzing |
//! | [`trace`], [`draw`] | traces: replay, minimisation, sequence diagrams |
//! | [`history`] | linearizability and weaker guarantees of recorded histories |
//! | `state_machine` | a replicated state machine with its clients; needs the feature `state-machine` |
//! | [`crdt`] | replicated data types (CRDTs) of any crate: all histories of a few changes |
//! | [`counterexample`] | a check that must violate its property |
//! | [`cli`] | the command line for your protocols; needs the default feature `cli` |
//!
//! A check in a `#[test]` needs no command line, also to print and draw its trace. `default-features = false` halves the
//! dependencies of such a test.
//!
//! The pages [`docs/check/checking.md`] and [`docs/check/fuzzing.md`] of the manual take a machine of your own through each step.
//!
//! [`docs/check/checking.md`]: ../quorate/manual/checking/index.html
//! [`docs/check/fuzzing.md`]: ../quorate/manual/fuzzing/index.html
#![warn(clippy::disallowed_methods, clippy::disallowed_types)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "cli")]
pub mod cli;
/// Without the feature `cli`, this module still exports the types that register protocols.
#[cfg(not(feature = "cli"))]
pub mod cli {
    pub use crate::registry::{MutantConfig, Registry};
}
mod engines;
mod entry;
mod model;
pub mod prelude;
mod running;
mod util;

// The folders only group the source by layer. Users and the other modules name what is in them from the root.
pub use engines::{actor, crdt, explore, fuzz, history, liveness, simulate, walk};
#[cfg(feature = "state-machine")]
pub use entry::state_machine;
pub use entry::{check, trace};
use entry::{registry, whole_spec};
pub use model::{coverage, network, node, spec, symmetry, world};
use model::{fairness, ghost_state};
use running::{assertion, cross_checked, engine, erased, gaps, numbering, replay, report, scope_summary};
pub use running::{counterexample, draw};
#[cfg(feature = "state-machine")]
use util::encoding_properties;
use util::{basics, cache, numbers, panics, per_thread, quiet, usage};
pub use util::{hash, planted};

pub use fuzz::seeded::{WalkSummary, assert_walks_hold};
pub use stateright;
pub use whole_spec::{assert_all_hold, assert_all_hold_with_stateright};
