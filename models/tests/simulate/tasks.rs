//! A model of two nodes that run tasks for each other, with bugs that a simulation must find.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::durable::{Image, RecoverError};
use quorate::id::{NodeId, Permute};
use quorate::ledger::OutputOf;
use quorate::machine::{Context, Input, InputOf, Machine, Never};
use quorate::time::Delay;
use quorate_check::simulate::{FaultModel, Feature, Rng, Simulated, Timeline};
use quorate_check::spec::{Observation, Property, RequestOf, Spec, ensure};
use quorate_check::world::{ActionOf, World};
use serde::{Deserialize, Serialize};

/// Correct: repeats a task until it is answered.
pub(crate) const CORRECT: u8 = 0;
/// Bug: sends each task once, though messages may be lost.
pub(crate) const NEVER_RETRIES: u8 = 1;
/// Bug: notifies its application of every answer, duplicates included.
pub(crate) const NOTIFIES_TWICE: u8 = 2;
/// Correct, and checked against a bound on open tasks.
pub(crate) const BOUNDED: u8 = 3;
/// Correct, and never receives a request.
pub(crate) const IDLE: u8 = 4;
/// Correct, and required to reach one state that is common and one that is impossible.
pub(crate) const AIMS_TOO_HIGH: u8 = 5;
/// Bug: its first start violates [`STARTS_WELL`].
pub(crate) const STARTS_BADLY: u8 = 6;
/// Correct, with the false claim [`IS_SILENT`] of the observer of time.
pub(crate) const CLAIMS_SILENCE: u8 = 7;
/// Correct, with the false claim [`IS_IDLE`] about each state.
pub(crate) const CLAIMS_IDLENESS: u8 = 8;
/// Correct, but it never counts as settled.
pub(crate) const NEVER_SETTLES: u8 = 9;

pub(crate) const IS_SILENT: &str = "no node has an output";
pub(crate) const IS_IDLE: &str = "no task is open";
pub(crate) const STARTS_WELL: &str = "a node starts well";

const RETRY: Delay = Delay::exactly(Duration::from_millis(10));

/// A node with its open tasks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) struct TaskNode {
    me: NodeId,
    bug: u8,
    open: BTreeSet<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub(crate) enum TaskMessage {
    Run(u64),
    Done(u64),
}

impl Machine for TaskNode {
    type Config = ();
    type Message = TaskMessage;
    type Timer = u8;
    type Request = u64;
    type Cell = Never;
    type Entry = Never;
    type Notice = u64;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let other = NodeId(1 - self.me.0);
        match input {
            Input::Start => cx.set_timer(0, RETRY),
            Input::Request(task) => {
                self.open.insert(task);
                cx.send(other, TaskMessage::Run(task));
            }
            Input::Message { from, message: TaskMessage::Run(task) } => {
                cx.send(from, TaskMessage::Done(task));
            }
            Input::Message { message: TaskMessage::Done(task), .. } => {
                if self.open.remove(&task) || self.bug == NOTIFIES_TWICE {
                    cx.notify(task);
                }
            }
            Input::Timer(_) => {
                cx.set_timer(0, RETRY);
                if self.bug != NEVER_RETRIES {
                    self.open.iter().for_each(|task| cx.send(other, TaskMessage::Run(*task)));
                }
            }
            Input::Loaded { .. } => {}
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct TaskSpec {
    /// One of the constants above.
    pub(crate) bug: u8,
}

fn is_idle(world: &World<TaskSpec>) -> bool {
    world.machines().all(|runner| runner.open.is_empty())
}

impl Spec for TaskSpec {
    type Machine = TaskNode;
    type History = ();

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, me: NodeId, _: &Image<Never, Never>, _: u64) -> Result<TaskNode, RecoverError> {
        Ok(TaskNode { me, bug: self.bug, open: BTreeSet::new() })
    }

    fn check_durable_state(&self, _: &TaskNode, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, _: NodeId, _: &mut Vec<RequestOf<Self>>) {}

    fn observe(&self, _: &Observation<'_, Self>, (): &mut ()) -> Result<(), &'static str> {
        ensure(self.bug != STARTS_BADLY, STARTS_WELL)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        if self.bug == CLAIMS_IDLENESS {
            return vec![Property::always(IS_IDLE, is_idle)];
        }
        vec![Property::sometimes("a task is pending", |world| {
            world.machines().any(|runner| !runner.open.is_empty())
        })]
    }

    fn exceeded_bound(&self, machine: &TaskNode) -> Option<&'static str> {
        (self.bug == BOUNDED && machine.open.len() > 2).then_some("tasks")
    }
}

impl Simulated for TaskSpec {
    fn detection_time(&self) -> Duration {
        Duration::from_millis(20)
    }

    fn fault_model(&self) -> FaultModel {
        FaultModel { down_max: 1, paused_max: 1, network: true, clock_back: true, ..FaultModel::default() }
    }

    fn must_reach(&self) -> &[Feature<Self>] {
        if self.bug != AIMS_TOO_HIGH {
            return &[];
        }
        &[
            ("both nodes wait", |world| world.machines().all(|runner| !runner.open.is_empty())),
            ("a task is open twice", |world| world.machines().all(|runner| runner.open.contains(&0))),
        ]
    }

    fn next_request(&self, _: &World<Self>, serial: u64, rng: &mut Rng) -> Option<(NodeId, u64)> {
        (self.bug != IDLE).then(|| (NodeId(rng.below(2)), serial))
    }

    fn request_number(&self, request: &u64) -> Option<u64> {
        Some(*request)
    }

    fn answered_number(&self, notice: &u64) -> Option<u64> {
        Some(*notice)
    }

    fn observe_time(
        &self,
        _: &mut Timeline,
        _: &ActionOf<Self>,
        outputs: &[&OutputOf<TaskNode>],
        _: &World<Self>,
    ) -> Result<(), &'static str> {
        ensure(self.bug != CLAIMS_SILENCE || outputs.is_empty(), IS_SILENT)
    }

    fn timer_delay(&self, _: u8) -> Delay {
        RETRY
    }

    fn probe(&self, _: &World<Self>, _: u64) -> Option<(NodeId, u64)> {
        None
    }

    fn is_settled(&self, world: &World<Self>) -> bool {
        is_idle(world) && self.bug != NEVER_SETTLES
    }

    fn heals_within(&self) -> Duration {
        Duration::from_secs(1)
    }
}
