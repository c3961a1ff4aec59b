//! Sagas, in one directory and on three replicas.

mod cluster;
#[path = "../sagas/fixture.rs"]
mod fixture;
mod replicated;
mod shop;
mod timeouts;
mod waits;
mod workload;

use quorate::testing::simulation::{Sim, Simulation};

const DIRECTORY: &str = "/data";

/// Runs blocking code with the simulated clock, disk and sockets of the test's own host.
fn scripted(test: fn(Sim)) {
    Simulation::new(0..2).default_limits().run(async move |sim| test(sim));
}
