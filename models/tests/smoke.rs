//! Smoke test of all protocols and of the ledger, in seconds: truncated searches, a few simulated seeds, random bytes.
//!
//! The mutants of the core crate are run against it (`.ci/mutants`). So it checks properties only: pinned counts or
//! hashes would detect any change at all.

use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_check::check::{Level, Progress, Protocol, RunOptions};
use quorate_check::fuzz;
use quorate_check::simulate::{Campaign, Options, campaign};

/// The maximum number of distinct states of a world; some worlds are smaller.
const STATES_MAX: u64 = 8_000;
/// Worlds that must be explored completely within twice that, so that their `sometimes` properties are checked as well.
const ENDING: [&str; 2] = ["one-term", "settles"];
const SEEDS: u64 = 40;
/// Simulated events of each seed.
const EVENTS: u64 = 600;
/// The protocols whose simulations do not number their requests. The first settles only if a transaction was decided; the
/// properties of the others check each answer.
const UNNUMBERED: [&str; 4] = ["commit-on-raft", "balancer", "health", "flights"];
/// The protocols whose long runs are those of the generators of their family.
const LEFT_TO_GENERATORS: [&str; 3] = ["choreography", "paxos-commit", "saga"];
/// The state machines, whose clients are simulated on a whole cluster. Their seeds are costly, and their properties
/// check each answer.
const ON_A_CLUSTER: [&str; 10] = [
    "keyspace",
    "locks",
    "ids",
    "jobs",
    "event-store",
    "aggregate",
    "projection",
    "outbox",
    "broker",
    "sharding",
];
const SEEDS_ON_A_CLUSTER: u64 = 2;
/// The number of random inputs to the ledger.
const INPUTS: u64 = 300;
const BYTES: usize = 600;

fn protocols() -> Vec<Protocol> {
    let mut protocols = quorate_models::registry().protocols;
    // Three-phase commit is wrong as it is.
    protocols.retain(|protocol| protocol.name != "three-phase");
    protocols
}

#[test]
#[ignore = "`cargo verify` explores these worlds to the end"]
fn every_quick_world_holds_in_a_short_search() {
    let ended = search_briefly(|level| level == Level::Quick);
    assert!(ENDING.iter().all(|name| ended.contains(name)), "explored completely: only {ended:?}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn every_larger_world_holds_in_a_short_search() {
    search_briefly(|level| level != Level::Quick);
}

/// Searches the worlds that run from these levels on. Returns those that were explored completely.
fn search_briefly(is_selected: fn(Level) -> bool) -> Vec<&'static str> {
    let mut ended = Vec::new();
    let checks = protocols().into_iter().flat_map(|protocol| protocol.checks);
    for check in checks.filter(|check| is_selected(check.min_level())) {
        let max_states = if ENDING.contains(&check.name()) { 2 * STATES_MAX } else { STATES_MAX };
        let options = RunOptions { threads: 1, max_states: Some(max_states), ..RunOptions::default() };
        let report = check.run(Level::Quick, &options, &Progress::default());
        let violated = report.violation.as_ref().map(|violation| violation.property);
        let is_expected = violated.is_none() || violated == report.expected_violation;
        assert!(is_expected, "{}/{}: {:?}", check.protocol(), check.name(), report.violation);
        if report.complete {
            assert!(report.holds_as_far_as_judged(), "{}: {:?}", check.name(), report.properties);
            ended.push(check.name());
        }
    }
    ended
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn some_seeds_hold_heal_and_answer() {
    for protocol in protocols() {
        let Some(simulation) = protocol.simulation.as_deref() else {
            assert!(LEFT_TO_GENERATORS.contains(&protocol.name), "{} has no simulation", protocol.name);
            continue;
        };
        let options = Options { events: EVENTS, ..Options::default() };
        let is_on_a_cluster = ON_A_CLUSTER.contains(&protocol.name);
        let seeds = 0..if is_on_a_cluster { SEEDS_ON_A_CLUSTER } else { SEEDS };
        let plan = Campaign { seeds, options, threads: 1, explained_max: 0, ..Campaign::default() };
        let report = campaign(simulation, &plan, &AtomicU64::new(0), &AtomicBool::new(false));
        assert!(report.complete && report.failures.is_empty(), "{}: {:?}", protocol.name, report.failures);
        let answers = report.tally.answered > 0 || is_on_a_cluster || UNNUMBERED.contains(&protocol.name);
        assert!(answers, "{} answers no request in {SEEDS} seeds", protocol.name);
    }
}

#[test]
fn the_ledger_matches_its_reference_model() {
    let mut released = 0;
    for seed in 0..INPUTS {
        let mut rng = oorandom::Rand32::new(seed);
        let bytes: Vec<u8> = (0..BYTES).map(|_| rng.rand_u32().to_le_bytes()[0]).collect();
        released += fuzz::ledger(&bytes).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        fuzz::ledger_state(&bytes).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    }
    assert!(released > 0, "the ledger never released an effect");
}
