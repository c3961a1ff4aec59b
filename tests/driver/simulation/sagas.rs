//! Sagas, in one directory and on three replicas.

mod archive;
mod backlog;
mod children;
mod cluster;
mod distance;
mod elections;
mod failures;
#[path = "../sagas/fixture.rs"]
mod fixture;
mod handover;
mod holds;
mod isolation;
mod outages;
mod plans;
mod polled_children;
mod polling;
mod replicated;
mod shop;
mod single_calls;
mod stopped;
mod timeouts;
mod versions;
mod waits;
mod warehouse;
mod workload;

use std::time::Duration;

use quorate::driver::sagas::Sagas;
use quorate::testing::simulation::{Sim, Simulation};

const DIRECTORY: &str = "/data";
const SECOND: Duration = Duration::from_secs(1);

/// Runs blocking code with the simulated clock, disk and sockets of the test's own host.
fn scripted(test: fn(Sim)) {
    crate::scenario(0..2).run(async move |sim| test(sim));
}

/// As [`scripted`], for a long scenario: one run.
fn once(test: fn(Sim)) {
    Simulation::new(0..1).default_limits().repeat_first(0).run(async move |sim| test(sim));
}

fn crash(sagas: Sagas) {
    sagas.shutdown_now();
    sagas.join().unwrap();
}
