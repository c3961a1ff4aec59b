//! The model of leaderless quorum replication: members that read, write and delete, in worlds with lost and duplicated messages,
//! crashes, emptied disks and rebuilds.
//!
//! A put writes the unique number of its request. So a value shows which write it comes from.

// | file | concern |
// |---|---|
// | `spec.rs` | the members, their applications and their operator |
// | `properties.rs` | the history of calls, and the properties |
// | `worlds.rs` | the list of worlds and their bounds |
// | `render.rs` | short forms for traces |
// | `simulation.rs` | deterministic simulation of long runs by a seed |
// | `fuzz.rs` | fuzzing of one node, of a world, and of decoders |

pub mod fuzz;
mod properties;
mod render;
mod simulation;
mod spec;
mod worlds;

pub use properties::History;
pub use spec::{Access, LeaderlessSpec};
pub use worlds::protocol;
