//! The durable state of a saga, and the events that change it. Applying an event needs no plan, so a saga recovers without one.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::{Entry, Plan, WallTime};
use crate::saga::{Action, Cause, Event as Progress, SagaId, SagaState, StepId, StepSet};

/// The error message that we store for a step whose call was cut off by a crash or a change of leader
/// ([`Event::Interrupted`]).
pub(super) const INTERRUPTED: &str = "the process stopped, or lost its leadership, during the call";

/// The names of a plan. Each saga stores them, so that it can be reported after its plan was removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Outline {
    /// The name of the plan.
    pub name: Arc<str>,
    /// The names of its steps.
    pub steps: Vec<Arc<str>>,
}

/// The durable state of a saga.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Workflow {
    /// Counts the sagas of the store from 1. Never reused.
    pub id: SagaId,
    /// The [`Config::nonce`](super::Config::nonce) at its start.
    pub nonce: u64,
    /// The application's name for it.
    pub key: Arc<str>,
    /// The names of its plan.
    pub outline: Arc<Outline>,
    /// Its input, its direction, and which steps are done.
    #[cfg_attr(feature = "serde", serde(with = "super::serial"))]
    pub progress: SagaState<Arc<[u8]>>,
    /// The rest of the state of each step.
    pub steps: Vec<StepState>,
    /// The steps that an operator gave up.
    pub given_up: StepSet,
    /// The time of its start or, if it was [held](Status::Held), of its release. Its deadline counts from then.
    pub started_at: WallTime,
    /// The time of its end.
    pub ended_at: Option<WallTime>,
    /// Whether the saga is paused because a function could not read a stored value or made a programming
    /// error. This is not persisted, because a restart may bring a release that fixes the problem.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(crate) is_paused: bool,
    /// Whether the saga is held (see `hold.rs`). A stored saga has no room for a new field, so the variant of
    /// its entry records this: see `Workflow::entry`.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(crate) is_held: bool,
}

/// The durable state of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct StepState {
    /// What it returned, or its signal. An early signal is removed when its step is skipped.
    #[cfg_attr(feature = "serde", serde(default, with = "super::serial"))]
    pub result: Option<Arc<[u8]>>,
    /// The reason of its last refusal or failure, unless it succeeded afterwards. If it has no result, the last error of its
    /// compensation follows its own. The answer "not yet" has the reason `(not yet)`.
    pub error: Option<Arc<str>>,
    /// The end of its sleep, of its wait for a signal, of its backoff, or of its pause.
    pub wakes_at: Option<WallTime>,
    /// The call that has no answer yet.
    pub running: Option<Action>,
    /// The number of its calls, in both directions.
    pub calls: u32,
    /// The restarts during its calls, in the current direction.
    pub restarts: u16,
    /// Whether it was refused in the current direction.
    pub is_refused: bool,
    /// Whether a call has succeeded or has an unknown outcome, and no compensation has succeeded.
    pub may_have_effect: bool,
}

/// An event of a saga: one record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Event {
    /// An event that orchestrators have as well.
    Progress(Progress),
    /// The step or its compensation is called.
    Called(StepId),
    /// The step is done, with this result.
    Done(StepId, #[cfg_attr(feature = "serde", serde(with = "super::serial"))] Arc<[u8]>),
    /// The call was refused, or a signal did not arrive.
    Refused(StepId, Arc<str>),
    /// The call failed, with an unknown outcome. The next one is not made before this time.
    Failed(StepId, Arc<str>, WallTime),
    /// The engine restarted during the call.
    Interrupted(StepId),
    /// The step begins to wait, until this time.
    WaitsUntil(StepId, WallTime),
    /// The step's signal has arrived.
    Signalled(StepId, #[cfg_attr(feature = "serde", serde(with = "super::serial"))] Arc<[u8]>),
    /// An operator gave the step up.
    GivenUp(StepId),
    /// The saga has ended.
    Ended(WallTime),
    /// An operator has released the [held](Status::Held) saga.
    Released {
        /// The time from which its deadline now counts.
        at: WallTime,
        /// The steps whose backoff or wait for a signal starts again.
        renewed: StepSet,
    },
    /// The step's call has returned the input of a child, whose [entry](Entry::Child) follows.
    ChildStarted(StepId),
}

/// How far a saga is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Status {
    /// It runs forward, sleeps, or waits for a signal or a child. A child that may still be compensated waits for its parent's end.
    Running,
    /// Its steps are being undone.
    Compensating,
    /// A step can be neither finished nor undone, and needs an operator.
    Stuck,
    /// Its definition is missing or has changed, cannot read a stored value, or asks for a result by a wrong name or type. It continues
    /// after a restart with the right definition, or can be given up.
    Paused,
    /// An end: every step is done.
    Completed,
    /// An end: no step has an effect, except for those that [lack an undo](super::PlanStep::lacks_undo).
    Compensated,
    /// An end: an operator gave a step up. Effects may remain.
    GivenUp,
    /// It was open at a disaster recovery, or has started since, and waits for an operator to
    /// [release](super::HoldAction::Release) it. Until then it makes no call, has no deadline, and rejects
    /// cancellations and new signals. This status takes precedence over `Stuck` and `Paused`.
    Held,
}

