//! Handles the answers of services, which may arrive late, duplicated or out of order.
//!
//! A final result (`Done`, `Refused`, `Undone`) describes the step's idempotency key, not one attempt. So we
//! accept it even if it answers an earlier attempt, as long as the call was made in the current epoch.
//! `Unseen`, `RetryLater` and a refused undo describe only one attempt, so we ignore them unless that attempt
//! is still in flight.

use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::saga::{
    Action, Answer, Attempt, Event, Kind, Notice, Orchestrator, Outcome, Rejection, SagaId, StepId,
};

impl<D: Payload> Orchestrator<D> {
    pub(super) fn on_answer(&mut self, from: NodeId, answer: Answer, cx: &mut impl Context<Self>) {
        self.sagas.focus(answer.key.saga);
        match self.check_answer(from, &answer) {
            Ok(true) => {}
            Ok(false) => return,
            Err(reason) => return reject(from, reason, cx),
        }
        let (id, step) = (answer.key.saga, answer.key.step);
        let taken = match (answer.action, answer.outcome) {
            (_, Outcome::Superseded { epoch }) if epoch > self.epoch => {
                self.superseded = Some(epoch);
                // Another process has taken over this orchestrator. The store may have fenced us out, and a
                // notice that waits for an fsync would then never be released. This one says nothing about
                // our records, so it is safe to send immediately.
                cx.notify_immediate(Notice::Superseded { epoch });
                Ok(())
            }
            (Action::Do | Action::Probe, Outcome::Done) => self.on_done(id, step, cx),
            (Action::Do | Action::Probe, Outcome::Refused) => self.on_refused(id, step, cx),
            (Action::Undo, Outcome::Undone) => self.on_undone(id, step, cx),
            (Action::Probe, Outcome::Unseen) => {
                // The service has never seen the step, so call it now, as part of the same attempt.
                if self.is_for_current_attempt(&answer) {
                    self.send(id, step, Action::Do, cx);
                }
                Ok(())
            }
            (_, Outcome::RetryLater) | (Action::Undo, Outcome::Refused) => {
                if self.is_for_current_attempt(&answer) {
                    self.on_attempt_failed(id, step, cx);
                }
                Ok(())
            }
            _ => Err(Rejection::UnexpectedAnswer),
        };
        if let Err(reason) = taken {
            reject(from, reason, cx);
        }
    }

    /// Checks that an answer is for this orchestrator and its current epoch, and comes from the service that
    /// runs the step. Returns `Ok(false)` if the saga was forgotten, in which case the answer is ignored.
    fn check_answer(&self, from: NodeId, answer: &Answer) -> Result<bool, Rejection> {
        if answer.key.owner != self.me {
            return Err(Rejection::Misdirected);
        }
        if answer.epoch != self.epoch {
            let old = answer.epoch < self.epoch;
            return Err(if old { Rejection::OldEpoch } else { Rejection::FutureEpoch });
        }
        let Some(saga) = self.sagas.get(&answer.key.saga) else {
            // The network may deliver an answer after its saga has ended and been forgotten. That is no
            // error.
            let forgotten = self.highest_forgotten.is_some_and(|upto| answer.key.saga <= upto);
            return if forgotten { Ok(false) } else { Err(Rejection::UnknownStep) };
        };
        let plan = saga.definition_index.and_then(|plan| self.config.definitions.get(plan));
        let Some(plan) = plan else { return Err(Rejection::UnexpectedAnswer) };
        match plan.step(answer.key.step) {
            None => Err(Rejection::UnknownStep),
            Some(step) if step.service != from => Err(Rejection::NotTheService),
            Some(_) => Ok(true),
        }
    }

    /// Whether `answer` belongs to the call that is in flight for its step. Attempts are numbered by the
    /// count of failures before them.
    fn is_for_current_attempt(&self, answer: &Answer) -> bool {
        self.sagas.get(&answer.key.saga).is_some_and(|saga| {
            saga.attempts.get(answer.key.step) == Attempt::InFlight(answer.action)
                && saga.state.failed_attempts.get(answer.key.step) == answer.attempt
        })
    }

    fn on_done(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) -> Result<(), Rejection> {
        let (Some(saga), Some(plan)) = (self.sagas.get(&id), self.definition(id)) else { return Ok(()) };
        let state = &saga.state;
        if state.refused.contains(step) {
            return Err(Rejection::Contradiction);
        }
        // Ignore a duplicate of a result that we have recorded, and a late `Done` for a step that has been
        // undone since.
        if state.done.contains(step) || state.undone.contains(step) {
            return Ok(());
        }
        if !state.is_pending(plan, step) {
            return Err(Rejection::UnexpectedAnswer);
        }
        // During compensation we undo a pending step whatever its result was, so there is nothing to record.
        if state.cause.is_none() {
            self.end_attempt(id, step, cx);
            self.record(id, Event::Done(step), cx);
            self.advance(id, false, cx);
        }
        Ok(())
    }

    fn on_refused(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) -> Result<(), Rejection> {
        let (Some(saga), Some(plan)) = (self.sagas.get(&id), self.definition(id)) else { return Ok(()) };
        let (state, kind) = (&saga.state, plan.step(step).map(|step| step.kind));
        if state.refused.contains(step) || state.undone.contains(step) {
            return Ok(());
        }
        let back = state.cause.is_some();
        if state.done.contains(step) {
            // The step is recorded as done, so a refusal normally contradicts that. During compensation it
            // does not: once the service has undone the step, it refuses a late duplicate of `Do`, and that
            // answer can overtake `Undone`.
            return if back { Ok(()) } else { Err(Rejection::Contradiction) };
        }
        if !state.is_pending(plan, step) {
            return Err(Rejection::UnexpectedAnswer);
        }
        let (attempt, stuck) = (saga.attempts.get(step), state.stuck.contains(step));
        match (back, kind) {
            // We have already asked the service to undo this step, so keep waiting for `Undone`.
            (true, _) if attempt != Attempt::Idle || stuck => {}
            (true, _) => {
                self.record(id, Event::Refused(step), cx);
                self.advance(id, true, cx);
            }
            // A retriable step comes after the pivot, when the saga can no longer be compensated. So only an
            // operator can resolve its refusal.
            (false, Some(Kind::Retriable)) => {
                if !stuck {
                    self.mark_stuck(id, step, cx);
                }
            }
            (false, _) => self.start_compensation(id, Event::Refused(step), cx),
        }
        Ok(())
    }

    fn on_undone(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) -> Result<(), Rejection> {
        let Some(saga) = self.sagas.get(&id) else { return Ok(()) };
        let state = &saga.state;
        if state.undone.contains(step) {
            return Ok(());
        }
        let asked = saga.attempts.get(step) != Attempt::Idle || state.stuck.contains(step);
        if state.cause.is_none() || !asked {
            return Err(Rejection::UnexpectedAnswer);
        }
        self.end_attempt(id, step, cx);
        self.record(id, Event::Undone(step), cx);
        self.advance(id, true, cx);
        Ok(())
    }
}

/// Tells the application that we have dropped an invalid answer. The notice says nothing about durable state,
/// so it need not wait for an fsync.
pub(super) fn reject<D: Payload>(from: NodeId, reason: Rejection, cx: &mut impl Context<Orchestrator<D>>) {
    cx.notify_immediate(Notice::Rejected { from, reason });
}
