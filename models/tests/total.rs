//! Runs every fuzz target on random bytes: no input may violate an invariant or cause a panic.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use std::cell::RefCell;

use proptest::collection::vec;
use proptest::prelude::any;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};
use quorate_check::fuzz::Tally;
use quorate_models::targets::targets;
use quorate_models::{breaker, raft};

use crate::tier;

const CASES: u32 = 2_000;
/// Cases for each fuzz target. Targets that decode a whole machine accept only about 1 in 50.
const CASES_OF_ALL: u32 = 1_000;
/// The cases together must reach each state of interest more often than this.
const OFTEN: u64 = tier::cases(100) as u64;

/// Runs `one` on random bytes, with a fixed seed: the result must not change from run to run.
fn run(cases: u32, bytes_max: usize, one: impl Fn(&[u8]) -> Result<(), String>) {
    let config = Config { cases: tier::cases(cases), failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let run = runner.run(&vec(any::<u8>(), 0..bytes_max), |bytes| one(&bytes).map_err(TestCaseError::fail));
    run.unwrap_or_else(|failure| panic!("{failure}"));
}

/// Runs a `step` target, and asserts that each of these variants of notices occurs [`OFTEN`].
fn tallied(step: impl Fn(&[u8]) -> Result<Tally, String>, notices: &[String]) -> Tally {
    let tally = RefCell::new(Tally::default());
    run(CASES, 4096, |bytes| {
        tally.borrow_mut().add(&step(bytes)?);
        Ok(())
    });
    let tally = tally.into_inner();
    for variant in notices {
        let found = tally.notices.iter().filter(|(label, _)| label.starts_with(variant.as_str()));
        assert!(found.map(|(_, count)| count).sum::<u64>() > OFTEN, "few notices `{variant}`: {tally:?}");
    }
    assert!(tally.steps > 100 * OFTEN, "few steps: {tally:?}");
    tally
}

#[test]
fn no_input_violates_an_invariant_of_a_raft_node() {
    let notices = ["Accepted", "Refused", "Rejected", "Committed", "LeaderChanged"];
    let tally = tallied(raft::fuzz::step, &notices.map(|it| format!("Raft::{it}")));
    let led = tally.roles.get("Raft::leader").is_some_and(|count| *count > OFTEN);
    assert!(tally.loads > OFTEN && led, "too little happened: {tally:?}");
}

#[test]
fn no_input_violates_an_invariant_of_a_breaker() {
    let notices = ["Admitted", "Refused", "Finished", "FinishRefused", "LeaseExpired", "Changed"];
    tallied(breaker::fuzz::step, &notices.map(|it| format!("Breaker::{it}")));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn every_fuzz_target_holds_on_random_bytes() {
    for (name, run_target) in targets() {
        let reached = RefCell::new(0);
        // Only about 1 input in 200 reaches a decoded node of rpc.
        let cases = if name == "rpc_state" { 4 * CASES_OF_ALL } else { CASES_OF_ALL };
        run(cases, 600, |bytes| {
            *reached.borrow_mut() += run_target(bytes).map_err(|what| format!("{name}: {what}"))?;
            Ok(())
        });
        assert!(reached.into_inner() > 0 || !tier::IS_DEEP, "{name} accepts no input");
    }
}
