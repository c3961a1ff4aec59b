//! Model checking of state machine replication: a counter with sessions, forwarding, reads and snapshots.

// | file | concern |
// |---|---|
// | `counter.rs` | the state machine |
// | `spec.rs` | replicas in a world, and the script of their clients |
// | `caller.rs` | the parts of a client that the keyspace and the event store combine, and their properties |
// | `remote.rs` | the shipped `Caller`, with its connection and its faults |
// | `properties.rs` | ghost state, linearizability and the other properties |
// | `operating.rs` | backups, recoveries and the health of a replica |
// | `disk.rs` | a state on disk, with a model of its database |
// | `worlds.rs` | all worlds, and the bounds of each |
// | `simulation.rs` | long runs with injected faults |
// | `fuzz.rs` | fuzz targets |

mod caller;
mod counter;
mod disk;
pub mod fuzz;
#[cfg(feature = "generated")]
pub(crate) mod generated;
mod operating;
mod properties;
mod remote;
mod simulation;
mod spec;
mod worlds;

use quorate::replicated;

pub use counter::{Counter, Increment};
pub use properties::History;
pub use spec::ReplicatedSpec;
pub use worlds::protocol;

type Node = replicated::Replica<Counter>;
type Request = replicated::Request<Increment, ()>;
type Notice = replicated::Notice<usize, usize>;
