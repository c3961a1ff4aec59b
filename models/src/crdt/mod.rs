//! The model of replicated data types (CRDTs): replicas that exchange their changes, in worlds with message loss, crashes,
//! and disks that are emptied or restored from a backup.
//!
//! There are two kinds of checks. The *worlds* (`worlds.rs`) run the anti-entropy protocol on a type that
//! combines registers, a set with tombstones, and a counter (`store.rs`). The *history checks* (`types.rs`)
//! test each data type without the protocol: they try every way in which a few replicas can make a few
//! changes, and compare what readers see with an oracle.

// | file | concern |
// |---|---|
// | `spec.rs` | the replicas, their changes and their disks |
// | `properties.rs` | the ghost state, and the safety and liveness properties |
// | `types.rs` | the types themselves: all histories of some changes |
// | `lists.rs`, `records.rs` | the same for lists, and for records in two releases |
// | `record_map.rs`, `variants.rs` | the same for a map of whole records, and for an enum in two releases |
// | `compactions.rs` | the same for a list that is compacted while it changes |
// | `check.rs` | the same for a user's type, in a test |
// | `releases.rs` | a group with a member of 0.1.4; decoding a value as another release would |
// | `indexed.rs`, `removable.rs` | a list that is edited by index, and a counter that maps remove, as in 0.1.4 |
// | `worlds.rs` | the list of worlds and their bounds |
// | `fuzz.rs` | fuzzing of histories, of a group of replicas, and of decoders |
// | `simulation.rs` | deterministic simulation of long runs by a seed |

#[cfg(feature = "crdt")]
mod check;
#[cfg(feature = "crdt")]
mod compactions;
#[cfg(feature = "crdt")]
pub mod fuzz;
#[cfg(feature = "generated")]
pub(crate) mod generated;
#[cfg(feature = "crdt")]
pub(crate) mod indexed;
#[cfg(feature = "crdt")]
mod lists;
pub mod properties;
#[cfg(feature = "crdt")]
mod record_map;
#[cfg(feature = "crdt")]
mod records;
mod releases;
#[cfg(feature = "crdt")]
pub(crate) mod removable;
#[cfg(feature = "crdt")]
mod simulation;
mod spec;
mod store;
#[cfg(feature = "crdt")]
pub mod types;
#[cfg(feature = "crdt")]
mod variants;
pub(crate) mod worlds;

#[cfg(feature = "crdt")]
pub use check::CrdtCheck;
pub use properties::History;
pub use spec::CrdtSpec;
pub use store::{Op, Store};
#[cfg(feature = "crdt")]
pub use worlds::protocol;
