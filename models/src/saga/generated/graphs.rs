//! Random definitions for orchestrators and choreographies.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::saga::{
    Action, Definition, DefinitionId, Kind, OnUnknownOutcome, Policy, Step, StepGraph, StepId, TaskId,
    Version,
};
use quorate::time::Delay;

use super::fixture::SECOND;
use crate::generated::dice::Dice;
use crate::generated::inputs::record;

pub(super) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// The arguments of [`Definition::new`]. A reference reads only these.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Graph {
    pub(super) id: DefinitionId,
    pub(super) version: Version,
    pub(super) deadline: Option<Duration>,
    pub(super) steps: Vec<Step>,
}

impl Graph {
    /// Two versions of one definition, and another definition.
    pub(super) fn three(random: &mut Dice) -> [Self; 3] {
        [(1, 1), (1, 2), (2, 1)].map(|(id, version)| Self::random(DefinitionId(id), Version(version), random))
    }

    pub(super) fn random(id: DefinitionId, version: Version, random: &mut Dice) -> Self {
        let count = random.pick(&[1, 2, 3, 4, 5]);
        let pivot = random.index(count + 1);
        let mut steps = Vec::new();
        for at in 0..count {
            let kind = match at.cmp(&pivot) {
                std::cmp::Ordering::Less => Kind::Compensatable,
                std::cmp::Ordering::Equal => Kind::Pivot,
                std::cmp::Ordering::Greater => Kind::Retriable,
            };
            let after = (0..at).filter(|on| at == pivot || *on == pivot || random.one_in(2));
            steps.push(Step {
                after: after.map(step_id).collect(),
                task: TaskId(random.below(1000)),
                service: random.pick(&NODES),
                kind,
                policy: random_policy(random),
            });
        }
        Self { id, version, deadline: random.pick(&[None, Some(77 * SECOND)]), steps }
    }

    pub(super) fn definition(&self) -> Definition {
        let definition = Definition::new(self.id, self.version, graph_of(&self.steps));
        self.deadline.into_iter().fold(definition.expect("the graph is valid"), Definition::with_deadline)
    }

    pub(super) fn pivot(&self) -> Option<usize> {
        self.steps.iter().position(|step| step.kind == Kind::Pivot)
    }

    pub(super) fn dependencies(&self, at: usize) -> impl Iterator<Item = usize> {
        self.steps[at].after.iter().map(|on| usize::from(on.0))
    }

    pub(super) fn dependents(&self, at: usize) -> impl Iterator<Item = usize> {
        (0..self.steps.len()).filter(move |later| self.steps[*later].after.contains(&step_id(at)))
    }
}

pub(super) fn graph_of(steps: &[Step]) -> StepGraph {
    let mut graph = StepGraph::new();
    for step in steps {
        record(&step.policy.on_unknown_outcome);
        graph.add_step(step.clone());
    }
    graph
}

fn random_policy(random: &mut Dice) -> Policy {
    Policy {
        timeout: Delay::exactly(SECOND * random.roll(10..=19)),
        backoff: SECOND * random.roll(1..=2),
        max_backoff: 5 * SECOND,
        max_attempts: random.pick(&[1, 2, 4]),
        max_undo_attempts: random.pick(&[1, 2, 3]),
        on_unknown_outcome: random.pick(&[OnUnknownOutcome::Probe, OnUnknownOutcome::Retry]),
    }
}

pub(super) fn step_id(at: usize) -> StepId {
    StepId(at.try_into().unwrap())
}

/// The wait after `failures` failed attempts. `None` if no attempt is left.
pub(super) fn backoff(policy: &Policy, action: Action, failures: u16) -> Option<Delay> {
    let attempts = if action == Action::Undo { policy.max_undo_attempts } else { policy.max_attempts };
    let longest = policy.max_backoff.min(policy.backoff * (1 << (failures - 1)));
    (failures < attempts).then(|| Delay::between(longest / 2, longest))
}
