//! Definitions of sagas, and the methods that both benches have alike.

use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::saga::Kind::{self, Compensatable, Pivot, Retriable};
use quorate::saga::SagaId;
use quorate::saga::choreography::GlobalSagaId;
use quorate::saga::{
    Action, Definition, DefinitionId, End, OnUnknownOutcome, Policy, Step, StepGraph, StepId, TaskId, Version,
};

use super::services::Fate;
use crate::bench::{Bench, FIRST_SERVICE, Name, SAGA};
use crate::protocol::Notice;

pub const CLUSTER: ClusterId = ClusterId(7);
/// The node that begins sagas.
pub const ME: NodeId = NodeId(0);
pub const DEFINITION: DefinitionId = DefinitionId(1);
pub const VERSION: Version = Version(1);
pub const INPUT: u32 = 77;
/// A duration that no test reaches.
pub const LONG: Duration = Duration::from_secs(3600);

/// The owner and the id of [`SAGA`].
pub const FIRST: GlobalSagaId = GlobalSagaId { initiator: ME, saga: SagaId(1) };

/// For each step: its service, counted from 0, its kind, and its dependencies.
pub type Steps<'a> = [(u64, Kind, &'a [u8])];

/// The outcomes of attempts that differ from the normal case.
pub type Scenario = &'static [(u8, Action, &'static [Fate])];

pub const SCENARIOS: &[Scenario] = &[
    &[],
    &[(1, Action::Do, &[Fate::Refused])],
    &[(3, Action::Do, &[Fate::Refused])],
    &[(0, Action::Do, &[Fate::Unanswered]), (2, Action::Do, &[Fate::Later])],
    &[(1, Action::Do, &[Fate::Lost]), (3, Action::Do, &[Fate::Unanswered])],
    &[
        (2, Action::Do, &[Fate::Refused]),
        (1, Action::Do, &[Fate::Unanswered]),
        (1, Action::Undo, &[Fate::Later]),
    ],
    &[
        (3, Action::Do, &[Fate::Refused]),
        (0, Action::Undo, &[Fate::Unanswered]),
        (2, Action::Undo, &[Fate::Refused]),
    ],
    &[(3, Action::Do, &[Fate::Refused]), (0, Action::Undo, &[Fate::Unanswered])],
];

pub fn s(step: u8) -> StepId {
    StepId(step)
}

pub fn n(node: u64) -> NodeId {
    NodeId(node)
}

/// A step of `task`. The service has the same number as the task.
pub fn step(task: u64, kind: Kind, after: &[u8], on_unknown_outcome: OnUnknownOutcome) -> Step {
    let policy = Policy { max_attempts: 3, max_undo_attempts: 2, on_unknown_outcome, ..Policy::default() };
    let after = after.iter().map(|step| s(*step)).collect();
    Step { task: TaskId(task), service: NodeId(task), kind, after, policy }
}

pub fn define(steps: &Steps<'_>, doubt: OnUnknownOutcome) -> Definition {
    define_as(VERSION, steps, doubt)
}

pub fn define_as(version: Version, steps: &Steps<'_>, doubt: OnUnknownOutcome) -> Definition {
    let mut outline = StepGraph::new();
    for ((service, kind, after), task) in steps.iter().zip(1..) {
        outline.add_step(Step { service: n(FIRST_SERVICE + service), ..step(task, *kind, after, doubt) });
    }
    Definition::new(DEFINITION, version, outline).expect("the definition is valid")
}

/// Four steps at four nodes: 0 before 1 and 2, and both before 3, which is the pivot.
pub fn diamond(doubt: OnUnknownOutcome) -> Definition {
    define(
        &[(0, Compensatable, &[]), (1, Compensatable, &[0]), (2, Compensatable, &[0]), (3, Pivot, &[1, 2])],
        doubt,
    )
}

/// Four steps at four nodes: 0, which is the pivot, before 1 and 2, and both before 3.
pub fn forward_diamond(doubt: OnUnknownOutcome) -> Definition {
    define(&[(0, Pivot, &[]), (1, Retriable, &[0]), (2, Retriable, &[0]), (3, Retriable, &[1, 2])], doubt)
}

/// Two independent steps, without a pivot.
pub fn two_parallel_steps(doubt: OnUnknownOutcome) -> Definition {
    define(&[(1, Compensatable, &[]), (2, Compensatable, &[])], doubt)
}

impl Bench {
    pub fn new(definition: Definition) -> Self {
        Self::with([definition], |_| {})
    }

    /// Sets what happens to the next calls of a step.
    pub fn set_fates(&mut self, step: u8, action: Action, fates: &[Fate]) {
        self.services.fates.insert((s(step), action), fates.iter().copied().collect());
    }

    pub fn begin(&mut self) -> RequestId {
        self.begin_as(SAGA)
    }

    pub fn accepted(&self, request: RequestId) -> bool {
        self.answers(request) == [Notice::Accepted { id: request }]
    }

    pub fn begin_as(&mut self, name: Name) -> RequestId {
        self.begin_with(name, DEFINITION, VERSION, INPUT)
    }

    pub fn cancel(&mut self) -> RequestId {
        self.cancel_as(SAGA)
    }

    /// Asserts that the effects of [`SAGA`] match its end.
    pub fn assert_guarantees(&self, plan: &Definition, end: End) {
        self.services.assert_guarantees(FIRST, plan, end);
    }

    /// Runs [`SAGA`] to its end. A begin request without an answer is repeated.
    pub fn finish(mut self) -> (Self, End) {
        self.start();
        for _ in 0..4 {
            let begun = self.begin();
            if !self.answers(begun).is_empty() {
                break;
            }
        }
        self.run();
        let end = self.end().unwrap_or_else(|| panic!("the saga must end: {:?}", self.notices));
        assert_eq!(self.stuck(), []);
        (self, end)
    }
}
