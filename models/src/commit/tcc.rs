//! The model of TCC (try, confirm, cancel): its properties, and the worlds (small clusters) in which the model checker
//! explores the state space.
//!
//! # The cluster
//! Node 0 is the coordinator, and the others are services. Each service has a model application, whose state
//! is kept in the history (the ghost state) so that its reservations survive any crash. A crash may come
//! after the application has made a reservation and before it has reported it. Applications may send every
//! valid request, in any order. A notice counts as delivered once the node has released it.

// | file | concern |
// |---|---|
// | `spec.rs` | the cluster under check: a coordinator and its services, configuration, requests |
// | `history.rs` | the services' applications, whose reservations survive crashes |
// | `properties.rs` | the safety properties |
// | `coverage.rs` | phases, inputs and transitions that the checks must cover |
// | `fuzz.rs`, `fuzz/` | fuzzing single machines, a whole cluster, and the decoders |
// | `liveness.rs` | the liveness properties |
// | `worlds.rs` | the list of worlds and their bounds |
// | `simulation.rs` | deterministic simulation of long runs by a seed |

mod coverage;
pub mod fuzz;
mod history;
mod liveness;
pub mod properties;
mod simulation;
mod spec;
mod worlds;

pub use history::{Branch, History, Instruction, Reservation, Transaction};
pub use liveness::ENDS_AT_LAST;
pub use spec::{Site, TccSpec};
pub use worlds::protocol;
