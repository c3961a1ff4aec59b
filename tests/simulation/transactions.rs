//! Two-phase commit, with local and remote resources.

#[cfg(feature = "raft")]
mod convoys;
mod databases;
#[path = "../transactions/fixture.rs"]
mod fixture;
mod local;
mod order;
mod places;
mod remote;
#[cfg(feature = "raft")]
mod replicated;
mod workload;

use quorate::testing::simulation::Sim;

const DIRECTORY: &str = "/data";

/// Runs blocking code with the simulated clock, disk and sockets of the test's own host.
fn scripted(test: fn(Sim)) {
    crate::scenario(0..2).run(async move |sim| test(sim));
}

impl fixture::Account {
    /// Waits for at least one whole scan.
    fn await_scan(&self) {
        let before = self.state().scans;
        fixture::wait("a scan", || self.state().scans >= before + 5);
    }
}
