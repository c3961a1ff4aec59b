//! A state on disk, in virtual time. Hosts and their reference are those of the worlds.
#![allow(clippy::duplicate_mod, reason = "these runs are built without the worlds too")]

// | file | concern |
// |---|---|
// | `disk/fixture.rs` | hosts in a cluster; `tests/core/replicated/disk.rs` includes it for its scenarios |
// | `disk/simulation.rs` | random faults, replacements, restores and recoveries |
// | `disk/simulation/traffic.rs` | many clients, while one node at a time lags, restarts or is cut off |
// | `disk/jobs.rs` | the times and the sizes of batches, markers and copies |
// | `disk/files.rs` | files that an operator has changed, and rebuilds that fail |

#[allow(dead_code, reason = "the worlds and the tests use other parts")]
#[path = "../../replicated/disk/database.rs"]
mod database;
#[allow(dead_code, reason = "the worlds and the tests use other parts")]
#[path = "../../replicated/disk/host.rs"]
mod host;
#[allow(dead_code, reason = "the worlds and the tests use other parts")]
#[path = "../../replicated/disk/judge.rs"]
mod judge;
#[allow(dead_code, reason = "the worlds and the tests use other parts")]
#[path = "../../replicated/disk/rebuilding.rs"]
mod rebuilding;

mod files;
#[allow(dead_code, reason = "the tests use other parts")]
mod fixture;
mod jobs;
mod simulation;

use quorate::internal;

use crate::generated::generator::{Generator, Run};
pub(super) use host::{corruption, promises};

pub(super) const DATABASE: Generator = Generator {
    claim: "a database equals the log under faults, replacements and restores",
    must_reach: &simulation::STATES,
    run: simulation::run,
};

pub(super) const JOBS: Generator = Generator {
    claim: "the jobs of a database follow their rules, and wrong files never serve",
    must_reach: &[],
    run,
};

fn run(run: &mut Run) {
    let mut dice = run.dice();
    (0..2).for_each(|_| dice.pick(&jobs::SCENARIOS)(&mut dice));
    dice.pick(&files::SCENARIOS)(&mut dice);
    run.count_events(3);
}
