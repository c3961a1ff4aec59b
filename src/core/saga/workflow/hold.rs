//! Holds sagas after a disaster recovery, until an operator has reconciled them with the other systems.
//!
//! A recovered store lacks the end of the old cluster's history. A saga in it may have charged a card since,
//! and a saga that is missing from it may be started again under new call keys. If such sagas simply ran,
//! they would charge twice, or miss their deadline and release goods that are paid for. So every open saga is
//! *held*, and so is every new one until the operator *lifts* the hold on starts.
//!
//! A held saga makes no call and has no deadline. The operator records *findings*, that is, which steps the
//! other systems have done or undone, and then *releases* the saga. A caller's cancellation or signal is not
//! a finding. It may be the retry of a request that the old cluster rejected as too late, so we reject it
//! until the saga is released.
//!
//! A family is released as a whole, by the key of its root, because a parent and its children act on each
//! other's state.
//!
//! No key expires during the hold on starts, or for `KEY_GRACE` after it. The operator and the callers start
//! recent sagas again, and one whose key had expired meanwhile would run a second time.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Engine, Event, HoldAction, Notice, Plan, Refusal, Remedy, WallTime, Work, Workflow};
use crate::id::RequestId;
use crate::machine::Context;
use crate::saga::{Action, Cause, Event as Progress, SagaId, StepId, StepSet};

/// How long all keys are kept after the hold on starts was lifted.
const KEY_GRACE: Duration = Duration::from_secs(60 * 60);

/// Whether the store comes from a disaster recovery, and if so, whether new sagas are still held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum StartHold {
    NeverRecovered,
    InForce,
    Lifted,
}

impl Engine {
    /// Whether new sagas begin as [held](super::Status::Held): from a disaster recovery until
    /// [`HoldAction::Lift`].
    #[must_use]
    pub fn holds_starts(&self) -> bool {
        self.start_hold == StartHold::InForce
    }

    /// The time before which no key expires, whatever the retention is.
    pub(super) fn keeps_keys_until(&self) -> WallTime {
        if self.holds_starts() {
            return self.clock.now.after(KEY_GRACE);
        }
        self.lifted_at.map_or(WallTime(0), |at| self.clock.end_of(at, KEY_GRACE))
    }

    /// When the key of a saga that has ended at `ended_at` expires.
    pub(super) fn expiry(&self, ended_at: WallTime) -> WallTime {
        self.clock.end_of(ended_at, self.config.retention).max(self.keeps_keys_until())
    }

    pub(super) fn on_hold_action(&mut self, id: RequestId, action: HoldAction, cx: &mut impl Context<Self>) {
        let outcome = match action {
            // In particular, `Lift` must not write `Cell::Recovered` to an ordinary store, which older
            // releases could then no longer open.
            _ if self.start_hold == StartHold::NeverRecovered => Err(Refusal::NotHeld),
            HoldAction::Cancel(key) => self.change(&key, cx, Self::cancel_held),
            HoldAction::Release(key) => self.release_family(&key, cx),
            HoldAction::Removed(_) => Err(Refusal::InvalidRemedy),
            HoldAction::Lift => {
                if self.holds_starts() {
                    self.record_lift(cx);
                }
                self.start_hold = StartHold::Lifted;
                self.persist_floors(cx);
                return cx.notify(Notice::Listed { id, sagas: Vec::new() });
            }
        };
        self.reply(id, outcome, cx);
    }

    pub(super) fn is_held(&self, key: &str) -> bool {
        self.saga_of(key).is_some_and(|saga| saga.is_held)
    }

    /// Records an operator's finding about step `name` of a held saga. If the finding is rejected, nothing is
    /// written.
    pub(super) fn record_finding(
        &mut self,
        key: &str,
        name: &str,
        remedy: Remedy,
        cx: &mut impl Context<Self>,
    ) -> Result<SagaId, Refusal> {
        let id = *self.keys.get(key).ok_or(Refusal::UnknownKey)?;
        let (saga, plan) = self.planned(id).ok_or(Refusal::UnknownPlan)?;
        let step = saga.step_named(name).ok_or(Refusal::UnknownStep)?;
        let child = self.families.child((id, step));
        let child_events = child.map(|child| self.settle_child(child, &remedy)).transpose()?;
        let events = match remedy {
            // Without its child, the step could not be compensated. The operator restores the child first.
            Remedy::Done(_) if plan.work(step) == Some(Work::Child) && child.is_none() => {
                return Err(Refusal::OutOfTurn);
            }
            Remedy::Done(result) => self.find_done(saga, plan, step, result)?,
            Remedy::Undone => saga.find_undone(plan, step)?,
            Remedy::WithoutEffect => saga.find_without_effect(plan, step)?,
            // Scripts retry every stuck step. That would allow another call of an at-most-once step, before
            // anybody has looked for the effect of the first.
            Remedy::Retry | Remedy::GiveUp => return Err(Refusal::Held),
        };
        // A crash may keep only the first few events. The saga is then still valid and held, and the operator
        // repeats the request.
        for (child, events) in child.into_iter().zip(child_events) {
            events.into_iter().for_each(|event| self.record(child, event, cx));
        }
        for event in events {
            self.record(id, event, cx);
        }
        self.advance(id, cx);
        Ok(id)
    }

