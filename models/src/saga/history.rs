//! Ghost state for the properties of sagas, which the checker keeps and no node can see: the durable events
//! of each saga, and the outcomes that its services have reported.

use quorate::id::NodeId;
use quorate::internal::hidden::saga::Event;
use quorate::saga::{Action, Definition, Epoch, SagaId, Stage, StepId, StepSet};
use smallvec::SmallVec;

use crate::saga::plan::transitive_dependents;

/// The ghost state of a world.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The sagas whose beginning became durable, in that order.
    pub sagas: SmallVec<SagaHistory, 1>,
    /// For each node, the latest epoch in which it has answered a call.
    pub latest_epochs: SmallVec<Epoch, 3>,
    /// How often an operator resolved a step.
    pub resolutions: u64,
}

/// The history of one saga.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SagaHistory {
    /// The id of the saga.
    pub saga: SagaId,
    /// The steps that were durably done, including those undone since.
    pub done: StepSet,
    /// The steps that were durably refused.
    pub refused: StepSet,
    /// The steps that were durably undone.
    pub undone: StepSet,
    /// Whether the start of the compensation is durable.
    pub is_compensating: bool,
    /// The durable number of failed attempts of each step. The counts restart at 0 when the compensation
    /// begins.
    pub failed_attempts: SmallVec<u16, 4>,
    /// Whether it is durable that the saga was forgotten.
    pub forgotten: bool,
    /// The steps that their services reported as done.
    pub has_effect: StepSet,
    /// The steps that their services reported as refused: they never had an effect.
    pub never_had_effect: StepSet,
    /// The steps that their services reported as undone.
    pub effect_undone: StepSet,
    /// The steps that the application of a service was asked to do, and has not reported as without effect since.
    pub may_have_effect: StepSet,
    /// The steps that a service's application has declared to have no effect, now or later. It never does
    /// such a step afterwards, even if it is asked again.
    pub confirmed_without_effect: StepSet,
    /// The steps that the application of a service was asked to undo.
    pub undo_requested: StepSet,
    /// The steps for which an undo was ever called.
    pub undo_called: StepSet,
    /// The steps that the application on the orchestrator's own node was called for since that node last
    /// started. There is one set each for `Do`, `Probe` and `Undo`.
    pub called: [StepSet; 3],
    /// The stuck steps of which an operator was notified. The set is cleared when the compensation begins.
    pub stuck: StepSet,
    /// Whether a cancellation was accepted.
    pub cancelled: bool,
    /// `Some(true)` if the saga was reported as completed, and `Some(false)` if as compensated. `None` before
    /// either.
    pub completed: Option<bool>,
}

impl SagaHistory {
    pub(super) fn new(saga: SagaId, steps: usize) -> Self {
        let none = StepSet::EMPTY;
        Self {
            saga,
            done: none,
            refused: none,
            undone: none,
            is_compensating: false,
            failed_attempts: std::iter::repeat_n(0, steps).collect(),
            forgotten: false,
            has_effect: none,
            never_had_effect: none,
            effect_undone: none,
            may_have_effect: none,
            confirmed_without_effect: none,
            undo_requested: none,
            undo_called: none,
            called: [none; 3],
            stuck: none,
            cancelled: false,
            completed: None,
        }
    }

    /// The steps that have ever been ready to run, because all their dependencies were done.
    #[must_use]
    pub fn due(&self, plan: &Definition) -> StepSet {
        let due = plan.all_steps().iter().filter(|step| self.done.is_superset(plan.dependencies(*step)));
        due.collect()
    }

    /// Whether the pivot (the step after which the saga can no longer be compensated) may have taken effect:
    /// it was ready to run, and was not refused.
    #[must_use]
    pub fn may_have_passed_pivot(&self, plan: &Definition) -> bool {
        plan.pivot().is_some_and(|pivot| self.due(plan).contains(pivot) && !self.refused.contains(pivot))
    }

    /// The steps without effect, according to the reports of their services.
    #[must_use]
    pub fn without_effect(&self) -> StepSet {
        self.never_had_effect.union(self.effect_undone)
    }

