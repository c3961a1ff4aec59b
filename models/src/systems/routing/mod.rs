//! The models of routing: the balancer, health with the failure detector, and cache flights.

// | file | concern |
// |---|---|
// | `spec.rs` | one spec for all machines, so that the checker is compiled once; simulation |
// | `balancer.rs`, `health.rs`, `detector.rs`, `flights.rs`, `tried.rs` | the requests, the history and the properties of each |
// | `worlds.rs` | the list of worlds and their bounds |
// | `fuzz.rs` | fuzzing of a world, of the machines with any input, and of hashing |

pub mod balancer;
mod detector;
pub mod flights;
pub mod fuzz;
pub mod health;
mod spec;
mod tried;
mod worlds;

pub use spec::RoutingSpec;
