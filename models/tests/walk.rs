//! Random walks through Raft clusters, far beyond the bounds of the exhaustive checks.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use std::cell::RefCell;

use proptest::collection::vec;
use proptest::prelude::any;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};
use quorate::durable::{Record, RecoverError};
use quorate::id::{NodeId, RequestId};
use quorate::ledger::{Output, OutputOf};
use quorate::raft::{Notice, Request};
use quorate_check::node::{ImageOf, PendingInput};
use quorate_check::spec::{InitialState, Observation, Property, RequestOf, Spec};
use quorate_check::walk::{walk, walk_by};
use quorate_check::world::{Action, ActionOf, Rules, World};
use quorate_models::raft::{RaftSpec, Swarm};

/// The maximum number of actions in a walk.
const LONGEST: usize = 1_500;
const WALKS: u32 = crate::tier::cases(256);

fn runner(cases: u32) -> TestRunner {
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 20_000, ..Config::default() };
    TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
}

#[derive(Debug, Default)]
struct Tally {
    steps: usize,
    withheld: usize,
    elected: usize,
    committed: usize,
    overwritten: usize,
    crashes: u64,
    duplicates: u64,
    read_back: usize,
}

impl Tally {
    fn note(&mut self, before: &World<RaftSpec>, action: &ActionOf<RaftSpec>, after: &World<RaftSpec>) {
        self.steps += 1;
        let truncations = |world: &World<RaftSpec>| {
            let records = world.nodes().iter().flat_map(|node| node.pending_records());
            records.filter(|record| matches!(record, Record::Truncate { .. })).count()
        };
        self.overwritten += usize::from(truncations(after) > truncations(before));
        let loaded = |world: &World<RaftSpec>, id| {
            world.node(id).is_some_and(|node| matches!(node.inbox.front(), Some(PendingInput::Loaded { .. })))
        };
        self.read_back += usize::from(matches!(action, Action::Inbox(id, _) if loaded(before, *id)));
    }
}

/// Random walks, none of which may violate a property. Returns what happened in them.
fn run_walks(nodes: u64, cases: u32) -> Tally {
    let tally = RefCell::new(Tally::default());
    let strategy = (any::<u8>(), vec(any::<u16>(), 0..LONGEST));
    let run = runner(cases).run(&strategy, |(switches, choices)| {
        let rules = Swarm::from_switches(nodes, switches).rules();
        let walk = walk_by(&rules, choices, |before, action, after| {
            tally.borrow_mut().note(before, action, after);
        });
        let mut sum = tally.borrow_mut();
        let history = walk.world.history();
        let commands = history.committed.iter().filter(|chosen| chosen.entry.command().is_some());
        sum.committed += commands.count();
        sum.elected += history.leaders.len();
        sum.withheld += walk.withheld;
        sum.crashes += walk.world.spent().crashes;
        sum.duplicates += walk.world.spent().duplicates;
        match walk.report(&rules) {
            Some(report) => Err(TestCaseError::fail(report)),
            None => Ok(()),
        }
    });
    match run {
        Ok(()) => tally.into_inner(),
        Err(TestError::Fail(report, (switches, _))) => {
            panic!("{:?}: {}", Swarm::from_switches(nodes, switches), report.message())
        }
        Err(TestError::Abort(reason)) => panic!("{reason}"),
    }
}

fn assert_coverage(tally: &Tally, cases: usize) {
    println!("{tally:?}");
    assert!(tally.elected > cases, "{tally:?}");
    assert!(tally.committed > cases, "{tally:?}");
    assert!(tally.overwritten > cases / 10, "{tally:?}");
    assert!(tally.crashes > cases as u64, "{tally:?}");
    assert!(tally.duplicates > cases as u64, "{tally:?}");
    assert!(tally.read_back > cases, "{tally:?}");
}

#[test]
fn five_nodes_keep_every_property_far_past_the_bounds() {
    assert_coverage(&run_walks(5, WALKS), WALKS as usize);
}

