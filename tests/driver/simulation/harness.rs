//! The simulation itself: each fault has its stated effect, a seed reproduces its run, and a failure explains itself.

#[cfg(feature = "raft")]
mod defects;
mod disks;
#[cfg(all(feature = "saga", feature = "tokio"))]
mod hooks;
mod kills;
mod known_bugs;
#[cfg(all(feature = "coordination", feature = "tokio"))]
mod manual;
mod mistakes;
mod mixes;
#[cfg(feature = "rpc")]
mod network;
mod processes;
pub mod reports;
#[cfg(feature = "coordination")]
mod speed;

use std::time::Duration;

use quorate::driver::NodeError;
use quorate::testing::simulation::{Daemon, Fault, Sim, SimNode, Simulation};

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

/// Injects `fault` after half a second, for ten seconds.
fn inject_soon(sim: Sim, fault: Fault) {
    sim.spawn(async move {
        sim.sleep(SECOND / 2).await;
        sim.inject(fault);
        sim.sleep(10 * SECOND).await;
        sim.heal(fault);
    });
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

fn scripted() -> Simulation {
    Simulation::new(0..3).default_limits()
}
