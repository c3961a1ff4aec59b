//! Tracks the attempt in progress at each step of a saga, and decides whether a failed attempt leads to a
//! retry, to compensation or to a stuck step. Orchestrators and the participants of a choreography share this
//! code.

use smallvec::SmallVec;

use super::{Action, Kind, MAX_STEPS, OnUnknownOutcome, Step, StepId, StepSet};
use crate::time::Delay;

/// One value for each step of a saga, without a heap allocation for up to 16 steps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct PerStep<T>(SmallVec<T, 16>);

impl<T: Copy + Default> PerStep<T> {
    /// The default value for each of `steps` steps.
    #[must_use]
    pub fn new(steps: usize) -> Self {
        Self(core::iter::repeat_n(T::default(), steps).collect())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The value of `step`; the default if there is no such step.
    #[must_use]
    pub fn get(&self, step: StepId) -> T {
        self.0.get(usize::from(step.0)).copied().unwrap_or_default()
    }

    /// The values, in the order of the steps.
    pub fn iter(&self) -> impl Iterator<Item = T> {
        self.0.iter().copied()
    }

    /// Sets the value of `step` and returns the previous one.
    pub(super) fn set(&mut self, step: StepId, value: T) -> T {
        match self.0.get_mut(usize::from(step.0)) {
            Some(place) => core::mem::replace(place, value),
            None => T::default(),
        }
    }
}

/// The current attempt at a step. Volatile: after a crash, all calls are repeated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "checks look at each")]
pub enum Attempt {
    /// There is no attempt.
    #[default]
    Idle,
    /// A call was sent and is not answered; a timer limits it.
    InFlight(Action),
    /// An attempt failed; a timer runs until the next one.
    Backoff,
}

/// The current attempt at each step.
pub(super) type Attempts = PerStep<Attempt>;

impl Attempts {
    /// The steps that have a call in flight or are waiting for a backoff to end.
    pub(super) fn active_steps(&self) -> StepSet {
        let named = (0..).map(StepId).zip(&self.0);
        named.filter(|(_, attempt)| **attempt != Attempt::Idle).map(|(step, _)| step).collect()
    }

    /// Checks that this table has exactly `steps` entries, and that `steps` is at most [`MAX_STEPS`]. This
    /// can be checked even if the saga's definition is missing.
    pub(super) fn check_length(&self, steps: usize) -> Result<(), &'static str> {
        if steps > MAX_STEPS || self.len() != steps {
            return Err("a saga has more than MAX_STEPS steps, or not one attempt for each step");
        }
        Ok(())
    }

    /// Checks that there is an attempt at each of the steps `to_call` and at no other, and that all calls in flight
    /// match the direction: undo during compensation, do or probe otherwise.
    pub(super) fn check(&self, to_call: StepSet, direction: Action) -> Result<(), &'static str> {
        let is_in_direction = |attempt| match attempt {
            Attempt::InFlight(action) => (action == Action::Undo) == (direction == Action::Undo),
            Attempt::Idle | Attempt::Backoff => true,
        };
        if self.active_steps() != to_call || !self.iter().all(is_in_direction) {
            return Err("the active steps are not the steps to call");
        }
        Ok(())
    }
}

/// What follows from a failed attempt.
pub(super) enum AfterFailure {
    /// The next attempt, after this delay.
    Retry(Delay),
    /// The attempts to do the step are used up, and it can be undone: the saga is compensated.
    Compensate,
    /// The attempts are used up: the step is stuck until an operator resolves it.
    Stuck,
}

impl Step {
    /// The action with which an attempt begins. That is normally `direction`. But if the step may have been
    /// called before (`maybe_called`) and its policy is `OnUnknownOutcome::Probe`, we first ask the service
    /// what became of it.
    pub(super) fn first_action(&self, direction: Action, maybe_called: bool) -> Action {
        let probes = maybe_called && self.policy.on_unknown_outcome == OnUnknownOutcome::Probe;
        if direction == Action::Do && probes { Action::Probe } else { direction }
    }

    /// Decides what to do once `failed_attempts` attempts to do or undo the step, as `direction` says, have
    /// failed.
    pub(super) fn after_failure(&self, direction: Action, failed_attempts: u16) -> AfterFailure {
        let undoes = direction == Action::Undo;
        let max_attempts = if undoes { self.policy.max_undo_attempts } else { self.policy.max_attempts };
        if failed_attempts < max_attempts {
            AfterFailure::Retry(self.policy.backoff_after(failed_attempts))
        } else if !undoes && self.kind == Kind::Compensatable {
            AfterFailure::Compensate
        } else {
            AfterFailure::Stuck
        }
    }
}
