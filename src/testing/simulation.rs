//! Deterministic simulation of your application on the shipped driver, with fault injection.
//!
//! [`simulate`] runs a test once for each seed. The event loop, the frames, the log store, the adapters and your own functions are the
//! real code. Time, scheduling, random numbers, sockets and files are simulated, so a seed reproduces its run. [`docs/check/simulation.md`] is the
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
//!
//! # Limits
//! - TLS, stores of format 1 or 2, [`Options::listener`](crate::driver::Options::listener) and tokio's scheduler are not simulated. Your own calls of `std::fs` reach the real disk.
//! - Faults of the network do not reach a [link of your own](crate::driver::link). A run fails if one is aimed at a node that has a link.
//! - A task is never preempted between two waits, so a simulation finds no data race.
//! - A run ends when the test returns, and all else is killed. So await your tasks, and check your mocks in the test, not in their destructors.
//! - All nodes share statics and thread-local values.
//!
//! # Differences from a real system
//! - If the test drops a call, for example by `sim.timeout`, its destructors run at once, also in a paused process.
//! - A kill runs the destructors of its process. They reach neither the disk nor the network, but they can reach a mock. If one of them
//!   blocks, its thread is abandoned, and stays in memory. If one panics, the panic is ignored, since a real kill would not run it.
//! - A kill ends blocking code by unwinding. If a destructor panics during an unwinding, Rust aborts all tests; the seed and the place
//!   are printed first. So a destructor that may panic must check `thread::panicking()`.
//! - The address of a destroyed node refuses connections, as if its machine had restarted. A silent address needs `PowerCut` or
//!   `Isolate`.
//! - A delay that has begun outlasts the healing of its `SlowDisk`, `SlowNetwork` or `Flap`. To hold calls up until a healing, use
//!   `HungDisk` or `Isolate`.
//! - A directory is created with its first file, and is durable at once. So a backup into a missing directory succeeds, and would fail
//!   on a real disk.
//! - A path may lead through a file, as if that were a directory.
//! - A simulation needs `panic = "unwind"`, and adds a panic hook that acts only on its own threads. If other code replaces that hook,
//!   a panic still fails the test, but the report may lack its place. Only a panic that your own code catches can then go unnoticed.
//!
#![cfg_attr(feature = "manual", doc = "[`docs/check/simulation.md`]: crate::manual::simulation")]

#[cfg(feature = "raft")]
#[doc(hidden)]
pub use crate::driver::simulation::DatabaseFiles;
#[cfg(feature = "raft")]
#[doc(inline)]
pub use crate::driver::simulation::ServiceDaemon;
#[doc(inline)]
pub use crate::driver::simulation::{
    Boot, Daemon, Down, Fault, FaultKind, FaultMix, HostId, Sim, SimNode, SimNodes, SimTask, Simulation,
    Summary, simulate,
};
