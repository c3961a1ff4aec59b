//! The plan of a saga: its named steps, with their policies, limits and conditions.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::items::SUFFIX_BYTES;
use super::{MAX_NAME_BYTES, Outline, Workflow};
use crate::config::{ConfigError, require};
use crate::id::NodeId;
use crate::saga::{
    Definition, DefinitionId, Kind, Policy, Step, StepGraph, StepId, StepSet, TaskId, Version,
};

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Work {
    /// Calls the application.
    Call,
    /// Waits for this long.
    Sleep(Duration),
    /// Waits for a signal, at most for this long. Without one the saga is compensated or, behind the pivot, stuck.
    Signal(Duration),
    /// Waits for a signal, at most for this long. Without one the step is done, and has no result.
    OptionalSignal(Duration),
    /// Starts a child saga, and waits for it. The application is called for the child's input, and answers with
    /// [`Returned::Child`](super::Returned::Child). The step's result is that of the child's last step, unless that has items.
    ///
    /// Compensating the step compensates the child, even if it has done all its steps. So the child of a compensatable step must have no
    /// pivot. On Raft, the step waits for level 3.
    Child,
}

impl Work {
    /// Whether the engine calls the application for this step.
    pub(super) const fn has_function(self) -> bool {
        matches!(self, Self::Call | Self::Child)
    }
}

/// A step of a [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct PlanStep {
    /// Its name, unique in the plan.
    pub name: Arc<str>,
    /// Whether it is compensatable, the pivot, or retriable.
    pub kind: Kind,
    /// What it does.
    pub work: Work,
    /// The steps that must be done before it.
    pub after: Vec<StepId>,
    /// The timeout and the retries of its calls. An unknown outcome is always retried, never probed. A call that
    /// a crash interrupts uses up an attempt.
    pub policy: Policy,
    /// The most calls of this step and its compensation at once, in all sagas and versions. By default, the step has a share of
    /// [`max_calls`](super::Config::max_calls).
    #[cfg_attr(feature = "serde", serde(default))]
    pub concurrency: Option<usize>,
    /// The most such calls in a period. The count begins anew at a restart.
    #[cfg_attr(feature = "serde", serde(default))]
    pub rate: Option<CallRate>,
    /// Whether a call that may have begun is the last one, even after a crash, until an operator retries the step.
    #[cfg_attr(feature = "serde", serde(default))]
    pub is_at_most_once: bool,
    /// Whether the step counts as compensated without a call.
    #[cfg_attr(feature = "serde", serde(default))]
    pub lacks_undo: bool,
    /// The earlier result that decides whether the step runs. A skipped step is done, without an effect or a result.
    #[cfg_attr(feature = "serde", serde(default))]
    pub condition: Option<StepCondition>,
    /// Whether a run has this step once for each item: see [`Plan::with_items`].
    #[cfg_attr(feature = "serde", serde(default))]
    pub items: Option<ItemOrder>,
    /// Whether another system may have called this pivot. It then counts as called from its turn on, as in an orchestrator.
    #[cfg_attr(feature = "serde", serde(default))]
    pub is_imported: bool,
}

impl PlanStep {
    /// How long a call may take. We use the upper end of the policy's range.
    pub(super) fn timeout(&self) -> Duration {
        self.policy.timeout.at(u32::MAX)
    }

    /// A step with the default policy.
    #[must_use]
    pub fn new(name: &str, kind: Kind, work: Work, after: Vec<StepId>) -> Self {
        Self {
            name: name.into(),
            kind,
            work,
            after,
            policy: Policy::default(),
            concurrency: None,
            rate: None,
            is_at_most_once: false,
            lacks_undo: false,
            condition: None,
            items: None,
            is_imported: false,
        }
    }

    /// Whether a call of this step that is interrupted cannot be repeated.
    pub(super) const fn has_single_call(&self) -> bool {
        self.is_at_most_once || self.policy.max_attempts == 1
    }

    /// Encodes the kind of work and the condition as a `TaskId`, so that they become part of the definition's
    /// fingerprint. Durations are left out, so they may change while sagas are running.
    fn task(&self) -> TaskId {
        let work = match self.work {
            Work::Call => 0,
            Work::Sleep(_) => 1,
            Work::Signal(_) => 2,
            Work::OptionalSignal(_) => 3,
            Work::Child => 4,
        };
        let (test, tested) = match &self.condition {
            None => (0, 0),
            Some(condition) => (1 + u8::from(condition.runs_if), condition.step.0),
        };
        TaskId(u32::from_le_bytes([work, test, tested, 0]).into())
    }
}

/// A rate limit with a sliding window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct CallRate {
    /// The most calls in any period.
    pub calls: usize,
    /// The length of the period.
    pub period: Duration,
}

impl CallRate {
    /// At most `calls` calls in any `period`.
    #[must_use]
    pub const fn new(calls: usize, period: Duration) -> Self {
        Self { calls, period }
    }
}

/// Makes a step depend on the result of an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct StepCondition {
    /// The earlier step.
    pub step: StepId,
    /// Each encoding of "true". Any other result is false, and so is a missing one.
    pub true_results: Vec<Arc<[u8]>>,
    /// The value for which the step runs.
    pub runs_if: bool,
}

impl StepCondition {
    /// The step runs if the result of `step` is one of `true_results`.
    #[must_use]
    pub const fn new(step: StepId, true_results: Vec<Arc<[u8]>>) -> Self {
        Self { step, true_results, runs_if: true }
    }

    /// Whether the step runs, given the `result` of the earlier step that the condition tests.
    pub(super) fn allows(&self, result: Option<&Arc<[u8]>>) -> bool {
        result.is_some_and(|result| self.true_results.contains(result)) == self.runs_if
    }
}

