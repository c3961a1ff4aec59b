//! Reacts to new facts about a saga: takes decisions, calls steps, publishes; retries failed attempts with backoff.

use alloc::vec::Vec;

use super::progress::{Event, Saga};
use super::publish::UnacknowledgedByPeer;
use super::{Call, GlobalSagaId, Notice, Participant, Timer};
use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::saga::attempts::AfterFailure;
use crate::saga::{Action, Attempt, Cause, Definition, Step, StepId};
use crate::time::Delay;

/// What was true of a saga before a change. `react` compares it with the new state, so that it emits only the
/// notices and events that the change has caused.
#[derive(Default)]
pub(super) struct StateBefore {
    pub(super) compensating: bool,
    pub(super) ended: bool,
    pub(super) unacknowledged: UnacknowledgedByPeer,
    /// Whether steps that are called now may have been called before.
    pub(super) maybe_called: bool,
    /// A peer whose event caused the change. It gets a reply even if we have no new facts for it.
    pub(super) reply_to: Option<NodeId>,
}

impl<D: Payload> Participant<D> {
    /// Captures the state of a saga before a change, for a later call of `react`.
    pub(super) fn state_before(&self, name: GlobalSagaId) -> StateBefore {
        let compensating = self.sagas.get(&name).is_some_and(|saga| saga.state.facts.is_compensating());
        let (ended, unacknowledged) = (self.end(name).is_some(), self.unacknowledged(name));
        StateBefore { compensating, ended, unacknowledged, maybe_called: false, reply_to: None }
    }

    /// Records an event and reacts to it.
    pub(super) fn record_and_react(&mut self, name: GlobalSagaId, event: Event, cx: &mut impl Context<Self>) {
        let before = self.state_before(name);
        self.record(name, event, cx);
        self.react(name, before, cx);
    }

    /// Acts on a change of a saga's facts: calls the steps that have become due, notifies the application,
    /// and publishes to peers. We record our own decisions first, so that these effects wait until the
    /// decisions are fsynced.
    pub(super) fn react(&mut self, name: GlobalSagaId, before: StateBefore, cx: &mut impl Context<Self>) {
        self.decide(name, cx);
        let Some(cause) = self.sagas.get(&name).map(|saga| saga.state.facts.cause) else { return };
        if let Some(cause) = cause.filter(|_| !before.compensating) {
            self.start_compensation(name, cause, cx);
        }
        self.advance(name, before.maybe_called, cx);
        if let Some(end) = self.end(name).filter(|_| !before.ended) {
            cx.cancel_timer(Timer::Deadline { saga: name });
            // Notify before we publish. Once the initiator hears that we know the end, it may tell us to forget
            // the saga, and a restart would then not repeat a notice that a crash has lost.
            cx.notify(Notice::Ended { saga: name, end });
        }
        self.publish(name, &before.unacknowledged, before.reply_to, cx);
    }

    /// Records every decision about our own steps that follows from the facts (see `SagaState::decision`).
    /// Each one gives up a step or marks it as without effect, which can happen only once per step, so the
    /// loop terminates.
    fn decide(&mut self, name: GlobalSagaId, cx: &mut impl Context<Self>) {
        while let (Some(saga), Some(plan)) = (self.sagas.get(&name), self.definition(name)) {
            let Some(event) = saga.state.decision(plan, saga.own_steps) else { return };
            self.record(name, event, cx);
        }
    }

    /// Switches to compensation. We stop waiting for the calls in flight: their steps are undone under the
    /// same idempotency key, whatever became of those calls.
    fn start_compensation(&mut self, name: GlobalSagaId, cause: Cause, cx: &mut impl Context<Self>) {
        let active = self.sagas.get(&name).map(|saga| saga.attempts.active_steps()).unwrap_or_default();
        active.iter().for_each(|step| self.end_attempt(name, step, cx));
        cx.cancel_timer(Timer::Deadline { saga: name });
        cx.notify(Notice::CompensationStarted { saga: name, cause });
    }

    /// Calls all steps that are due and have no current attempt.
    fn advance(&mut self, name: GlobalSagaId, maybe_called: bool, cx: &mut impl Context<Self>) {
        let (Some(saga), Some(plan)) = (self.sagas.get(&name), self.definition(name)) else { return };
        let due = saga.state.steps_to_call(plan, saga.own_steps).difference(saga.attempts.active_steps());
        for step in due.iter() {
            self.start_attempt(name, step, maybe_called, cx);
        }
    }

    /// Starts an attempt to do or undo a step, depending on the saga's direction.
    fn start_attempt(
        &mut self,
        name: GlobalSagaId,
        step: StepId,
        maybe_called: bool,
        cx: &mut impl Context<Self>,
    ) {
        let Some((saga, what)) = self.saga_and_step(name, step) else { return };
        self.call(name, step, what.first_action(saga.state.direction(), maybe_called), cx);
    }

    pub(super) fn call(
        &mut self,
        name: GlobalSagaId,
        step: StepId,
        action: Action,
        cx: &mut impl Context<Self>,
    ) {
        let Some((saga, what)) = self.saga_and_step(name, step) else { return };
        let (attempt, input) = (saga.state.failed_attempts.get(step), saga.state.input.clone());
        // `notify` holds the call back until the record that made the step due is fsynced. Otherwise we could
        // crash, forget that the step may have had an effect, and never undo it.
        cx.notify(Notice::Call(Call { key: name.key(step), attempt, action, task: what.task, input }));
        cx.set_timer(Timer::Step { saga: name, step }, what.policy.timeout);
        self.set_attempt(name, step, Attempt::InFlight(action));
    }