#[test]
fn three_nodes_keep_every_property_far_past_the_bounds() {
    assert_coverage(&run_walks(3, WALKS), WALKS as usize);
}

/// Raft with a property that does not hold, to test that walks find violations.
#[derive(Clone)]
struct FalseClaimSpec(RaftSpec);

const NO_COMMITS: &str = "no command ever commits";

impl Spec for FalseClaimSpec {
    type Machine = <RaftSpec as Spec>::Machine;
    type History = <RaftSpec as Spec>::History;

    fn nodes(&self) -> usize {
        self.0.nodes()
    }

    fn recover(
        &self,
        node: NodeId,
        disk: &ImageOf<Self>,
        applied: u64,
    ) -> Result<Self::Machine, RecoverError> {
        self.0.recover(node, disk, applied)
    }

    fn check_durable_state(&self, machine: &Self::Machine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        self.0.check_durable_state(machine, disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<RequestOf<Self>>) {
        if world.node(node).is_some_and(|node| node.machine.is_leader()) {
            let (id, commands) = (RequestId(0), [7].into_iter().collect());
            requests.push(Request::Propose { id, commands });
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, _: &mut Self::History) -> Result<(), &'static str> {
        let commits = |output: &OutputOf<Self::Machine>| match output {
            Output::Notify(Notice::Committed { entries, .. }) => {
                entries.iter().any(|entry| entry.command().is_some())
            }
            _ => false,
        };
        if seen.outputs.iter().any(commits) { Err(NO_COMMITS) } else { Ok(()) }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::observed(NO_COMMITS)]
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let origins = self.0.initial_states().into_iter();
        origins.map(|InitialState { disks, .. }| InitialState { disks, ..InitialState::default() }).collect()
    }

    fn exceeded_bound(&self, machine: &<RaftSpec as Spec>::Machine) -> Option<&'static str> {
        self.0.exceeded_bound(machine)
    }

    fn is_symmetric(&self) -> bool {
        false
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_false_claim_is_violated_with_a_short_trace() {
    let rules = || Rules::new(FalseClaimSpec(Swarm::from_switches(3, 0).spec()), Swarm::limits());
    let run = runner(64).run(&vec(any::<u16>(), 0..LONGEST), |choices| {
        match walk_by(&rules(), choices, |_, _, _| {}).violated {
            Some(property) => Err(TestCaseError::fail(property)),
            None => Ok(()),
        }
    });
    let Err(TestError::Fail(reason, choices)) = run else {
        panic!("the false property must be violated: {run:?}")
    };
    assert_eq!(reason.message(), NO_COMMITS);
    // The trace is shrunk by proptest, then minimised.
    let found = walk_by(&rules(), choices, |_, _, _| {});
    let report = found.report(&rules()).expect("a violation");
    println!("{} choices as shrunk; {report}", found.steps());
    assert!(found.steps() < LONGEST / 2, "{report}");
    // At least a timeout, a vote and an append with their replies, a request, and six flushes.
    let minimised = report.lines().count() - 1;
    assert!((10..=30).contains(&minimised), "{report}");
}

#[test]
fn bytes_and_choices_give_the_same_walk() {
    let rules = Swarm::from_switches(3, 1).rules();
    let choices: Vec<u16> = (0..400_u16).map(|at| at.wrapping_mul(40_503)).collect();
    let bytes: Vec<u8> = choices.iter().flat_map(|choice| choice.to_le_bytes()).collect();
    let (by_bytes, by_choices) = (walk(&rules, &bytes), walk_by(&rules, choices, |_, _, _| {}));
    assert!(by_bytes.steps() > 100);
    assert_eq!(by_bytes.trace, by_choices.trace);
    assert!(by_bytes.world == by_choices.world);
    assert!(rules.replay(&by_bytes.trace, |_, _, _| {}).unwrap() == by_bytes.world);
}