    /// Checks that a finding about a step agrees with its `child`, which must have nothing left to do in that
    /// direction. Returns the events that pass the child's last steps, if they leave no trace.
    fn settle_child(&self, child: SagaId, remedy: &Remedy) -> Result<Vec<Event>, Refusal> {
        let (saga, plan) = self.planned(child).ok_or(Refusal::UnknownPlan)?;
        let direction = match remedy {
            Remedy::Done(_) => Action::Do,
            Remedy::Undone | Remedy::WithoutEffect => Action::Undo,
            Remedy::Retry | Remedy::GiveUp => return Err(Refusal::Held),
        };
        if saga.progress.direction() != direction || !saga.given_up.is_empty() {
            return Err(Refusal::InvalidRemedy);
        }
        Ok(saga.walk_to(plan, None)?.0)
    }

    /// The events that record that `step` has happened, with this `result`.
    fn find_done(
        &self,
        saga: &Workflow,
        plan: &Plan,
        step: StepId,
        result: Arc<[u8]>,
    ) -> Result<Vec<Event>, Refusal> {
        let stored = saga.step(step).and_then(|state| state.result.as_ref());
        let is_repeated = stored == Some(&result);
        let is_compensating = saga.progress.cause.is_some();
        if is_repeated && (is_compensating || saga.progress.done.contains(step)) {
            return Ok(Vec::new());
        }
        let mut events = if is_compensating {
            // The result is only kept for the undo. If the compensation will not visit the step, as with the
            // pivot, accepting the result would hide an effect that stays.
            let is_skipped = plan.step(step).is_none_or(|defined| saga.skips(defined));
            let will_be_undone = saga.progress.is_pending(&plan.definition, step) && !is_skipped;
            if !will_be_undone || stored.is_some() || plan.work(step) != Some(Work::Call) {
                return Err(Refusal::InvalidRemedy);
            }
            Vec::new()
        } else {
            saga.events_before_doing(plan, step)?
        };
        if !is_repeated {
            self.check_size(Some(saga), &result)?;
        }
        match plan.work(step) {
            Some(Work::Call | Work::Child) => events.push(Event::Done(step, result)),
            // `Event::Done` would claim that the step has an effect, which a signal has not.
            Some(Work::Signal(_) | Work::OptionalSignal(_)) => {
                events.extend([Event::Signalled(step, result), Event::Progress(Progress::Done(step))]);
            }
            Some(Work::Sleep(_)) | None => return Err(Refusal::InvalidRemedy),
        }
        Ok(events)
    }

    fn cancel_held(&self, id: SagaId) -> Result<Option<Event>, Refusal> {
        if self.sagas.get(&id).is_none_or(|saga| !saga.state.is_held) {
            return Err(Refusal::NotHeld);
        }
        // A finished child is compensated only together with its parent.
        if self.may_be_undone(id)
            && self.open_parent(id).is_some_and(|parent| parent.progress.cause.is_some())
        {
            return Ok(Some(Event::compensate(Cause::Cancelled)));
        }
        self.cancel(id)
    }

    /// Releases the saga with this `key` and all sagas below it, or none of them.
    fn release_family(&mut self, key: &str, cx: &mut impl Context<Self>) -> Result<SagaId, Refusal> {
        let id = *self.keys.get(key).ok_or(Refusal::UnknownKey)?;
        if self.is_held(key) && self.open_parent(id).is_some_and(|parent| parent.is_held) {
            return Err(Refusal::BelongsToParent);
        }
        let family = self.families.with_descendants(id);
        let events = family.iter().map(|member| self.release(*member)).collect::<Result<Vec<_>, _>>()?;
        // Record the root last. If a crash keeps only some records, it is still held, and the operator repeats
        // the request.
        for (member, event) in family.iter().zip(events).rev() {
            event.into_iter().for_each(|event| self.record(*member, event, cx));
        }
        for member in family {
            self.advance(member, cx);
        }
        Ok(id)
    }

