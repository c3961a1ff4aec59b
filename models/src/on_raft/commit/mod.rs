//! Model checking of two-phase commit with a coordinator that is replicated with Raft: its properties, worlds and
//! simulation.
//!
//! Raft and two-phase commit are checked alone elsewhere. Here their combination is checked: a deposed leader sends
//! nothing, a successor continues where the committed log ends, no transaction id is assigned twice, and the loss of a
//! minority blocks no transaction.

// | file | concern |
// |---|---|
// | `spec.rs` | replicas and participants in a world |
// | `history.rs` | ghost state: the votes and outcome of each transaction |
// | `properties.rs` | the properties |
// | `refinement.rs` | the mapping to Transaction Commit, and the worlds that must refine it |
// | `levels.rs` | a rolling upgrade of a machine on Raft, with properties of its own |
// | `forwarding.rs`, `retirement.rs` | request forwarding to the leader, and graceful shutdown, each with properties of its own |
// | `shared.rs` | the replica of `driver::transactions` with shared and served resources, with properties of its own |
// | `simulation.rs` | long runs with injected faults, reproducible from a seed |
// | `worlds.rs` | all worlds, and the bounds of each |
// | `fuzz.rs` | fuzz targets |

mod forwarding;
pub mod fuzz;
mod history;
mod levels;
pub mod properties;
mod refinement;
mod retirement;
mod shared;
mod simulation;
mod spec;
mod worlds;

use quorate::commit_on_raft::{CoordinatorOnRaft, MessageOnRaft, ParticipantGroupClient};
use quorate::either::Either;
use quorate::on_raft::Managed;

pub use history::{History, TransactionHistory};
pub use spec::CommitOnRaftSpec;
pub use worlds::protocol;

/// The participants' work. It is empty, because the protocol does not depend on its content.
type Work = ();
/// A node: a replica of the coordinator, or a participant.
pub type Node = Either<Managed<CoordinatorOnRaft<Work>>, ParticipantGroupClient<Work>>;
/// The messages between nodes.
pub type Message = MessageOnRaft<Work>;
