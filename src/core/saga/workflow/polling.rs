//! Polling: a step answers "not yet", and is called again after a *pause*. The application can cut the pause
//! short with a *wake* (`Command::wake`).
//!
//! Neither has an event type of its own. We record them with events that older releases already understand,
//! so polling works during a rolling upgrade. A pause is stored like a backoff, in the step's `wakes_at`, but
//! without a failed attempt. A wake sets `wakes_at` to [`WOKEN`]. Each call clears `wakes_at`, so if a
//! running step has it set, the step was woken during that call.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::failures::NOT_YET;
use super::{Command, Engine, Entry, Event, MAX_NAME_BYTES, Refusal, WallTime, Work, Workflow};
use crate::id::RequestId;
use crate::machine::Context;
use crate::saga::{Event as Progress, Kind, SagaId, StepId};
use crate::versions::ADAPTIVE_LEVEL;

/// A wake travels as a `Command::Signal` with this reserved step name. The name is longer than any step's may
/// be, so an older release cannot mistake it for a real signal.
pub(super) const WAKE_SIGNAL: &[u8] = &[b'*'; MAX_NAME_BYTES + 1];

/// The `wakes_at` of a step that was woken. This time is in the past on every clock, including that of a
/// future leader.
const WOKEN: WallTime = WallTime(0);

impl Command {
    /// Ends the pause of a step or a compensation that has answered [`NotYet`](super::Returned::NotYet). If its call is running and
    /// gives that answer, the next call follows at once. That call goes before the others that are queued for the step. In any other
    /// state of the step, the command is accepted and changes nothing.
    ///
    /// The command is a [`Signal`](Self::Signal) with a reserved name.
    #[must_use]
    pub fn wake(id: RequestId, key: Arc<str>, step: &str) -> Self {
        let signal = str::from_utf8(WAKE_SIGNAL).unwrap_or_default();
        Self::Signal { id, key, step: signal.into(), value: step.as_bytes().into(), unfit: Vec::new() }
    }
}

impl Workflow {
    /// `wakes_at` also holds the end of a backoff after a failure, which is no pause. A wake must not cut that
    /// short, or frequent wakes could use up all attempts during a brief outage.
    fn has_pause(&self, step: StepId) -> bool {
        self.step(step).is_some_and(|state| state.wakes_at.is_some())
            && self.progress.failed_attempts.get(step) == 0
    }

    pub(super) fn is_woken(&self, step: StepId) -> bool {
        self.step(step).is_some_and(|state| state.wakes_at == Some(WOKEN))
    }
}

impl Engine {
    /// Finishes a call that has answered "not yet", and schedules the step's next call after `pause`.
    pub(super) fn begin_pause(
        &mut self,
        (id, step): (SagaId, StepId),
        pause: Duration,
        cx: &mut impl Context<Self>,
    ) {
        let Some((saga, plan)) = self.planned(id) else { return };
        let (Some(state), Some(defined)) = (saga.step(step), plan.step(step)) else { return };
        // Clamp the pause. Polling uses up no attempts, so a zero pause would be an endless busy loop. And
        // `due_for_call` would take a pause above `max_backoff` as recorded under a wrong clock, and skip it.
        let pause = pause.max(defined.policy.backoff).min(defined.policy.max_backoff);
        let is_woken = state.wakes_at.is_some();
        // If the saga started to compensate while this call was running, don't make the undo wait for the
        // pause.
        let has_turned = state.running != Some(saga.progress.direction());
        let pause = if has_turned { Duration::ZERO } else { pause };
        let ends_at = if is_woken { WOKEN } else { self.clock.now.after(pause) };
        // A crash may tear this record and keep only the first few events. They are ordered so that any
        // prefix costs the step at most one restart, like any other crash during the call, and nothing more.
        let events = [
            // Finishes the running call, and notes that it may have had an effect.
            Event::Interrupted(step),
            // No call is running any more, so this counts no failed attempt. It only sets the step's error to
            // `NOT_YET`.
            Event::Failed(step, saga.error_after(step, NOT_YET), ends_at),
            // Resets the step's counts of failed attempts and restarts.
            Event::Progress(Progress::Unstuck(step)),
            Event::WaitsUntil(step, ends_at),
        ];
        let Some(saga) = self.sagas.get_mut(&id) else { return };
        let saga = Arc::make_mut(&mut saga.state);
        events.iter().for_each(|event| saga.apply(event));
        // We could instead append the saga's whole state as one entry, but that would write its input and all
        // results again on every poll.
        self.journal.append_events(events.map(|event| Entry::Event(id, event)), cx);
    }

    /// Gives up the step `name` for an operator if it is polling, although it is not stuck. Only its function
    /// could otherwise end the wait of a pivot, a later step or a compensation.
    pub(super) fn stop_polling(&mut self, key: &str, name: &str, cx: &mut impl Context<Self>) {
        let Some(&id) = self.keys.get(key) else { return };
        // A deadline that has passed comes first.
        self.advance(id, cx);
        let Some(step) = self.polling_step(id, name) else { return };
        if self.sagas.get(&id).and_then(|saga| saga.state.step(step)?.running).is_some() {
            let has_timed_out = false;
            self.abandon_call((id, step), has_timed_out, cx);
            self.lanes.end((id, step), self.clock.now);
            self.interrupt(id, step, cx);
        }
        self.record(id, Event::Progress(Progress::Stuck(step)), cx);
        // Do not advance the saga in between, or a waiting caller would be told that it is stuck.
        self.record(id, Event::GivenUp(step), cx);
    }

    /// The step `name`, if it is pausing, waits for a retry, or is running again after a pause.
    fn polling_step(&self, id: SagaId, name: &str) -> Option<StepId> {
        let (saga, plan) = self.planned(id)?;
        let step = saga.step_named(name).filter(|step| plan.work(*step).is_some_and(Work::has_function))?;
        let state = saga.step(step)?;
        let polls = match state.running {
            Some(action) => action == saga.progress.direction() && state.error.as_deref() == Some(NOT_YET),
            // After a failure, `NotSent` can repeat for ever without using up an attempt.
            None => saga.has_pause(step) || saga.progress.failed_attempts.get(step) > 0,
        };
        let may_be_stuck = self.level >= ADAPTIVE_LEVEL
            || saga.progress.cause.is_some()
            || plan.step(step)?.kind != Kind::Compensatable;
        (polls && may_be_stuck && saga.progress.steps_to_call(&plan.definition).contains(step))
            .then_some(step)
    }

    /// The event that wakes the step `name`, if the step is pausing, or is running and may yet answer "not
    /// yet". Otherwise there is nothing to wake, and this returns `Ok(None)`.
    pub(super) fn wake(&self, id: SagaId, name: &[u8]) -> Result<Option<Event>, Refusal> {
        let (saga, plan) = self.planned(id).ok_or(Refusal::UnknownPlan)?;
        let step = str::from_utf8(name).ok().and_then(|name| saga.step_named(name));
        let step = step
            .filter(|step| plan.work(*step).is_some_and(Work::has_function))
            .ok_or(Refusal::UnknownStep)?;
        let state = saga.step(step).ok_or(Refusal::UnknownStep)?;
        if !saga.progress.steps_to_call(&plan.definition).contains(step) || state.wakes_at == Some(WOKEN) {
            return Ok(None);
        }
        Ok((saga.has_pause(step) || state.running.is_some()).then_some(Event::WaitsUntil(step, WOKEN)))
    }
}
