//! Ghost state for the properties of choreographed sagas, which the checker keeps and no node can see: the
//! effects at the applications, the durable outcome of each step at its participant, and the reported ends.

use quorate::id::NodeId;
use quorate::saga::choreography::{Answer, GlobalSagaId};
use quorate::saga::{Action, End, Outcome, StepId, StepSet};
use smallvec::SmallVec;

/// The ghost state of a world.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The sagas whose beginning became durable, in that order.
    pub sagas: SmallVec<SagaHistory, 1>,
    /// How often an operator resolved a step.
    pub resolutions: u64,
}

/// The history of one saga.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SagaHistory {
    /// The id of the saga.
    pub saga: GlobalSagaId,
    /// The calls that applications have received and may still answer. There is one set of steps each for
    /// `Do`, `Probe` and `Undo`.
    pub called: [StepSet; 3],
    /// The steps that applications were ever called to do.
    pub called_to_do: StepSet,
    /// The steps that had their effect, including those undone since.
    pub done: StepSet,
    /// The steps whose effect was undone.
    pub undone: StepSet,
    /// The steps that an application has refused or undone. It never does such a step afterwards.
    pub ruled_out: StepSet,
    /// The steps that are durably done at their participant.
    pub durably_done: StepSet,
    /// The steps that are durably without effect at their participant.
    pub durably_without_effect: StepSet,
    /// The stuck steps of which an operator was notified: forward, and during compensation.
    pub stuck: [StepSet; 2],
    /// The reported end.
    pub end: Option<End>,
    /// The nodes that were notified of the end, as a bit mask.
    pub notified_of_end: u64,
    /// The nodes that have forgotten the saga, as a bit mask.
    pub forgotten_by: u64,
}

/// The bit of `node` in masks such as `SagaHistory::notified_of_end`.
#[must_use]
pub(super) fn node_bit(node: NodeId) -> u64 {
    u32::try_from(node.0).ok().and_then(|place| 1_u64.checked_shl(place)).unwrap_or(0)
}

const fn action_index(action: Action) -> usize {
    match action {
        Action::Do => 0,
        Action::Probe => 1,
        Action::Undo => 2,
    }
}

impl SagaHistory {
    pub(super) fn new(saga: GlobalSagaId) -> Self {
        let none = StepSet::EMPTY;
        Self {
            saga,
            called: [none; 3],
            called_to_do: none,
            done: none,
            undone: none,
            ruled_out: none,
            durably_done: none,
            durably_without_effect: none,
            stuck: [none; 2],
            end: None,
            notified_of_end: 0,
            forgotten_by: 0,
        }
    }

    /// The steps that have an effect now.
    #[must_use]
    pub fn with_effect(&self) -> StepSet {
        self.done.difference(self.undone)
    }

    /// Whether none of `steps` has an effect now, and no `Do` call that was already made can still give it
    /// one.
    #[must_use]
    pub fn are_without_effect(&self, steps: StepSet) -> bool {
        steps.intersection(self.with_effect()).is_empty()
            && steps.intersection(self.called_to_do).difference(self.ruled_out).is_empty()
    }

    /// Whether the application of `step` may answer a call.
    #[must_use]
    pub fn is_called(&self, action: Action, step: StepId) -> bool {
        self.called.get(action_index(action)).is_some_and(|called| called.contains(step))
    }

    pub(super) fn on_call(&mut self, action: Action, step: StepId) {
        if let Some(called) = self.called.get_mut(action_index(action)) {
            called.insert(step);
        }
        if action == Action::Do {
            self.called_to_do.insert(step);
        }
    }

    /// The application forgets its calls for these steps.
    pub(super) fn drop_calls(&mut self, steps: StepSet) {
        self.called.iter_mut().for_each(|called| *called = called.difference(steps));
    }

    /// Records an application's answer. The model lets a step take effect at the moment of the answer. If
    /// `once` is set, the application then forgets the call, so it cannot answer it again.
    pub(super) fn on_answer(&mut self, answer: &Answer, once: bool) {
        let step = StepSet::of(answer.key.step);
        if once && let Some(called) = self.called.get_mut(action_index(answer.action)) {
            *called = called.difference(step);
        }
        match (answer.action, answer.outcome) {
            (Action::Do, Outcome::Done) => self.on_done(step),
            (Action::Do, Outcome::Refused) => self.ruled_out = self.ruled_out.union(step),
            (Action::Undo, Outcome::Undone) => self.on_undone(step),
            _ => {}
        }
    }

    /// The effect of `step` happens, if it has not happened before.
    pub(super) fn on_done(&mut self, step: StepSet) {
        self.done = self.done.union(step);
    }

    /// `step` is undone, if it had an effect, and never done afterwards.
    pub(super) fn on_undone(&mut self, step: StepSet) {
        self.undone = self.undone.union(self.done.intersection(step));
        self.ruled_out = self.ruled_out.union(step);
    }

    /// The stuck steps of which an operator was notified: during the compensation if `back` is set, and
    /// otherwise before it.
    pub(super) const fn stuck(&self, back: bool) -> StepSet {
        let [forward, backward] = self.stuck;
        if back { backward } else { forward }
    }
}

impl History {
    /// The history of a saga, if it ever began.
    #[must_use]
    pub fn saga(&self, saga: GlobalSagaId) -> Option<&SagaHistory> {
        self.sagas.iter().find(|past| past.saga == saga)
    }

    pub(super) fn saga_mut(&mut self, saga: GlobalSagaId) -> Option<&mut SagaHistory> {
        self.sagas.iter_mut().find(|past| past.saga == saga)
    }
}

// Definitions name the participants, so nodes are not permuted.
crate::support::waivers::without_symmetry!(History);
