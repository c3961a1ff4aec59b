//! The public API for simulation tests, exported as `testing::simulation`. It is built on the simulated
//! operating system in `runtime/simulated.rs`.

mod adapters;
mod boot;
mod campaign;
#[cfg(feature = "raft")]
mod database;
mod diagnosis;
mod mix;
mod node;
mod nodes;
#[cfg(feature = "raft")]
mod operator;
mod sim;

pub use self::boot::Boot;
pub use self::campaign::{Simulation, Summary, simulate};
#[cfg(feature = "raft")]
pub use self::database::DatabaseFiles;
pub use self::mix::{FaultKind, FaultMix};
pub use self::node::{Daemon, Down, SimNode};
pub use self::nodes::SimNodes;
#[cfg(feature = "raft")]
pub use self::operator::ServiceDaemon;
pub use self::sim::{Sim, SimTask};
pub use super::runtime::simulated::{Fault, HostId};
