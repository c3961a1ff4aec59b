//! The model of request-response: callers and callees, in worlds with lost and duplicated messages, crashes, cancellations and
//! deadlines.
//!
//! A request is the unique number of its call, and a handler answers with that number. So an answer shows which call it belongs to.

// | file | concern |
// |---|---|
// | `spec.rs` | the nodes and their applications |
// | `properties.rs` | the past of each call, and the properties |
// | `worlds.rs` | the list of worlds and their bounds |
// | `simulation.rs` | deterministic simulation of long runs by a seed |
// | `fuzz.rs` | fuzzing of one node, of a world, and of decoders |

pub mod fuzz;
mod properties;
mod simulation;
mod spec;
mod worlds;

pub use properties::History;
pub use spec::RpcSpec;
pub use worlds::protocol;
