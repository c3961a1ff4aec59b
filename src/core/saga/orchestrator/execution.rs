//! Calls services: decides which steps to call now, retries them with backoff, and gives up when attempts are used up.

use alloc::vec::Vec;

use crate::Payload;
use crate::machine::Context;
use crate::saga::attempts::AfterFailure;
use crate::saga::progress::Saga;
use crate::saga::{
    Action, Attempt, Call, Cause, Definition, Event, IdempotencyKey, Message, Notice, Orchestrator, SagaId,
    Step, StepId, Timer,
};
use crate::time::Delay;

impl<D: Payload> Orchestrator<D> {
    /// Continues all sagas after a restart. We do not know what became of the calls that were in flight, so
    /// we make them again. We also repeat the notices that the crash may have lost.
    pub(super) fn resume(&mut self, cx: &mut impl Context<Self>) {
        for id in self.sagas.keys().copied().collect::<Vec<_>>() {
            self.resume_saga(id, cx);
        }
    }

    fn resume_saga(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        let Some(Saga { state, .. }) = self.sagas.get(&id) else { return };
        let Some(plan) = self.definition(id) else {
            let (definition, version) = (state.definition, state.version);
            return cx.notify(Notice::DefinitionMissing { saga: id, definition, version });
        };
        for step in state.stuck.iter() {
            cx.notify(Notice::Stuck { saga: id, step, action: state.direction() });
        }
        if let Some(deadline) = plan.deadline().filter(|_| state.can_start_compensation(plan)) {
            cx.set_timer(Timer::Deadline { saga: id }, Delay::exactly(deadline));
        }
        self.advance(id, true, cx);
    }

    /// Calls all steps that are due and have no attempt in progress, or tells the application that the saga
    /// has ended. Set `maybe_called` if these steps may have been called before, so that a step whose policy
    /// says so is probed first.
    pub(super) fn advance(&mut self, id: SagaId, maybe_called: bool, cx: &mut impl Context<Self>) {
        let (Some(saga), Some(plan)) = (self.sagas.get(&id), self.definition(id)) else { return };
        if let Some(end) = saga.state.end(plan) {
            cx.cancel_timer(Timer::Deadline { saga: id });
            return cx.notify(Notice::Ended { saga: id, end });
        }
        let due = saga.state.steps_to_call(plan).difference(saga.attempts.active_steps());
        for step in due.iter() {
            self.start_attempt(id, step, maybe_called, cx);
        }
    }

    /// Starts an attempt to do or undo a step, depending on the saga's direction.
    fn start_attempt(&mut self, id: SagaId, step: StepId, maybe_called: bool, cx: &mut impl Context<Self>) {
        let Some((saga, what)) = self.saga_and_step(id, step) else { return };
        self.send(id, step, what.first_action(saga.state.direction(), maybe_called), cx);
    }

    pub(super) fn send(&mut self, id: SagaId, step: StepId, action: Action, cx: &mut impl Context<Self>) {
        let Some((saga, what)) = self.saga_and_step(id, step) else { return };
        let call = Call {
            key: IdempotencyKey { owner: self.me, saga: id, step },
            epoch: self.epoch,
            attempt: saga.state.failed_attempts.get(step),
            action,
            low_watermark: self.low_watermark(),
            task: what.task,
            input: saga.state.input.clone(),
        };
        // `notify` and `send` hold the call back until the record that made the step due is fsynced.
        // Otherwise we could crash, forget that the step may have had an effect, and never undo it.
        if what.service == self.me {
            cx.notify(Notice::Call(call));
        } else {
            cx.send(what.service, Message::Call(call));
        }
        cx.set_timer(Timer::Step { saga: id, step }, what.policy.timeout);
        self.set_attempt(id, step, Attempt::InFlight(action));
    }

    /// The lowest saga id that a future call may carry. All sagas below it were forgotten and cannot be begun
    /// again, so services may delete the idempotency keys of those sagas.
    pub(super) fn low_watermark(&self) -> SagaId {
        let next = self.highest_forgotten.map_or(SagaId(0), |upto| SagaId(upto.0.saturating_add(1)));
        self.sagas.keys().next().map_or(next, |first| next.min(*first))
    }

