//! Model checking of two-phase commit: its properties, and the worlds (finite models) in which they are checked.

// | file | concern |
// |---|---|
// | `spec.rs` | a world: its nodes, planned transactions, and bounds |
// | `application.rs` | the next requests of applications and operators |
// | `history.rs` | the ghost state: past events that the properties need, and that no node stores |
// | `properties.rs` | the properties of a world, and the situation in which each is put to the test |
// | `observe.rs` | the properties that are checked at each event |
// | `recovery.rs` | the property that a restart loses nothing that a node has promised |
// | `ways_out.rs` | write-offs and recorded prepares: their requests and properties |
// | `refinement.rs` | the mapping to Transaction Commit, and the worlds that must refine it |
// | `turns.rs` | the properties of ordered prepares |
// | `resources.rs` | local resources: their calls, the scan, and the answer to the caller |
// | `coverage.rs` | the phases, inputs and transitions to cover |
// | `fuzz.rs`, `fuzz/` | fuzz targets: single machines, whole worlds, and the decoders |
// | `liveness.rs` | liveness properties, once faults have ended |
// | `render.rs` | short texts of messages and records, for traces |
// | `simulation.rs` | deterministic simulation of long runs with injected faults |
// | `worlds.rs` | all worlds, and the bounds of each |

mod application;
mod coverage;
#[cfg(feature = "commit")]
pub mod fuzz;
#[cfg(feature = "generated")]
pub(crate) mod generated;
mod history;
pub mod liveness;
#[cfg(feature = "commit")]
pub(crate) mod new_disk;
mod observe;
pub mod properties;
mod recovery;
mod refinement;
mod render;
#[cfg(feature = "commit")]
mod resources;
#[cfg(feature = "commit")]
mod simulation;
mod spec;
pub mod turns;
pub mod ways_out;
pub(crate) mod worlds;

// `cargo run` compiles this folder without any feature, and so leaves these out.
#[cfg(feature = "commit")]
pub mod paxos;
#[cfg(feature = "commit")]
pub mod tcc;
#[cfg(feature = "commit")]
pub mod three_phase;
#[cfg(feature = "commit")]
pub(crate) mod votes;

pub use history::{
    ApplicationState, History, Instruction, Leftover, ParticipantHistory, TransactionHistory, WriteOffHistory,
};
pub use spec::{CommitSpec, Expect, PlannedTransaction};
#[cfg(feature = "commit")]
pub use worlds::protocol;

/// The participants' work. It is empty, because the protocol does not depend on its content.
pub type Work = ();
/// The coordinator under check: the shipped code, not a model of it.
pub type Coordinator = quorate::commit::Coordinator<Work>;
/// The participant under check.
pub type Participant = quorate::commit::Participant<Work>;
/// A node: a coordinator or a participant.
pub type Node = quorate::either::Either<Coordinator, Participant>;
/// The messages between nodes.
pub type Message = quorate::commit::Message<Work>;
