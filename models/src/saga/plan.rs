//! Saga definitions as plain data, which a spec can contain. The same plans serve orchestrated and
//! choreographed sagas.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::saga::{
    Definition, DefinitionError, DefinitionId, Kind, OnUnknownOutcome, Policy, Step, StepGraph, StepId,
    StepSet, TaskId, Version,
};
use quorate::time::Delay;
use serde::{Deserialize, Serialize};

/// The timeout of an attempt.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1);
/// The longest backoff before the next attempt.
const BACKOFF: Duration = Duration::from_millis(200);
/// The deadline for the pivot to begin, if the plan has one.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);

/// A step of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanStep {
    /// Whether it is compensatable, the pivot or retriable.
    pub kind: Kind,
    /// The steps that must be done before it.
    pub dependencies: Vec<u8>,
    /// The node that carries it out.
    pub service: u64,
    /// Whether an unknown outcome is probed, rather than the call repeated.
    pub probed: bool,
    /// The most attempts to do and to undo it.
    pub attempts: (u16, u16),
}

/// A saga definition as data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Its steps.
    pub steps: Vec<PlanStep>,
    /// Whether it has a deadline.
    pub has_deadline: bool,
}

impl Plan {
    /// A plan from the kind and the dependencies of each step. All steps run at the first node, with two attempts to do
    /// and to undo each.
    #[must_use]
    pub fn of(steps: &[(Kind, &[u8])]) -> Self {
        let placed: Vec<_> = steps.iter().map(|(kind, after)| (0, *kind, *after)).collect();
        Self::on_nodes(&placed).with_attempts(2, 2)
    }

    /// A plan from the node, the kind and the dependencies of each step, with one attempt to do and to undo each.
    #[must_use]
    pub fn on_nodes(steps: &[(u64, Kind, &[u8])]) -> Self {
        let step = |(service, kind, after): &(u64, Kind, &[u8])| PlanStep {
            kind: *kind,
            dependencies: after.to_vec(),
            service: *service,
            probed: false,
            attempts: (1, 1),
        };
        Self { steps: steps.iter().map(step).collect(), has_deadline: false }
    }

    /// A diamond: one step, two parallel steps that depend on it, then a pivot that depends on both.
    #[must_use]
    pub fn diamond() -> Self {
        use Kind::{Compensatable, Pivot};
        Self::of(&[(Compensatable, &[]), (Compensatable, &[0]), (Compensatable, &[0]), (Pivot, &[1, 2])])
    }

    /// A chain: each step depends on the previous one.
    #[must_use]
    pub fn chain(kinds: &[Kind]) -> Self {
        let before: Vec<[u8; 1]> = (0..).zip(kinds).map(|(at, _): (u8, _)| [at.saturating_sub(1)]).collect();
        let steps: Vec<(Kind, &[u8])> = kinds
            .iter()
            .zip(&before)
            .enumerate()
            .map(|(at, (kind, before))| (*kind, if at == 0 { &[][..] } else { &before[..] }))
            .collect();
        Self::of(&steps)
    }

    /// The same plan, with each step changed by a function.
    #[must_use]
    pub fn map_steps(mut self, change: impl FnMut((usize, &mut PlanStep))) -> Self {
        self.steps.iter_mut().enumerate().for_each(change);
        self
    }

    /// The same plan, with unknown outcomes probed.
    #[must_use]
    pub fn with_probes(self) -> Self {
        self.map_steps(|(_, step)| step.probed = true)
    }

    /// The same plan with its steps spread over services: step `n` at node `n % services + 1`.
    #[must_use]
    pub fn at_services(self, services: u64) -> Self {
        self.map_steps(|(at, step)| step.service = (at as u64).checked_rem(services).unwrap_or(0) + 1)
    }

    /// The same plan, with a deadline.
    #[must_use]
    pub fn with_deadline(self) -> Self {
        Self { has_deadline: true, ..self }
    }

    /// The same plan, with these limits on the attempts to do and to undo each step.
    #[must_use]
    pub fn with_attempts(self, forward: u16, back: u16) -> Self {
        self.map_steps(|(_, step)| step.attempts = (forward, back))
    }

    /// Builds the definition. Its id follows from the position of the plan.
    ///
    /// # Errors
    /// The plan is not a valid definition.
    pub fn define(&self, place: usize, version: u32) -> Result<Definition, DefinitionError> {
        let mut outline = StepGraph::new();
        for (at, step) in self.steps.iter().enumerate() {
            outline.add_step(step.to_step(at));
        }
        self.build_definition(outline, place, version)
    }

    /// Builds a definition from this plan twice, as subsagas in sequence; the second has the kinds of `second`.
    ///
    /// # Errors
    /// The result is not a valid definition.
    pub fn join_subsagas(&self, second: &Self) -> Result<(Self, Definition), DefinitionError> {
        let outline = |plan: &Self, offset: usize| {
            let mut outline = StepGraph::new();
            for (at, step) in plan.steps.iter().enumerate() {
                outline.add_step(step.to_step(at + offset));
            }
            outline
        };
        let mut whole = StepGraph::new();
        let last = whole.add_subsaga(&outline(self, 0), &[]);
        whole.add_subsaga(&outline(second, self.steps.len()), &last);
        let definition = self.build_definition(whole, 0, 1)?;
        let after = |step: &Step| step.after.iter().map(|id| id.0).collect();
        let steps = definition.steps().iter().zip(self.steps.iter().chain(&second.steps));
        let steps =
            steps.map(|(made, step)| PlanStep { dependencies: after(made), ..step.clone() }).collect();
        Ok((Self { steps, has_deadline: self.has_deadline }, definition))
    }

    fn build_definition(
        &self,
        outline: StepGraph,
        place: usize,
        version: u32,
    ) -> Result<Definition, DefinitionError> {
        let definition = Definition::new(DefinitionId(place as u64 + 1), Version(version), outline)?;
        Ok(if self.has_deadline { definition.with_deadline(DEADLINE) } else { definition })
    }
}

impl PlanStep {
    fn to_step(&self, at: usize) -> Step {
        let policy = Policy {
            timeout: Delay::exactly(TIMEOUT),
            backoff: BACKOFF,
            max_backoff: BACKOFF,
            max_attempts: self.attempts.0,
            max_undo_attempts: self.attempts.1,
            on_unknown_outcome: if self.probed { OnUnknownOutcome::Probe } else { OnUnknownOutcome::Retry },
        };
        let after = self.dependencies.iter().map(|step| StepId(*step)).collect();
        let (task, service) = (TaskId(at as u64), NodeId(self.service));
        Step { task, service, kind: self.kind, after, policy }
    }
}

/// All steps that depend on `step`, directly or through others.
pub(crate) fn transitive_dependents(definition: &Definition, step: StepId) -> StepSet {
    let mut all = definition.dependents(step);
    loop {
        let more = all.iter().fold(all, |set, step| set.union(definition.dependents(step)));
        if more == all {
            return all;
        }
        all = more;
    }
}