    /// Sets the current attempt at a step and returns the previous one.
    fn set_attempt(&mut self, id: SagaId, step: StepId, attempt: Attempt) -> Attempt {
        self.sagas.get_mut(&id).map_or(Attempt::Idle, |saga| saga.attempts.set(step, attempt))
    }

    /// Ends the current attempt at a step, if there is one, and cancels its timer.
    pub(super) fn end_attempt(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) {
        if self.set_attempt(id, step, Attempt::Idle) != Attempt::Idle {
            cx.cancel_timer(Timer::Step { saga: id, step });
        }
    }

    /// Records `event`, which starts the compensation, and begins to undo steps. We do not wait for the calls
    /// in flight: their steps are undone under the same idempotency key, which also stops the service from
    /// carrying out a call that arrives later.
    pub(super) fn start_compensation(&mut self, id: SagaId, event: Event, cx: &mut impl Context<Self>) {
        let Some(active) = self.sagas.get(&id).map(|saga| saga.attempts.active_steps()) else { return };
        self.record(id, event, cx);
        active.iter().for_each(|step| self.end_attempt(id, step, cx));
        cx.cancel_timer(Timer::Deadline { saga: id });
        if let Some(cause) = self.sagas.get(&id).and_then(|saga| saga.state.cause) {
            cx.notify(Notice::CompensationStarted { saga: id, cause });
        }
        self.advance(id, true, cx);
    }

    pub(super) fn on_step_timer(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) {
        self.sagas.focus(id);
        match self.attempt(id, step) {
            // The attempt timed out: its outcome is unknown.
            Attempt::InFlight(_) => self.on_attempt_failed(id, step, cx),
            Attempt::Backoff => self.start_attempt(id, step, true, cx),
            Attempt::Idle => {}
        }
    }

    pub(super) fn on_deadline(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        let (Some(saga), Some(plan)) = (self.sagas.get(&id), self.definition(id)) else { return };
        if plan.deadline().is_some() && saga.state.can_start_compensation(plan) {
            self.start_compensation(id, Event::CompensationStarted(Cause::DeadlineExceeded), cx);
        }
    }

    /// Handles an attempt without a known result: schedules the next attempt, or gives up if none is left.
    pub(super) fn on_attempt_failed(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) {
        let Some((saga, what)) = self.saga_and_step(id, step) else { return };
        let failed_attempts = saga.state.failed_attempts.get(step).saturating_add(1);
        match what.after_failure(saga.state.direction(), failed_attempts) {
            AfterFailure::Retry(wait) => {
                self.set_attempt(id, step, Attempt::Backoff);
                self.record(id, Event::AttemptFailed(step, failed_attempts), cx);
                cx.set_timer(Timer::Step { saga: id, step }, wait);
            }
            AfterFailure::Compensate => {
                self.start_compensation(id, Event::CompensationStarted(Cause::Exhausted(step)), cx);
            }
            AfterFailure::Stuck => self.mark_stuck(id, step, cx),
        }
    }

    /// Marks a step as stuck until an operator resolves it, and notifies the operator.
    pub(super) fn mark_stuck(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) {
        let Some(action) = self.sagas.get(&id).map(|saga| saga.state.direction()) else { return };
        self.end_attempt(id, step, cx);
        self.record(id, Event::Stuck(step), cx);
        cx.notify(Notice::Stuck { saga: id, step, action });
    }

    /// The definition that saga `id` runs. `None` if the saga is unknown, or if its definition is missing
    /// from the configuration or has changed, which pauses the saga.
    pub(super) fn definition(&self, id: SagaId) -> Option<&Definition> {
        self.config.definitions.get(self.sagas.get(&id)?.definition_index?)
    }

    fn saga_and_step(&self, id: SagaId, step: StepId) -> Option<(&Saga<D>, &Step)> {
        Some((self.sagas.get(&id)?, self.definition(id)?.step(step)?))
    }
}
