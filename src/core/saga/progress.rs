//! The durable state of a saga, and what follows from it: which steps to call next, and whether the saga has ended.
//!
//! We write no record for a call or for the end of a saga, because both follow from the recorded results and
//! the dependency graph. In particular, a step is called as soon as all of its dependencies are done. So from
//! then on we must assume that it may have an effect. Such a step is *pending* until its result is recorded.

use super::attempts::{Attempts, PerStep};
use super::{Action, Definition, DefinitionId, End, StepId, StepSet, Version};

/// Why a saga is compensated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Cause {
    /// The service refused this step.
    Refused(StepId),
    /// The attempts of this step are used up. Its outcome is unknown, so it is undone under its key.
    Exhausted(StepId),
    /// The application or an operator cancelled the saga.
    Cancelled,
    /// The deadline passed.
    DeadlineExceeded,
}

/// A durable event of a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Event {
    /// The step has its effect.
    Done(StepId),
    /// The step has no effect and never will have one. If the saga runs forward, its compensation starts.
    Refused(StepId),
    /// The compensation starts, for a cause other than a refusal.
    CompensationStarted(Cause),
    /// The step has no effect any more.
    Undone(StepId),
    /// This many attempts have failed, in the current direction.
    AttemptFailed(StepId, u16),
    /// The step is stuck and needs an operator.
    Stuck(StepId),
    /// An operator requested new attempts.
    Unstuck(StepId),
}

/// The durable state of a saga.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct SagaState<D> {
    /// The definition that it runs.
    pub definition: DefinitionId,
    /// The version of the definition.
    pub version: Version,
    /// The [`Definition::fingerprint`] with which the saga began.
    pub fingerprint: u64,
    /// The input of the saga.
    pub input: D,
    /// Why the saga is compensated. `None` while it runs forward.
    pub cause: Option<Cause>,
    /// The steps that have their effect.
    pub done: StepSet,
    /// The steps that have no effect and never will have one.
    pub refused: StepSet,
    /// The steps that were undone.
    pub undone: StepSet,
    /// The steps that are stuck and need an operator.
    pub stuck: StepSet,
    /// The number of failed attempts of each step, in the current direction.
    pub failed_attempts: PerStep<u16>,
}

impl<D> SagaState<D> {
    pub(super) fn new(definition: &Definition, input: D) -> Self {
        Self {
            definition: definition.id(),
            version: definition.version(),
            fingerprint: definition.fingerprint(),
            input,
            cause: None,
            done: StepSet::EMPTY,
            refused: StepSet::EMPTY,
            undone: StepSet::EMPTY,
            stuck: StepSet::EMPTY,
            failed_attempts: PerStep::new(definition.steps().len()),
        }
    }

    /// Applies an event, both when it happens and when recovery replays the log. This does not use the
    /// definition, so a saga can be recovered even if its definition is missing.
    pub(super) fn apply(&mut self, event: Event) {
        match event {
            Event::Done(step) => {
                self.done.insert(step);
                self.stuck.remove(step);
            }
            Event::Refused(step) => {
                self.refused.insert(step);
                self.stuck.remove(step);
                if self.cause.is_none() {
                    self.start_compensation(Cause::Refused(step));
                }
            }
            Event::CompensationStarted(cause) => self.start_compensation(cause),
            Event::Undone(step) => {
                self.done.remove(step);
                self.undone.insert(step);
                self.stuck.remove(step);
            }
            Event::AttemptFailed(step, failed_attempts) => {
                self.failed_attempts.set(step, failed_attempts);
            }
            Event::Stuck(step) => self.stuck.insert(step),
            Event::Unstuck(step) => {
                self.stuck.remove(step);
                self.failed_attempts.set(step, 0);
            }
        }
    }

    fn start_compensation(&mut self, cause: Cause) {
        self.cause = Some(cause);
        self.stuck = StepSet::EMPTY;
        self.failed_attempts = PerStep::new(self.failed_attempts.len());
    }

    /// Whether `step` was called and its outcome is unknown: its dependencies are done, and it has no result.
    pub(super) fn is_pending(&self, plan: &Definition, step: StepId) -> bool {
        let settled = self.done.union(self.refused).union(self.undone);
        plan.all_steps().contains(step)
            && !settled.contains(step)
            && self.done.is_superset(plan.dependencies(step))
    }

