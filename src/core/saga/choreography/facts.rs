//! Facts about a saga, replicated between its participants. They are never retracted, so late, repeated and reordered
//! events do no harm.
//!
//! Each fact has one source: for a step its participant, for a cancellation the initiator. [`Facts::join`] merges the
//! facts of two participants. It is commutative, associative and idempotent, so facts form a state-based CRDT.

use crate::saga::{Cause, Definition, End, Kind, StepSet};

/// All that one participant knows about the progress of a saga.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Facts {
    /// The initiator requested a cancellation: by the application, or because the deadline passed.
    pub cancel_requested: Option<Cause>,
    /// Why the saga is compensated. `None` while it runs forward. If there are several causes, the least one counts.
    pub cause: Option<Cause>,
    /// The steps that had their effect, including those undone since.
    pub done: StepSet,
    /// The steps that their participants gave up before they were done. Each of them starts the compensation.
    pub failed: StepSet,
    /// The steps that have no effect and never will have one: undone, refused, or never begun.
    pub without_effect: StepSet,
}

impl Facts {
    /// Whether the saga is being compensated.
    #[must_use]
    pub const fn is_compensating(&self) -> bool {
        self.cause.is_some()
    }

    /// Adds all facts of `other`.
    pub fn join(&mut self, other: &Self) {
        let least = |one: Option<Cause>, other: Option<Cause>| match (one, other) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        self.cancel_requested = least(self.cancel_requested, other.cancel_requested);
        self.cause = least(self.cause, other.cause);
        self.done = self.done.union(other.done);
        self.failed = self.failed.union(other.failed);
        self.without_effect = self.without_effect.union(other.without_effect);
    }

    /// Whether `other` contains no further facts.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        let mut both = *self;
        both.join(other);
        both == *self
    }

    /// How the saga ended. `None` if not all results are known.
    #[must_use]
    pub fn end(&self, plan: &Definition) -> Option<End> {
        match self.cause {
            None => (self.done == plan.all_steps()).then_some(End::Completed),
            Some(cause) => (self.without_effect == plan.all_steps()).then_some(End::Compensated { cause }),
        }
    }

    /// Only the facts about `steps`, without those about other steps or about the saga as a whole.
    pub(super) const fn of_steps(&self, steps: StepSet) -> Self {
        Self {
            cancel_requested: None,
            cause: None,
            done: self.done.intersection(steps),
            failed: self.failed.intersection(steps),
            without_effect: self.without_effect.intersection(steps),
        }
    }

    /// Checks that these facts are possible under `plan`.
    pub(super) fn check(&self, plan: &Definition) -> Result<(), &'static str> {
        let known = self.done.union(self.failed).union(self.without_effect);
        if !plan.all_steps().is_superset(known) {
            return Err("the facts name steps that the definition lacks");
        }
        if !self.done.intersection(self.failed).is_empty() {
            return Err("a step was both done and given up");
        }
        if self.done.iter().any(|step| !self.done.is_superset(plan.dependencies(step))) {
            return Err("a step was done before one of its dependencies");
        }
        if self.cause.is_none() != self.failed.is_empty()
            || self.cause.is_none() && !self.without_effect.is_empty()
        {
            return Err("a saga is being compensated without a cause or a failed step");
        }
        let foreign = match self.cause {
            Some(Cause::Refused(step) | Cause::Exhausted(step)) => !self.failed.contains(step),
            // Both causes stem from a cancellation request by the initiator, so we must know of such a
            // request. We do not check which of the two causes it names.
            Some(Cause::Cancelled | Cause::DeadlineExceeded) => self.cancel_requested.is_none(),
            None => false,
        };
        if foreign || matches!(self.cancel_requested, Some(Cause::Refused(_) | Cause::Exhausted(_))) {
            return Err("a saga is compensated for an invalid cause");
        }
        let kind = |step| plan.step(step).map(|step| step.kind);
        if self.failed.iter().any(|step| kind(step) == Some(Kind::Retriable)) {
            return Err("a step past the pivot was given up");
        }
        let past_pivot = plan.pivot().is_some_and(|pivot| self.done.contains(pivot));
        if past_pivot && self.is_compensating() {
            return Err("a saga is being compensated although its pivot is done");
        }
        let maybe = plan
            .pivot()
            .is_some_and(|pivot| self.failed.contains(pivot) && !self.without_effect.contains(pivot));
        if maybe {
            return Err("a pivot was given up that may have an effect");
        }
        let mut undone = self.done.intersection(self.without_effect).iter();
        if undone.any(|step| !self.without_effect.is_superset(plan.dependents(step))) {
            return Err("a step was undone before a step that depends on it");
        }
        Ok(())
    }
}
