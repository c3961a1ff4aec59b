//! Specs that a user checks in a test: an own machine, a configuration of Raft, a plan of a saga.

use quorate::id::{NodeId, RequestId};
use quorate::saga::workflow::{Command, PlanStep, Work};
use quorate::saga::{Kind, Version};
use quorate_check::check::{Progress, Report, RunOptions};
use quorate_check::explore::{self, StaterightModel};
use quorate_check::spec::Spec;
use quorate_check::stateright::{Checker, Model};
use quorate_check::world::{Limits, Rules};
use quorate_check::{assert_all_hold, assert_all_hold_with_stateright};
use quorate_models::raft::RaftSpec;
use quorate_models::saga::workflow::WorkflowSpec;

use super::assert_explained;
use crate::claim::{Bug, Claims, ONE_WINNER};

fn limits() -> Limits {
    Limits { requests: Some(2), ..Limits::faults(3, 1, 0) }
}

const fn claims(bug: Bug) -> Claims {
    Claims { nodes: 3, bug, signed: false }
}

fn searched(spec: impl Spec) -> Report {
    let options = RunOptions { threads: 1, ..RunOptions::default() };
    explore::run(Rules::new(spec, limits()), &options, &Progress::default())
}

#[test]
#[should_panic(expected = "INCOMPLETE: the search stopped after")]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_search_that_stopped_early_does_not_hold() {
    let mut report = searched(claims(Bug::None));
    assert!(report.holds());
    report.complete = false;
    report.assert_holds();
}

#[test]
#[should_panic(expected = "VACUOUS: no step leads out of the initial state")]
fn a_world_in_which_nothing_happens_fails() {
    let nothing = Limits { requests: Some(0), ..Limits::faults(0, 0, 0) };
    let mut report =
        explore::run(Rules::new(workflow(Vec::new()), nothing), &RunOptions::default(), &Progress::default());
    // As in a spec without a `sometimes` property.
    report.properties.retain(|property| property.holds);
    assert!(!report.holds());
    report.assert_holds();
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_failure_has_a_trace_the_machines_and_a_drawing() {
    let engines: [fn(Claims, Limits); 2] = [assert_all_hold, assert_all_hold_with_stateright];
    for engine in engines {
        engine(claims(Bug::None), limits());
        let words = [ONE_WINNER, "   1. n", ": crash, ", "the state at its end:\nn0: "];
        assert_explained(|| engine(claims(Bug::VoteBeforePersist), limits()), &words);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn stateright_keeps_the_shortest_of_its_discoveries() {
    let shortest = searched(claims(Bug::VoteBeforePersist)).violation.unwrap().steps.len();
    let model = StaterightModel::new(Rules::new(claims(Bug::VoteBeforePersist), limits()));
    let checker = model.with_named_properties().checker().spawn_bfs().join();
    let found = checker.assert_any_discovery(ONE_WINNER).into_actions().len();
    assert!(found <= shortest, "{found} actions, where {shortest} suffice");
    // The model of a finished run serves another one, whose first path is longer.
    checker.model().clone().checker().spawn_dfs().join().assert_any_discovery(ONE_WINNER);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_configuration_of_raft_may_number_its_nodes_from_one() {
    let spec = RaftSpec::new(2, 1).configured(|config| config.voters = vec![NodeId(1), NodeId(2)]);
    assert_all_hold(spec, Limits { requests: Some(1), ..Limits::faults(2, 0, 0) });
}

fn workflow(script: Vec<Command>) -> WorkflowSpec {
    let steps = vec![PlanStep::new("reserve", Kind::Compensatable, Work::Call, Vec::new())];
    WorkflowSpec { steps, script, max_restarts: 4, max_calls: 2, ..WorkflowSpec::default() }
}

#[test]
fn a_saga_is_checked_under_its_own_name_and_version() {
    let start = Command::Start {
        id: RequestId(0),
        key: "a".into(),
        name: "order".into(),
        version: Version(3),
        input: [].into(),
    };
    assert_all_hold(WorkflowSpec { expect: [true, false, false], ..workflow(vec![start]) }, limits());
}

#[test]
#[should_panic(expected = "NEVER REACHED: a workflow starts")]
fn a_script_that_starts_no_saga_fails() {
    assert_all_hold(workflow(Vec::new()), limits());
}

#[test]
fn a_machine_without_a_summary_is_shown_by_debug() {
    let rules = Rules::new(workflow(Vec::new()), limits());
    let state = rules.describe_world(&rules.initial_worlds()[0]);
    assert!(state.starts_with("n0: Engine {"), "{state}");
}