    /// The steps that may have an effect, and so would have to be undone: those that are done or pending. The
    /// set cannot grow during compensation, because no further step is recorded as done then.
    pub(super) fn steps_with_possible_effect(&self, plan: &Definition) -> StepSet {
        let open = plan.all_steps().difference(self.done).iter();
        self.done.union(open.filter(|step| self.is_pending(plan, *step)).collect())
    }

    /// The steps to work on now, including stuck ones. While the saga runs forward, these are all pending
    /// steps. Compensation goes in reverse order: a step that may have an effect is undone only once none of
    /// the steps that depend on it can have one.
    pub(super) fn steps_in_turn(&self, plan: &Definition) -> StepSet {
        if self.cause.is_some() {
            let exposed = self.steps_with_possible_effect(plan);
            let last = exposed.iter().filter(|step| plan.dependents(*step).intersection(exposed).is_empty());
            last.collect()
        } else {
            self.steps_with_possible_effect(plan).difference(self.done)
        }
    }

    /// The steps to call now, to do or to undo them: `steps_in_turn`, without the stuck steps that wait for
    /// an operator.
    pub(super) fn steps_to_call(&self, plan: &Definition) -> StepSet {
        self.steps_in_turn(plan).difference(self.stuck)
    }

    /// Whether a cancellation or a deadline may still start the compensation. It is too late once the pivot
    /// may have been called, because a pivot cannot be undone. Without a pivot, it is too late once all steps
    /// are done. Also false if the compensation has already started.
    pub(super) fn can_start_compensation(&self, plan: &Definition) -> bool {
        let decided = match plan.pivot() {
            Some(pivot) => self.steps_with_possible_effect(plan).contains(pivot),
            None => self.done == plan.all_steps(),
        };
        self.cause.is_none() && !decided
    }

    /// How the saga ended, if it has.
    pub(super) fn end(&self, plan: &Definition) -> Option<End> {
        match self.cause {
            None => (self.done == plan.all_steps()).then_some(End::Completed),
            Some(cause) => {
                self.steps_with_possible_effect(plan).is_empty().then_some(End::Compensated { cause })
            }
        }
    }

    /// `Action::Do` while the saga runs forward, and `Action::Undo` during compensation.
    pub(super) const fn direction(&self) -> Action {
        if self.cause.is_some() { Action::Undo } else { Action::Do }
    }

    /// Checks that this state is possible under `plan`.
    pub(super) fn check(&self, plan: &Definition) -> Result<(), &'static str> {
        let all = plan.all_steps();
        if self.fingerprint != plan.fingerprint() || self.failed_attempts.len() != plan.steps().len() {
            return Err("a saga does not match the fingerprint or the number of steps of its definition");
        }
        if !all.is_superset(self.done.union(self.refused).union(self.undone).union(self.stuck)) {
            return Err("a saga has steps that its definition lacks");
        }
        let twice = [(self.done, self.refused), (self.done, self.undone), (self.refused, self.undone)];
        if twice.iter().any(|(one, other)| !one.intersection(*other).is_empty()) {
            return Err("a step has two contradicting states");
        }
        if self.done.iter().any(|step| !self.done.is_superset(plan.dependencies(step))) {
            return Err("a step is done, but one of its dependencies is not");
        }
        if self.cause.is_none() && !self.refused.union(self.undone).is_empty() {
            return Err("a step was refused or undone, but the saga is not being compensated");
        }
        let past_pivot =
            plan.pivot().is_some_and(|pivot| self.steps_with_possible_effect(plan).contains(pivot));
        if self.cause.is_some() && past_pivot {
            return Err("a saga is being compensated although its pivot may have an effect");
        }
        if !self.steps_in_turn(plan).is_superset(self.stuck) {
            return Err("a step is stuck, but it is not its turn");
        }
        Ok(())
    }
}

/// A saga in memory, from its beginning until it is forgotten: the durable state, and the volatile data that
/// goes with it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Saga<D> {
    pub(super) state: SagaState<D>,
    /// The index of its definition in the configuration. `None` if the definition is missing or has another
    /// fingerprint.
    pub(super) definition_index: Option<usize>,
    pub(super) attempts: Attempts,
    /// The index of the latest `Entry::Saga` for this saga in the log. Recovery needs that entry and the
    /// events after it, so compaction must copy the saga before it discards the entry.
    pub(super) log_index: u64,
}

impl<D> Saga<D> {
    pub(super) fn new(state: SagaState<D>, definition_index: Option<usize>, log_index: u64) -> Self {
        let attempts = Attempts::new(state.failed_attempts.len());
        Self { state, definition_index, attempts, log_index }
    }
}