    /// Sets the current attempt at a step and returns the previous one.
    fn set_attempt(&mut self, name: GlobalSagaId, step: StepId, attempt: Attempt) -> Attempt {
        self.sagas.get_mut(&name).map_or(Attempt::Idle, |saga| saga.attempts.set(step, attempt))
    }

    /// Ends the current attempt at a step, if there is one, and cancels its timer.
    pub(super) fn end_attempt(&mut self, name: GlobalSagaId, step: StepId, cx: &mut impl Context<Self>) {
        if self.set_attempt(name, step, Attempt::Idle) != Attempt::Idle {
            cx.cancel_timer(Timer::Step { saga: name, step });
        }
    }

    pub(super) fn on_step_timer(&mut self, name: GlobalSagaId, step: StepId, cx: &mut impl Context<Self>) {
        match self.attempt(name, step) {
            // The attempt timed out: its outcome is unknown.
            Attempt::InFlight(_) => self.on_attempt_failed(name, step, cx),
            Attempt::Backoff => self.start_attempt(name, step, true, cx),
            Attempt::Idle => {}
        }
    }

    pub(super) fn on_deadline(&mut self, name: GlobalSagaId, cx: &mut impl Context<Self>) {
        let limited = self.definition(name).is_some_and(|plan| plan.deadline().is_some());
        if limited && name.initiator == self.me && self.can_request_cancel(name) {
            self.record_and_react(name, Event::CancelRequested(Cause::DeadlineExceeded), cx);
        }
    }

    /// Whether the initiator may still request a cancellation, as far as it knows: it has not done so, the saga is not
    /// being compensated, and neither the pivot nor the whole saga is done.
    pub(super) fn can_request_cancel(&self, name: GlobalSagaId) -> bool {
        let (Some(saga), Some(plan)) = (self.sagas.get(&name), self.definition(name)) else { return false };
        let facts = &saga.state.facts;
        let decided = plan.pivot().is_some_and(|pivot| facts.done.contains(pivot));
        facts.cancel_requested.is_none() && !facts.is_compensating() && !decided && facts.end(plan).is_none()
    }

    /// Handles an attempt without a known result: schedules the next attempt, or gives up if none is left.
    pub(super) fn on_attempt_failed(
        &mut self,
        name: GlobalSagaId,
        step: StepId,
        cx: &mut impl Context<Self>,
    ) {
        let Some((saga, what)) = self.saga_and_step(name, step) else { return };
        let failed_attempts = saga.state.failed_attempts.get(step).saturating_add(1);
        match what.after_failure(saga.state.direction(), failed_attempts) {
            AfterFailure::Retry(wait) => {
                self.set_attempt(name, step, Attempt::Backoff);
                self.record(name, Event::AttemptFailed(step, failed_attempts), cx);
                cx.set_timer(Timer::Step { saga: name, step }, wait);
            }
            AfterFailure::Compensate => {
                self.record_and_react(name, Event::GivenUp(step, Cause::Exhausted(step)), cx);
            }
            AfterFailure::Stuck => self.mark_stuck(name, step, cx),
        }
    }

    /// Marks a step as stuck until an operator resolves it, and notifies the operator.
    pub(super) fn mark_stuck(&mut self, name: GlobalSagaId, step: StepId, cx: &mut impl Context<Self>) {
        let Some(action) = self.sagas.get(&name).map(|saga| saga.state.direction()) else { return };
        self.end_attempt(name, step, cx);
        self.record(name, Event::Stuck(step), cx);
        cx.notify(Notice::Stuck { saga: name, step, action });
    }

    /// Continues all sagas after a restart. We do not know what became of the calls that were in flight, so
    /// we make them again. We also repeat the events and notices that the crash may have lost.
    pub(super) fn resume(&mut self, cx: &mut impl Context<Self>) {
        // We may have crashed after persisting a low watermark but before the application received its
        // notice, so report each one again.
        for (initiator, low_watermark) in &self.low_watermarks {
            cx.notify(Notice::Forgotten { initiator: *initiator, low_watermark: *low_watermark });
        }
        for name in self.sagas.keys().copied().collect::<Vec<_>>() {
            self.resume_saga(name, cx);
        }
        self.forget_finished(cx);
    }

    fn resume_saga(&mut self, name: GlobalSagaId, cx: &mut impl Context<Self>) {
        let Some(Saga { state, .. }) = self.sagas.get(&name) else { return };
        let Some(plan) = self.definition(name) else {
            let (definition, version) = (state.definition, state.version);
            return cx.notify(Notice::DefinitionMissing { saga: name, definition, version });
        };
        for step in state.stuck.iter() {
            cx.notify(Notice::Stuck { saga: name, step, action: state.direction() });
        }
        if name.initiator == self.me {
            self.arm_deadline(name, plan, cx);
        }
        self.react(name, StateBefore { maybe_called: true, ..StateBefore::default() }, cx);
    }

    pub(super) fn arm_deadline(&self, name: GlobalSagaId, plan: &Definition, cx: &mut impl Context<Self>) {
        if let Some(deadline) = plan.deadline().filter(|_| self.can_request_cancel(name)) {
            cx.set_timer(Timer::Deadline { saga: name }, Delay::exactly(deadline));
        }
    }

    /// The definition that saga `name` runs. `None` if the saga is unknown, or if its definition is missing
    /// from the configuration or has changed, which pauses the saga.
    pub(super) fn definition(&self, name: GlobalSagaId) -> Option<&Definition> {
        self.config.definitions.get(self.sagas.get(&name)?.definition_index?)
    }

    fn saga_and_step(&self, name: GlobalSagaId, step: StepId) -> Option<(&Saga<D>, &Step)> {
        Some((self.sagas.get(&name)?, self.definition(name)?.step(step)?))
    }
}
