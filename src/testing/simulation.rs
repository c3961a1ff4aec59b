//! Deterministic simulation of your application on the shipped driver, with fault injection.
//!
//! [`simulate`] runs a test once for each seed. The event loop, the frames, the log store, the adapters and your own functions are the
//! real code. Time, scheduling, random numbers, sockets and files are simulated, so a seed reproduces its run. `docs/simulation.md` is the
//! guide, and says what code may not do in a simulation.
//!
#![cfg_attr(feature = "coordination", doc = "```")]
#![cfg_attr(not(feature = "coordination"), doc = "```ignore")]
//! use quorate::testing::simulation::{Fault, simulate};
//!
//! simulate(0..3, async |sim| {
//!     let nodes = sim.keyspace(3);
//!     nodes.retry(async |node| node.put("mode", "on").await).await;
//!     sim.inject(Fault::Blackout);
//!     sim.heal_all();
//!     assert!(nodes.retry(async |node| node.get("mode").await).await.is_some());
//! });
//! ```

#[cfg(feature = "raft")]
#[doc(inline)]
pub use crate::driver::simulation::ServiceDaemon;
#[doc(inline)]
pub use crate::driver::simulation::{
    Boot, Daemon, Down, Fault, FaultKind, FaultMix, HostId, Sim, SimNode, SimNodes, SimTask, Simulation,
    Summary, simulate,
};
