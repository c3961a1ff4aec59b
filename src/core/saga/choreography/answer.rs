//! Handles the application's answers to calls, which may arrive late, duplicated or out of order.
//!
//! A final result (`Done`, `Refused`, `Undone`) describes the step's idempotency key, not one attempt. So we
//! accept it even if it answers an earlier attempt, or a call from before a restart. `Unseen`, `RetryLater`
//! and a refused undo describe only one attempt, so we ignore them unless that attempt is still in flight.

use super::progress::Event;
use super::receive::reject;
use super::{Answer, GlobalSagaId, Participant, Rejection};
use crate::Payload;
use crate::machine::Context;
use crate::saga::{Action, Attempt, Cause, Kind, Outcome, StepId};

impl<D: Payload> Participant<D> {
    pub(super) fn on_answer(&mut self, answer: Answer, cx: &mut impl Context<Self>) {
        let (name, step) =
            (GlobalSagaId { initiator: answer.key.owner, saga: answer.key.saga }, answer.key.step);
        let taken = self.check_answer(name, step).and_then(|kept| match (answer.action, answer.outcome) {
            _ if !kept => Ok(()),
            (Action::Do | Action::Probe, Outcome::Done) => self.on_done(name, step, cx),
            (Action::Do | Action::Probe, Outcome::Refused) => self.on_refused(name, step, cx),
            (Action::Undo, Outcome::Undone) => self.on_undone(name, step, cx),
            (Action::Probe, Outcome::Unseen) => {
                if self.is_for_current_attempt(name, &answer) {
                    self.call(name, step, Action::Do, cx);
                }
                Ok(())
            }
            (_, Outcome::RetryLater) | (Action::Undo, Outcome::Refused) => {
                if self.is_for_current_attempt(name, &answer) {
                    self.on_attempt_failed(name, step, cx);
                }
                Ok(())
            }
            _ => Err(Rejection::UnexpectedAnswer),
        });
        if let Err(reason) = taken {
            reject(self.me, reason, cx);
        }
    }

    /// Checks that an answer names a step of this participant. `Ok(false)` if its saga was forgotten.
    fn check_answer(&self, name: GlobalSagaId, step: StepId) -> Result<bool, Rejection> {
        let Some(saga) = self.sagas.get(&name) else {
            // The application may answer after the saga has ended and been forgotten. That is no error.
            let over = name.saga < self.low_watermark(name.initiator);
            return if over { Ok(false) } else { Err(Rejection::UnknownSaga) };
        };
        if saga.definition_index.is_none() {
            return Err(Rejection::UnknownDefinition);
        }
        if saga.own_steps.contains(step) { Ok(true) } else { Err(Rejection::UnknownStep) }
    }

    /// Whether `answer` belongs to the call that is in flight for its step. Attempts are numbered by the
    /// count of failures before them.
    fn is_for_current_attempt(&self, name: GlobalSagaId, answer: &Answer) -> bool {
        self.sagas.get(&name).is_some_and(|saga| {
            saga.attempts.get(answer.key.step) == Attempt::InFlight(answer.action)
                && saga.state.failed_attempts.get(answer.key.step) == answer.attempt
        })
    }

    fn on_done(
        &mut self,
        name: GlobalSagaId,
        step: StepId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Rejection> {
        let (Some(saga), Some(plan)) = (self.sagas.get(&name), self.definition(name)) else { return Ok(()) };
        let (state, facts) = (&saga.state, &saga.state.facts);
        if facts.done.contains(step) {
            return Ok(());
        }
        if !facts.done.is_superset(plan.dependencies(step)) {
            return Err(Rejection::UnexpectedAnswer);
        }
        // During compensation we undo a pending step whatever its result was. We must not record it as done,
        // because other participants would then assume that the steps after it may have begun.
        if facts.is_compensating() {
            return Ok(());
        }
        if state.is_pending(plan, step) {
            self.end_attempt(name, step, cx);
            self.record_and_react(name, Event::Done(step), cx);
        }
        Ok(())
    }

    fn on_refused(
        &mut self,
        name: GlobalSagaId,
        step: StepId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Rejection> {
        let (Some(saga), Some(plan)) = (self.sagas.get(&name), self.definition(name)) else { return Ok(()) };
        let (state, facts) = (&saga.state, &saga.state.facts);
        if !facts.done.is_superset(plan.dependencies(step)) {
            return Err(Rejection::UnexpectedAnswer);
        }
        // During compensation, ignore the refusal and keep waiting for `Undone`. It is no contradiction even
        // for a step that is done: once the application has undone the step, it refuses a late `Do`, and that
        // answer can overtake `Undone`.
        if facts.is_compensating() {
            return Ok(());
        }
        if facts.done.contains(step) {
            return Err(Rejection::Contradiction);
        }
        if plan.step(step).is_some_and(|step| step.kind == Kind::Retriable) {
            if !state.stuck.contains(step) {
                self.mark_stuck(name, step, cx);
            }
            return Ok(());
        }
        self.record_and_react(name, Event::Refused(step, Cause::Refused(step)), cx);
        Ok(())
    }

    fn on_undone(
        &mut self,
        name: GlobalSagaId,
        step: StepId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Rejection> {
        let Some(saga) = self.sagas.get(&name) else { return Ok(()) };
        let (state, facts) = (&saga.state, &saga.state.facts);
        if facts.without_effect.contains(step) {
            return Ok(());
        }
        let asked = saga.attempts.get(step) != Attempt::Idle || state.stuck.contains(step);
        if !facts.is_compensating() || !asked {
            return Err(Rejection::UnexpectedAnswer);
        }
        self.end_attempt(name, step, cx);
        self.record_and_react(name, Event::WithoutEffect(step), cx);
        Ok(())
    }
}
