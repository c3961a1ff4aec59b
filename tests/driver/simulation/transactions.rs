//! Two-phase commit, with local and remote resources.

mod backlog;
#[cfg(feature = "raft")]
mod convoys;
mod databases;
#[cfg(feature = "raft")]
#[path = "../../support/dice.rs"]
mod dice;
#[path = "../transactions/fixture.rs"]
mod fixture;
mod local;
mod order;
mod overload;
mod places;
#[cfg(feature = "raft")]
mod plans;
mod receipts;
mod remote;
#[cfg(feature = "raft")]
mod replicated;
#[cfg(feature = "raft")]
mod shares;
mod workload;
mod wrong_store;

use quorate::testing::simulation::Sim;

const DIRECTORY: &str = "/data";

/// Runs blocking code with the simulated clock, disk and sockets of the test's own host.
fn scripted(test: fn(Sim)) {
    crate::scenario(0..2).run(async move |sim| test(sim));
}

impl fixture::Account {
    /// Lets prepares add these receipts, and commits fail.
    fn stall_with_receipts(&self, lines: &[&str]) {
        self.state().receipts = lines.iter().map(|line| (*line).to_owned()).collect();
        self.state().failing.insert("commit");
    }

    /// Waits for another commit, and returns its receipts.
    fn next_receipts(&self) -> Vec<String> {
        self.state().calls.clear();
        self.await_call("commit").receipts().map(str::to_owned).collect()
    }

    /// Waits for at least one whole scan.
    fn await_scan(&self) {
        let before = self.state().scans;
        fixture::wait("a scan", || self.state().scans >= before + 5);
    }
}
