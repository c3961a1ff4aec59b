//! A sample of the seeds of the generated runs. `cargo verify simulate` runs more of them.

use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_check::simulate::{CANARY, Campaign, Options, Simulation, campaign};

use crate::tier;

fn simulation(name: &str) -> Box<dyn Simulation> {
    let protocol = quorate_models::generated::protocols().into_iter().find(|protocol| protocol.name == name);
    protocol.unwrap().simulation.unwrap()
}

fn assert_holds(name: &str) {
    let simulation = simulation(name);
    let seeds = 0..if tier::IS_DEEP { 100 } else { 2 };
    let plan = Campaign { seeds, threads: 1, fail_fast: true, ..Campaign::default() };
    let report = campaign(&*simulation, &plan, &AtomicU64::new(0), &AtomicBool::new(false));
    assert!(report.complete && report.failures.is_empty(), "{:?}", report.explained);
    assert!(report.tally.events > 0, "no generator has drawn anything");
    assert_eq!(report.missed(&*simulation, &plan), [""; 0], "no seed reaches these states");
}

#[test]
fn a_failure_names_its_seed_assertion_and_location() {
    const FAILING_SEED: u64 = 228;
    let simulation = simulation("resilience-generated");
    let options = Options { canary: true, ..Options::default() };
    let plan = Campaign { seeds: FAILING_SEED..FAILING_SEED + 2, options, threads: 1, ..Campaign::default() };
    let report = campaign(&*simulation, &plan, &AtomicU64::new(0), &AtomicBool::new(false));

    // The next seed passes, so the dice follow from the seed.
    let failures: Vec<_> = report.failures.iter().map(|failure| (failure.seed, failure.property)).collect();
    assert_eq!(failures, [(FAILING_SEED, CANARY)]);
    let text = &report.explained[0].state;
    assert!(text.starts_with("the canary fails on purpose\nat "), "{text}");
    assert!(text.contains("generator.rs:"), "{text}");
}

#[test]
fn replicated_holds() {
    assert_holds("replicated-generated");
}

#[test]
fn commit_holds() {
    assert_holds("commit-generated");
}

#[test]
fn saga_holds() {
    assert_holds("saga-generated");
}

#[test]
fn crdt_holds() {
    assert_holds("crdt-generated");
}

#[test]
fn resilience_holds() {
    assert_holds("resilience-generated");
}
