//! The simulation itself: each fault has its stated effect, a seed reproduces its run, and a failure explains itself.

#[cfg(feature = "rpc")]
mod network;
mod processes;
mod reports;
#[cfg(feature = "coordination")]
mod speed;

use std::time::Duration;

use quorate::driver::NodeError;
use quorate::testing::simulation::{Daemon, Sim, SimNode, Simulation};

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A program that does nothing, and ignores a stop.
struct Idle;

impl Daemon for Idle {
    fn stop(&self) {}

    async fn ended(&self) -> Result<(), NodeError> {
        std::future::pending().await
    }
}

fn idle_node(sim: Sim) -> SimNode<Idle> {
    sim.nodes(1, |_| Ok(Idle)).any()
}

fn scripted() -> Simulation {
    Simulation::new(0..3).default_limits()
}
