//! A cluster in memory, and the conformance suite for event loops. `quorate::testing` exports them, and has the guide.

mod cluster;
pub mod conformance;
mod faults;
mod history;
mod network;
mod node;
#[cfg(feature = "wire")]
mod pinned;
mod random;
mod store;
#[cfg(test)]
mod tests;
#[cfg(feature = "wire")]
mod wire_cluster;

pub use cluster::{Application, Cluster};
pub use network::{Envelope, Network};
pub use node::{CarriedOut, DiskOf, Node, Testable};
#[cfg(feature = "wire")]
pub use pinned::assert_pinned;
pub use random::Random;
pub use store::check_blocking_store;
#[cfg(feature = "wire")]
pub use wire_cluster::WireCluster;
