//! The model of Paxos Commit: its properties, and the worlds (small clusters) in which the model checker explores the
//! state space.
//!
//! # Size of the state space
//! The published run of the paper's TLA+ specification (two resource managers, three acceptors, two ballots) has 1.3
//! million states. The world `takeover` at standard bounds has the same bounds and one crash of any node: 890,657
//! states, in 3,720,866 steps and a minute on two threads of a shared machine. Without the crash (`--limit crashes=0`)
//! it has 642,150. The models differ, so the numbers cannot be compared directly:
//!
//! - More states: a leader counts what it has received, where the specification looks at all messages ever sent. Nodes
//!   write to disks, and a crash may lose the last records. Timers expire, resource managers inquire, and decisions are
//!   sent and acknowledged.
//! - Fewer states: states that differ only in the names of acceptors and of resource managers count as one,
//!   which merges up to twelve (symmetry reduction). Messages that can have no effect are removed. A node's
//!   step and its flush to disk are one action
//!   ([`Spec::flushes_atomically`](quorate_check::spec::Spec::flushes_atomically)).
//!
//! The network is modelled as in the specification: a set of messages that only grows, so that any message
//! can be lost, delayed or duplicated.

// | file | concern |
// |---|---|
// | `spec.rs` | the cluster under check: roles, bounds, requests of applications |
// | `history.rs` | what happened so far, for the properties |
// | `properties.rs` | the safety properties |
// | `refinement.rs` | the mapping to Transaction Commit, and the worlds that must refine it |
// | `liveness.rs` | the liveness properties |
// | `worlds.rs` | the list of worlds and their bounds |
// | `fuzz.rs` | a world generated from fuzzer input |

pub mod fuzz;
mod history;
pub mod liveness;
pub mod properties;
mod refinement;
mod spec;
mod worlds;

use quorate::commit::paxos::{Acceptor, Leader, ResourceManager};
use quorate::either::Either;
use quorate::machine::Machine;

pub use history::{History, TransactionHistory};
pub use spec::PaxosCommitSpec;
pub use worlds::protocol;

/// The machine under check, unchanged, in any of the three roles. Work is a byte.
pub type Site = Either<Either<ResourceManager<u8>, Acceptor<u8>>, Leader<u8>>;
/// A notice to the application of any role.
pub type SiteNotice = <Site as Machine>::Notice;