    fn release(&self, id: SagaId) -> Result<Option<Event>, Refusal> {
        if self.sagas.get(&id).is_none_or(|saga| !saga.state.is_held) {
            return Ok(None);
        }
        let (_, plan) = self.planned(id).ok_or(Refusal::UnknownPlan)?;
        // Signals were rejected during the hold, so their timeouts start again. Sleeps keep their times.
        let is_renewed = |step: &StepId| !matches!(plan.work(*step), Some(Work::Sleep(_)));
        let renewed = plan.definition.all_steps().iter().filter(is_renewed).collect();
        Ok(Some(Event::Released { at: self.clock.now, renewed }))
    }
}

impl Workflow {
    /// The events that record that the compensation of `step` has happened.
    fn find_undone(&self, plan: &Plan, step: StepId) -> Result<Vec<Event>, Refusal> {
        if self.progress.cause.is_none() {
            return Err(Refusal::InvalidRemedy);
        }
        if !self.progress.steps_with_possible_effect(&plan.definition).contains(step) {
            return Ok(Vec::new());
        }
        let (mut events, _) = self.walk_to(plan, Some(step))?;
        events.push(Event::Progress(Progress::Undone(step)));
        Ok(events)
    }

    /// The events that record that the pivot `step` has no effect, and start the compensation.
    fn find_without_effect(&self, plan: &Plan, step: StepId) -> Result<Vec<Event>, Refusal> {
        if plan.definition.pivot() != Some(step) {
            return Err(Refusal::InvalidRemedy);
        }
        if self.progress.cause.is_some() {
            return Ok(Vec::new());
        }
        let mut events = self.events_before_doing(plan, step)?;
        events.push(Event::Progress(Progress::Refused(step)));
        Ok(events)
    }

    /// The events that bring a saga that runs forward to the turn of `step`. Fails if the step is already
    /// settled, or would be skipped.
    pub(super) fn events_before_doing(&self, plan: &Plan, step: StepId) -> Result<Vec<Event>, Refusal> {
        if self.progress.done.union(self.given_up).contains(step) {
            return Err(Refusal::InvalidRemedy);
        }
        let (events, saga) = self.walk_to(plan, Some(step))?;
        if plan.step(step).is_none_or(|defined| saga.skips(defined)) {
            return Err(Refusal::InvalidRemedy);
        }
        Ok(events)
    }

    /// The events that make it the turn of `target` in the saga's direction, and the state after them.
    /// Without a `target`, they pass all remaining steps.
    ///
    /// Steps must be recorded in order, or recovery would reject the saga (`SagaState::check`). We pass the
    /// steps before `target` that leave no trace in another system, because the operator cannot find those.
    /// Any other step needs a finding of its own first.
    fn walk_to(&self, plan: &Plan, target: Option<StepId>) -> Result<(Vec<Event>, Self), Refusal> {
        let mut saga = self.clone();
        let mut events = Vec::new();
        let is_there = |turn: StepSet| target.map_or_else(|| turn.is_empty(), |target| turn.contains(target));
        while !is_there(saga.progress.steps_in_turn(&plan.definition)) {
            let mut turn = saga.progress.steps_to_call(&plan.definition).iter();
            let event = turn.find_map(|step| saga.event_to_pass(plan, step, target));
            let event = event.ok_or(Refusal::OutOfTurn)?;
            // As in `Engine::record`, a skipped step loses its early signal, which later conditions may test.
            if let Some(step) = saga.signal_skipped_by(&event, plan) {
                saga.discard_signal(step);
            }
            saga.apply(&event);
            events.push(event);
        }
        Ok((events, saga))
    }

    /// The event that passes `step`, if `target` has to wait for it and it needs no finding.
    fn event_to_pass(&self, plan: &Plan, step: StepId, target: Option<StepId>) -> Option<Event> {
        let defined = plan.step(step)?;
        let state = self.step(step)?;
        if self.progress.direction() == Action::Undo {
            let needs_no_undo = !state.may_have_effect || defined.lacks_undo && defined.work != Work::Child;
            let passes = needs_no_undo && target.is_none_or(|target| plan.depends_on(step, target));
            return passes.then_some(Event::Progress(Progress::Undone(step)));
        }
        let needs_finding = match defined.work {
            Work::Call | Work::Child => true,
            Work::Signal(_) => state.result.is_none(),
            Work::Sleep(_) | Work::OptionalSignal(_) => false,
        };
        let passes = (self.skips(defined) || !needs_finding)
            && target.is_none_or(|target| plan.depends_on(target, step));
        passes.then_some(Event::Progress(Progress::Done(step)))
    }
}