/// How the steps for several items are ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum ItemOrder {
    /// They run concurrently.
    Parallel,
    /// Each waits for the previous one, and is compensated before it.
    Sequential,
}

/// A validated saga with named steps. Policies, limits and durations may change under running sagas. Any other change needs a new
/// version.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Plan {
    pub(super) outline: Arc<Outline>,
    pub(super) definition: Definition,
    steps: Vec<PlanStep>,
}

impl Plan {
    /// Validates `steps` as [`Definition::new`] does. A saga is compensated if it has not reached its pivot within `deadline`.
    ///
    /// # Errors
    /// A name is too long or repeated, or the steps form no valid saga.
    pub fn new(
        name: &str,
        version: Version,
        deadline: Option<Duration>,
        steps: Vec<PlanStep>,
    ) -> Result<Self, ConfigError> {
        let outline =
            Outline { name: name.into(), steps: steps.iter().map(|step| Arc::clone(&step.name)).collect() };
        for text in outline.steps.iter().chain([&outline.name]) {
            require!(
                text.len() <= MAX_NAME_BYTES,
                "name",
                "{text:?} has more than {MAX_NAME_BYTES} bytes: shorten it"
            );
        }
        let mut graph = StepGraph::new();
        for defined @ PlanStep { name: step, kind, after, policy, .. } in &steps {
            let is_unique = outline.steps.iter().filter(|other| *other == step).count() == 1;
            require!(is_unique, "steps", "of {name:?} have the name {step:?} twice: rename one");
            graph.add_step(Step {
                task: defined.task(),
                service: NodeId(0),
                kind: *kind,
                after: after.clone(),
                policy: *policy,
            });
        }
        let definition = Definition::new(DefinitionId(0), version, graph).map_err(|error| ConfigError {
            field: "steps",
            problem: format!("of {name:?}, {:?} from step-0 on, are invalid: {error}", outline.steps),
        })?;
        let definition = deadline.into_iter().fold(definition, Definition::with_deadline);
        let plan = Self { outline: Arc::new(outline), definition, steps };
        for (id, step) in (0..).map(StepId).zip(&plan.steps) {
            plan.validate_step(id, step)?;
        }
        Ok(plan)
    }

    fn validate_step(&self, id: StepId, step: &PlanStep) -> Result<(), ConfigError> {
        let name = &step.name;
        require!(step.concurrency != Some(0), "concurrency", "of {name:?} is 0, but must be at least 1");
        let allows_calls = step.rate.is_none_or(|rate| rate.calls > 0);
        require!(allows_calls, "rate", "of {name:?} is 0 calls, but must be at least 1");
        let has_limits = step.concurrency.is_some() || step.rate.is_some() || step.is_at_most_once;
        if step.work == Work::Child {
            require!(
                !has_limits,
                "steps",
                "have limits for {name:?}, which starts a child: move them to a step of the child"
            );
            require!(
                !name.contains('/'),
                "name",
                "{name:?} has a slash, but is part of its child's key: remove the slash"
            );
        }
        require!(
            step.work.has_function() || !(has_limits || step.items.is_some()),
            "steps",
            "have limits or items for {name:?}, which only waits: move them to a step with a function"
        );
        require!(
            !step.is_imported || step.kind == Kind::Pivot,
            "imported",
            "is set for {name:?}, which is no pivot: move it to the pivot"
        );
        if step.items.is_some() {
            require!(
                step.kind != Kind::Pivot,
                "items",
                "of {name:?} would be several pivots: use another kind of step"
            );
            let max_bytes = MAX_NAME_BYTES - SUFFIX_BYTES;
            require!(name.len() <= max_bytes, "name", "{name:?} has more than {max_bytes} bytes: shorten it");
            let is_distinct = self.steps.iter().all(|other| step.item_in(&other.name).is_none());
            require!(is_distinct, "items", "of {name:?} would have the name of another step: rename one");
        }
        if let Some(StepCondition { step: tested, .. }) = step.condition {
            // A condition must test a step that this one depends on. The result of a parallel step may or may
            // not be there yet, so the decision would depend on timing.
            let is_known =
                self.depends_on(id, tested) && self.step(tested).is_some_and(|tested| tested.items.is_none());
            require!(
                is_known,
                "condition",
                "of {name:?} tests {tested}: name a step that it waits for, and that has no items"
            );
        }
        Ok(())
    }

    /// The steps, in the order of their ids.
    #[must_use]
    pub fn steps(&self) -> &[PlanStep] {
        &self.steps
    }

    /// Whether `step` waits for `earlier`, directly or not.
    #[must_use]
    pub fn depends_on(&self, step: StepId, earlier: StepId) -> bool {
        let mut layer = self.definition.dependencies(step);
        while !layer.is_empty() && !layer.contains(earlier) {
            layer =
                layer.iter().map(|id| self.definition.dependencies(id)).fold(StepSet::EMPTY, StepSet::union);
        }
        layer.contains(earlier)
    }

    /// The graph of the steps, with their policies.
    #[must_use]
    pub const fn definition(&self) -> &Definition {
        &self.definition
    }

    pub(super) fn work(&self, step: StepId) -> Option<Work> {
        self.step(step).map(|step| step.work)
    }

    pub(super) fn step(&self, step: StepId) -> Option<&PlanStep> {
        self.steps.get(usize::from(step.0))
    }

    /// Whether `saga` began with this plan.
    pub(super) fn is_plan_of(&self, saga: &Workflow) -> bool {
        self.definition.fingerprint() == saga.progress.fingerprint && self.outline == saga.outline
    }
}