impl Workflow {
    pub(super) fn new(
        id: SagaId,
        nonce: u64,
        key: Arc<str>,
        plan: &Plan,
        input: Arc<[u8]>,
        now: WallTime,
    ) -> Self {
        Self {
            id,
            nonce,
            key,
            outline: Arc::clone(&plan.outline),
            progress: SagaState::new(&plan.definition, input),
            steps: vec![StepState::default(); plan.outline.steps.len()],
            given_up: StepSet::EMPTY,
            started_at: now,
            ended_at: None,
            is_paused: false,
            is_held: false,
        }
    }

    /// How far the saga is. `has_plan`: whether [its plan](super::Config::plan_of) is configured.
    #[must_use]
    pub fn status(&self, has_plan: bool) -> Status {
        match (self.ended_at, self.progress.cause) {
            (Some(_), _) if !self.given_up.is_empty() => Status::GivenUp,
            (Some(_), Some(_)) => Status::Compensated,
            (Some(_), None) => Status::Completed,
            (None, _) if self.is_held => Status::Held,
            (None, _) if !has_plan || self.is_paused => Status::Paused,
            (None, _) if !self.stuck().is_empty() => Status::Stuck,
            (None, Some(_)) => Status::Compensating,
            (None, None) => Status::Running,
        }
    }

    /// The steps that need an operator.
    #[must_use]
    pub const fn stuck(&self) -> StepSet {
        self.progress.stuck.difference(self.given_up)
    }

    /// The steps whose effect exists or may exist.
    #[must_use]
    pub fn effects(&self) -> StepSet {
        self.steps_where(|step| step.may_have_effect || step.running.is_some())
    }

    /// The step with this name.
    #[must_use]
    pub fn step_named(&self, name: &str) -> Option<StepId> {
        let at = self.outline.steps.iter().position(|step| **step == *name)?;
        u8::try_from(at).ok().map(StepId)
    }

    /// The state of a step.
    #[must_use]
    pub fn step(&self, step: StepId) -> Option<&StepState> {
        self.steps.get(usize::from(step.0))
    }

    /// The [key](super::Call::call_key) of the calls of a step, or of its compensation.
    #[must_use]
    pub fn call_key(&self, step: StepId, action: Action) -> String {
        // Only a compensation's key has the fourth part `-c`, so it cannot collide with the key of any step.
        let suffix = if action == Action::Undo { "-c" } else { "" };
        // A child extends the key of its parent's step. If a disaster loses the child and the parent starts it
        // again, its calls are then still recognized as duplicates.
        if let Some(lineage) = self.lineage() {
            return format!("{}-{}{suffix}", lineage.call_key, step.0);
        }
        format!("{:016x}-{}-{}{suffix}", self.nonce, self.id.0, step.0)
    }

