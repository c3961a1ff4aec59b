//! The kit finds the published numbers of states of Lamport's specification `TwoPhase` (Gray and Lamport, *Consensus on Transaction
//! Commit*, 2006, appendix A.2).
//!
//! TLC counts 288 states with three resource managers, and stateright's example `2pc` counts 8,832 with five. A search that loses or
//! splits states would differ.

use std::collections::BTreeSet;

use quorate_check::check::{Check, Level, Progress, Report, RunOptions};
use quorate_check::explore::WorldCheck;
use quorate_check::prelude::*;
use serde::{Deserialize, Serialize};

const CONSISTENT: &str = "no resource manager commits while another one aborts";
const TRANSACTION_MANAGER: NodeId = NodeId(0);

/// The state of a node, and also its request to enter that state, and the message that it has done so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Permute, Serialize, Deserialize)]
enum Phase {
    Working,
    Prepared,
    Committed,
    Aborted,
}

/// The transaction manager or a resource manager.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Manager {
    /// The resource managers, if this is the transaction manager.
    managed: Vec<NodeId>,
    phase: Phase,
    prepared: BTreeSet<NodeId>,
}

/// The published counts are without symmetry reduction.
impl Permute for Manager {
    fn permute(&mut self, _: &Permutation<'_>) {}
}

impl Machine for Manager {
    type Config = ();
    type Message = Phase;
    type Timer = ();
    type Request = Phase;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request(Phase::Prepared) => {
                self.phase = Phase::Prepared;
                cx.send(TRANSACTION_MANAGER, Phase::Prepared);
            }
            Input::Request(outcome) => {
                self.phase = outcome;
                self.managed.iter().for_each(|node| cx.send(*node, outcome));
            }
            Input::Message { from, message: Phase::Prepared } if self.phase == Phase::Working => {
                self.prepared.insert(from);
            }
            Input::Message { from: TRANSACTION_MANAGER, message: outcome } => self.phase = outcome,
            _ => {}
        }
    }
}

#[derive(Clone)]
struct TwoPhase {
    resource_managers: usize,
    /// The number of prepared resource managers at which the transaction manager may commit.
    votes_needed: usize,
}

impl Spec for TwoPhase {
    type Machine = Manager;
    type History = ();

    fn nodes(&self) -> usize {
        self.resource_managers + 1
    }

    fn recover(&self, me: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Manager, RecoverError> {
        let managed = (1..self.nodes() as u64).map(NodeId).filter(|_| me == TRANSACTION_MANAGER).collect();
        Ok(Manager { managed, phase: Phase::Working, prepared: BTreeSet::new() })
    }

    fn check_durable_state(&self, _: &Manager, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, me: NodeId, requests: &mut Vec<Phase>) {
        let Some(node) = world.node(me).filter(|node| node.machine.phase == Phase::Working) else { return };
        requests.push(Phase::Aborted);
        if me != TRANSACTION_MANAGER {
            requests.push(Phase::Prepared);
        } else if node.machine.prepared.len() >= self.votes_needed {
            requests.push(Phase::Committed);
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(CONSISTENT, |world| {
                !has(world, Phase::Committed) || !has(world, Phase::Aborted)
            }),
            Property::sometimes("a resource manager commits", |world| has(world, Phase::Committed)),
        ]
    }

    /// With this claim and without limits, the network is the paper's: a set of messages that only grows.
    fn faults_are_invisible(&self) -> bool {
        true
    }
}

fn has(world: &World<TwoPhase>, phase: Phase) -> bool {
    world.machines().skip(1).any(|manager| manager.phase == phase)
}

/// The reports of the built-in search and of stateright's.
fn reports(spec: TwoPhase) -> [Report; 2] {
    let limits = Limits { crashes: Some(0), ..Limits::default() };
    let builtin = WorldCheck::new("two-phase", "published", "all votes", move |_| (spec.clone(), limits));
    let options = RunOptions { threads: 1, ..RunOptions::default() };
    let run = |check: &dyn Check| check.run(Level::Quick, &options, &Progress::default());
    [run(&builtin), run(&*builtin.on_stateright().unwrap())]
}

fn assert_states(resource_managers: usize, published: u64) {
    for report in reports(TwoPhase { resource_managers, votes_needed: resource_managers }) {
        report.assert_holds();
        assert_eq!(report.unique, published, "{}", report.explorer);
    }
}

#[test]
fn three_resource_managers_have_288_states() {
    assert_states(3, 288);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn five_resource_managers_have_8832_states() {
    assert_states(5, 8_832);
}

#[test]
fn a_commit_with_a_missing_vote_is_inconsistent() {
    for report in reports(TwoPhase { resource_managers: 3, votes_needed: 2 }) {
        assert_eq!(report.violation.map(|violation| violation.property), Some(CONSISTENT));
    }
}
