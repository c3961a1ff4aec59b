//! A sample of the seeds of the generated runs. `cargo verify simulate` runs more of them.

use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_check::simulate::{Campaign, campaign};

use crate::tier;

fn assert_holds(name: &str) {
    let protocol = quorate_models::generated::protocols().into_iter().find(|protocol| protocol.name == name);
    let simulation = protocol.unwrap().simulation.unwrap();
    let seeds = 0..if tier::IS_DEEP { 100 } else { 2 };
    let plan = Campaign { seeds, threads: 1, fail_fast: true, ..Campaign::default() };
    let report = campaign(&*simulation, &plan, &AtomicU64::new(0), &AtomicBool::new(false));
    assert!(report.complete && report.failures.is_empty(), "{:?}", report.explained);
    assert!(report.tally.events > 0, "no generator has drawn anything");
    assert_eq!(report.missed(&*simulation, &plan), [""; 0], "no seed reaches these states");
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