    /// The steps that were due, depend on `step`, and may have an effect according to the durable events.
    #[must_use]
    pub fn exposed_dependents(&self, plan: &Definition, step: StepId) -> StepSet {
        transitive_dependents(plan, step)
            .intersection(self.due(plan))
            .difference(self.refused)
            .difference(self.undone)
    }

    /// The number of failed attempts of `step`.
    pub(super) fn failed_attempts(&self, step: StepId) -> u16 {
        self.failed_attempts.get(usize::from(step.0)).copied().unwrap_or(0)
    }

    fn set_failed_attempts(&mut self, step: StepId, tries: u16) {
        if let Some(place) = self.failed_attempts.get_mut(usize::from(step.0)) {
            *place = tries;
        }
    }

    /// Applies an event that became durable.
    pub(super) fn apply(&mut self, event: Event) {
        let was_back = self.is_compensating;
        match event {
            Event::Done(step) => self.done.insert(step),
            Event::Refused(step) => {
                self.refused.insert(step);
                self.is_compensating = true;
            }
            Event::CompensationStarted(_) => self.is_compensating = true,
            Event::Undone(step) => self.undone.insert(step),
            Event::AttemptFailed(step, tries) => self.set_failed_attempts(step, tries),
            Event::Unstuck(step) => {
                self.set_failed_attempts(step, 0);
                self.stuck.remove(step);
            }
            _ => {}
        }
        if self.is_compensating && !was_back {
            self.failed_attempts.iter_mut().for_each(|tries| *tries = 0);
            self.stuck = StepSet::EMPTY;
        }
    }

    /// Whether the application of a service was notified of this action for `step`, and so may report its result.
    #[must_use]
    pub fn can_report(&self, step: StepId, stage: Stage) -> bool {
        match stage {
            Stage::Doing => self.may_have_effect.contains(step),
            Stage::Undoing => self.undo_requested.contains(step),
            _ => false,
        }
    }

    /// The service reports `step` as done.
    pub(super) fn on_done(&mut self, step: StepId) {
        self.has_effect.insert(step);
    }

    /// Records that the service has refused `step` for good. A service also refuses a step that it has
    /// undone. So if an undo was already called, we cannot conclude that the step never had an effect.
    pub(super) fn on_refused(&mut self, step: StepId) {
        let of = StepSet::of(step);
        if self.undo_called.contains(step) {
            self.effect_undone = self.effect_undone.union(of);
        } else {
            self.never_had_effect = self.never_had_effect.union(of);
        }
    }

    /// The service reports `step` as undone.
    pub(super) fn on_undone(&mut self, step: StepId) {
        if !self.never_had_effect.contains(step) {
            self.effect_undone.insert(step);
        }
    }

    /// Records a call to the application on the orchestrator's own node.
    pub(super) fn on_called(&mut self, action: Action, step: StepId) {
        let place = match action {
            Action::Do => 0,
            Action::Probe => 1,
            Action::Undo => 2,
        };
        if let Some(set) = self.called.get_mut(place) {
            set.insert(step);
        }
    }
}

impl History {
    /// The history of a saga, if it ever began.
    #[must_use]
    pub fn saga(&self, saga: SagaId) -> Option<&SagaHistory> {
        self.sagas.iter().find(|past| past.saga == saga)
    }

    pub(super) fn saga_mut(&mut self, saga: SagaId) -> Option<&mut SagaHistory> {
        self.sagas.iter_mut().find(|past| past.saga == saga)
    }

    /// The latest epoch in which `node` has answered a call.
    #[must_use]
    pub fn latest_epoch(&self, node: NodeId) -> Epoch {
        usize::try_from(node.0).ok().and_then(|at| self.latest_epochs.get(at)).copied().unwrap_or_default()
    }

    pub(super) fn record_epoch(&mut self, node: NodeId, epoch: Epoch) {
        let Ok(at) = usize::try_from(node.0) else { return };
        if self.latest_epochs.len() <= at {
            self.latest_epochs.resize(at + 1, Epoch(0));
        }
        if let Some(place) = self.latest_epochs.get_mut(at) {
            *place = epoch.max(*place);
        }
    }
}

// Definitions name the services, so nodes are not permuted.
crate::support::waivers::without_symmetry!(History);