    /// The bytes of the input and of all results.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.values().map(<[u8]>::len).fold(0, usize::saturating_add)
    }

    /// The input and all results.
    pub(super) fn values(&self) -> impl Iterator<Item = &[u8]> {
        self.steps.iter().filter_map(|step| step.result.as_deref()).chain([&*self.progress.input])
    }

    pub(super) fn steps_where(&self, holds: impl Fn(&StepState) -> bool) -> StepSet {
        (0..=u8::MAX).zip(&self.steps).filter(|(_, step)| holds(step)).map(|(id, _)| StepId(id)).collect()
    }

    /// Applies an event, when it happens and again at recovery.
    pub(super) fn apply(&mut self, event: &Event) {
        let direction = self.progress.direction();
        match event {
            Event::Progress(event) => self.apply_progress(*event),
            Event::Called(id) => self.change(*id, |step| {
                (step.running, step.wakes_at, step.calls) =
                    (Some(direction), None, step.calls.saturating_add(1));
            }),
            Event::Done(id, result) => {
                self.change(*id, |step| {
                    (step.running, step.result, step.may_have_effect) =
                        (None, Some(Arc::clone(result)), true);
                });
                // If the compensation started during the call, keep the result but don't mark the step as
                // done. Otherwise the steps that depend on it would count as pending, as if they might have
                // been called.
                if direction == Action::Do {
                    self.apply_progress(Progress::Done(*id));
                }
            }
            Event::Refused(id, reason) => self.change(*id, |step| {
                step.is_refused = step.running.take().is_none_or(|action| action == direction);
                step.error = Some(Arc::clone(reason));
            }),
            Event::Failed(id, reason, retry_at) => {
                if self.end_in_doubt(*id) {
                    let failed = self.progress.failed_attempts.get(*id).saturating_add(1);
                    self.progress.apply(Progress::AttemptFailed(*id, failed));
                    self.change(*id, |step| step.wakes_at = Some(*retry_at));
                }
                self.change(*id, |step| step.error = Some(Arc::clone(reason)));
            }
            Event::Interrupted(id) => {
                let counts = u16::from(self.end_in_doubt(*id));
                self.change(*id, |step| {
                    step.restarts = step.restarts.saturating_add(counts);
                    step.error = Some(INTERRUPTED.into());
                });
            }
            Event::WaitsUntil(id, at) => self.change(*id, |step| step.wakes_at = Some(*at)),
            Event::Signalled(id, value) => self.change(*id, |step| step.result = Some(Arc::clone(value))),
            Event::GivenUp(id) => {
                self.given_up.insert(*id);
                // If the operator gave up an undo, treat the step as undone, so that the earlier steps are
                // still compensated. A forward step stays in `progress.stuck`, so the steps that depend on it
                // never run.
                if direction == Action::Undo {
                    self.progress.apply(Progress::Undone(*id));
                }
            }
            Event::ChildStarted(id) => self.change(*id, |step| {
                (step.running, step.error, step.wakes_at, step.may_have_effect) = (None, None, None, true);
            }),
            Event::Ended(at) => self.ended_at = Some(*at),
            Event::Released { at, renewed } => {
                self.is_held = false;
                self.started_at = *at;
                renewed.iter().for_each(|id| self.change(id, |step| step.wakes_at = None));
            }
        }
    }

    /// Finishes the step's running call without counting a failed attempt or a restart. If the function
    /// `has_begun`, the step may have had an effect.
    pub(super) fn withdraw_call(&mut self, id: StepId, reason: &str, has_begun: bool) {
        let reason = self.error_after(id, reason);
        self.change(id, |step| {
            step.running = None;
            step.error = Some(reason);
            step.may_have_effect |= has_begun;
        });
    }

    /// Discards a signal that arrived before its step's turn, because the step is now being skipped.
    pub(super) fn discard_signal(&mut self, id: StepId) {
        self.change(id, |step| step.result = None);
    }

    /// This state as recovery would restore it, that is, with `is_paused` cleared.
    pub(super) fn durable(self: &Arc<Self>) -> Arc<Self> {
        if self.is_paused {
            Arc::new(Self { is_paused: false, ..Self::clone(self) })
        } else {
            Arc::clone(self)
        }
    }

    /// The journal entry with this whole state. We clear `is_held` inside the entry, so that an entry in
    /// memory means the same as one that was read from a disk.
    pub(super) fn entry(self: &Arc<Self>) -> Entry {
        if self.is_held {
            Entry::Held(Arc::new(Self { is_held: false, ..Self::clone(self) }))
        } else if self.is_child() {
            Entry::Child(self.durable())
        } else {
            Entry::Saga(self.durable())
        }
    }

    /// Ends a paused or held saga as given up, without compensating anything. We clear the fingerprint, so that the
    /// saga matches no plan and cannot resume even if its plan is deployed again.
    pub(super) fn abandon(&mut self, step: StepId, now: WallTime) {
        self.given_up = self.given_up.union(self.progress.stuck).union(StepSet::of(step));
        (self.ended_at, self.progress.fingerprint) = (Some(now), 0);
        self.is_held = false;
    }

    fn apply_progress(&mut self, event: Progress) {
        let before = self.progress.direction();
        self.progress.apply(event);
        let renew = |step: &mut StepState| (step.is_refused, step.restarts, step.wakes_at) = (false, 0, None);
        match event {
            Progress::Undone(id) | Progress::Refused(id) => {
                self.change(id, |step| (step.running, step.may_have_effect) = (None, false));
            }
            Progress::Done(id) => self.change(id, |step| step.error = None),
            Progress::Unstuck(id) => self.change(id, renew),
            _ => {}
        }
        if self.progress.direction() != before {
            self.steps.iter_mut().for_each(renew);
        }
    }

    /// Finishes the step's running call with an unknown outcome, so the step may have had an effect. Returns
    /// `false` if no call was running, or if the call was a `Do` and the saga has started to compensate
    /// since. Such a call must not count against the undo's attempts or restarts.
    fn end_in_doubt(&mut self, id: StepId) -> bool {
        let action = self.step(id).and_then(|step| step.running);
        self.change(id, |step| (step.running, step.may_have_effect) = (None, true));
        action == Some(self.progress.direction())
    }

    pub(super) fn change(&mut self, id: StepId, change: impl FnOnce(&mut StepState)) {
        if let Some(step) = self.steps.get_mut(usize::from(id.0)) {
            change(step);
        }
    }
}

impl Event {
    pub(super) const fn compensate(cause: Cause) -> Self {
        Self::Progress(Progress::CompensationStarted(cause))
    }
}
