//! The public API for simulation tests, exported as `testing::simulation`. It is built on the simulated
//! operating system in `runtime/simulated.rs`.

mod adapters;
mod boot;
mod campaign;
mod database;
mod diagnosis;
mod mix;
mod node;
mod nodes;
mod operator;
mod sim;

pub use self::boot::Boot;
pub use self::campaign::{Simulation, Summary, simulate};
pub use self::database::DatabaseFiles;
pub use self::mix::{FaultKind, FaultMix};
pub use self::node::{Daemon, Down, SimNode};
pub use self::nodes::SimNodes;
pub use self::operator::ServiceDaemon;
pub use self::sim::{Sim, SimTask};
pub use super::runtime::simulated::{Fault, HostId};
