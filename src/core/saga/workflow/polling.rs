//! Polling: a step answers "not yet", and is called again after a pause or a wake.
//!
//! Both are recorded as events that every release applies alike, so they need no level. A pause is a backoff without a failed attempt.
//! A wake moves its end to [`WOKEN`]. Each call clears that time, so a running step that has one was woken during its call.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::failures::NOT_YET;
use super::{Command, Engine, Entry, Event, MAX_NAME_BYTES, Refusal, WallTime, Work};
use crate::id::RequestId;
use crate::machine::Context;
use crate::saga::{Event as Progress, SagaId, StepId};

/// The name of the signal that carries a wake. It is too long for a step, so no release can take it for a real signal.
pub(super) const WAKE_SIGNAL: &[u8] = &[b'*'; MAX_NAME_BYTES + 1];

/// This time has passed on every clock, also on that of the next leader.
const WOKEN: WallTime = WallTime(0);

impl Command {
    /// Ends the pause of a step or a compensation that has answered [`NotYet`](super::Returned::NotYet). If its call is running and
    /// gives that answer, the next call follows at once. In any other state of the step, the command is accepted and changes nothing.
    ///
    /// The command is a [`Signal`](Self::Signal) with a reserved name. An engine before 0.1.3 refuses it.
    #[must_use]
    pub fn wake(id: RequestId, key: Arc<str>, step: &str) -> Self {
        let signal = str::from_utf8(WAKE_SIGNAL).unwrap_or_default();
        Self::Signal { id, key, step: signal.into(), value: step.as_bytes().into(), unfit: Vec::new() }
    }
}

impl Engine {
    /// Ends a call that has answered "not yet".
    pub(super) fn begin_pause(
        &mut self,
        (id, step): (SagaId, StepId),
        pause: Duration,
        cx: &mut impl Context<Self>,
    ) {
        let Some((saga, plan)) = self.planned(id) else { return };
        let (Some(state), Some(defined)) = (saga.step(step), plan.step(step)) else { return };
        // No limit of attempts ends a busy loop. And a pause beyond the longest backoff would count as the sign of a wrong clock.
        let pause = pause.max(defined.policy.backoff).min(defined.policy.max_backoff);
        let is_woken = state.wakes_at.is_some();
        // The compensation may have started during this call of the step, and must not wait for its pause.
        let has_turned = state.running != Some(saga.progress.direction());
        let ends_at = if is_woken || has_turned { WOKEN } else { self.clock.now.after(pause) };
        // A crash may retain only the first events. In this order, that costs at most a restart, as any crash during the call does.
        let events = [
            // Ends the call with an unknown outcome.
            Event::Interrupted(step),
            // Without a running call, this only replaces the error.
            Event::Failed(step, saga.error_after(step, NOT_YET), ends_at),
            // Resets the attempts and the restarts.
            Event::Progress(Progress::Unstuck(step)),
            Event::WaitsUntil(step, ends_at),
        ];
        let Some(saga) = self.sagas.get_mut(&id) else { return };
        let saga = Arc::make_mut(&mut saga.state);
        events.iter().for_each(|event| saga.apply(event));
        // A copy of the saga would be one entry, but repeat all its values in each round.
        self.journal.append_events(events.map(|event| Entry::Event(id, event)), cx);
    }

    /// The event that wakes the step `name`, if it has a pause or may begin one.
    pub(super) fn wake(&self, id: SagaId, name: &[u8]) -> Result<Option<Event>, Refusal> {
        let (saga, plan) = self.planned(id).ok_or(Refusal::UnknownPlan)?;
        let step = str::from_utf8(name).ok().and_then(|name| saga.step_named(name));
        let step = step.filter(|step| plan.work(*step) == Some(Work::Call)).ok_or(Refusal::UnknownStep)?;
        let state = saga.step(step).ok_or(Refusal::UnknownStep)?;
        if !saga.progress.steps_to_call(&plan.definition).contains(step) || state.wakes_at == Some(WOKEN) {
            return Ok(None);
        }
        // If wakes ended a backoff, they could use up all attempts during a short outage.
        let has_pause = state.wakes_at.is_some() && saga.progress.failed_attempts.get(step) == 0;
        Ok((has_pause || state.running.is_some()).then_some(Event::WaitsUntil(step, WOKEN)))
    }
}
