//! Handles requests from the application: begin, cancel, resolve and forget a saga.
//!
//! All replies wait until the earlier records are fsynced. That includes refusals: `Refusal::Exists`, for
//! example, may be due to a saga whose record a crash could still lose.

use alloc::boxed::Box;

use super::execution::StateBefore;
use super::progress::{Event, Saga, SagaState};
use super::{Entry, Facts, GlobalSagaId, Message, Notice, Participant, Publication, Refusal, Request};
use crate::Payload;
use crate::id::RequestId;
use crate::machine::Context;
use crate::saga::config::find;
use crate::saga::orchestrator::request::check_input;
use crate::saga::{Action, Cause, DefinitionId, Kind, Resolution, SagaId, StepId, Version};

impl<D: Payload> Participant<D> {
    pub(super) fn on_request(&mut self, request: Request<D>, cx: &mut impl Context<Self>) {
        let own = |saga| GlobalSagaId { initiator: self.me, saga };
        let (id, outcome) = match request {
            Request::Begin { id, saga, definition, version, input } => {
                (id, self.begin(id, own(saga), definition, version, input, cx))
            }
            Request::Cancel { id, saga } => (id, self.cancel(id, own(saga), cx)),
            Request::Resolve { id, saga, step, resolution } => {
                (id, self.resolve(id, saga, step, resolution, cx))
            }
            Request::Forget { id, saga } => (id, self.forget(id, own(saga), cx)),
            Request::Answer(answer) => return self.on_answer(answer, cx),
        };
        if let Err(reason) = outcome {
            cx.notify(Notice::Refused { id, reason });
        }
    }

    fn begin(
        &mut self,
        id: RequestId,
        name: GlobalSagaId,
        definition: DefinitionId,
        version: Version,
        input: D,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refusal> {
        if let Some(known) = self.sagas.get(&name) {
            let known = &known.state;
            let same = (known.definition, known.version) == (definition, version) && known.input == input;
            if !same {
                return Err(Refusal::Exists);
            }
            cx.notify(Notice::Accepted { id });
            return Ok(());
        }
        if !self.is_new(name.saga) {
            return Err(Refusal::IdTooLow);
        }
        let trial = |input| Publication {
            saga: name,
            low_watermark: name.saga,
            definition,
            version,
            fingerprint: 0,
            input,
            facts: Facts::default(),
        };
        let known = find(&self.config.definitions, definition, version);
        let is_sent = known.is_some_and(|(_, plan)| plan.steps().iter().any(|step| step.service != self.me));
        let event = |input| Message::Event(trial(input));
        check_input(&input, self.config.max_input_bytes, is_sent.then_some(event), cx)?;
        if !cx.can_encode(&|| Message::Event(trial(input.clone()))) {
            return Err(Refusal::Unreadable);
        }
        if self.saga_count(name.initiator) >= self.config.max_sagas {
            return Err(Refusal::Full);
        }
        let (place, plan) = known.ok_or(Refusal::UnknownDefinition)?;
        let state = SagaState::new(plan, input, Facts::default());
        let entry = Entry::Saga { saga: name, state: Box::new(state.clone()) };
        let log_index = self.journal.append(name, None, entry, cx);
        let saga = Saga::new((self.me, name), state, Some((place, plan)), log_index);
        self.sagas.insert(name, saga);
        cx.notify(Notice::Accepted { id });
        self.arm_deadline(name, plan, cx);
        self.react(name, StateBefore::default(), cx);
        Ok(())
    }

    fn cancel(
        &mut self,
        id: RequestId,
        name: GlobalSagaId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refusal> {
        let facts = self.sagas.get(&name).ok_or(Refusal::UnknownSaga)?.state.facts;
        self.definition(name).ok_or(Refusal::UnknownDefinition)?;
        if self.can_request_cancel(name) {
            self.record_and_react(name, Event::CancelRequested(Cause::Cancelled), cx);
        } else if !facts.is_compensating() && (facts.cancel_requested.is_none() || self.is_past_pivot(name)) {
            return Err(Refusal::TooLate);
        }
        // We also get here if the saga is already being compensated, or if a cancellation was requested
        // before and may still succeed. The request is then accepted without changing anything.
        cx.notify(Notice::Accepted { id });
        Ok(())
    }

    fn is_past_pivot(&self, name: GlobalSagaId) -> bool {
        let (Some(saga), Some(plan)) = (self.sagas.get(&name), self.definition(name)) else { return false };
        let done = saga.state.facts.done;
        done == plan.all_steps() || plan.pivot().is_some_and(|pivot| done.contains(pivot))
    }

    fn resolve(
        &mut self,
        id: RequestId,
        name: GlobalSagaId,
        step: StepId,
        resolution: Resolution,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refusal> {
        let state = &self.sagas.get(&name).ok_or(Refusal::UnknownSaga)?.state;
        let plan = self.definition(name).ok_or(Refusal::UnknownDefinition)?;
        let kind = plan.step(step).map(|step| step.kind);
        if !state.stuck.contains(step) {
            return Err(Refusal::NotStuck);
        }
        let event = match (resolution, state.direction(), kind) {
            (Resolution::Retry, ..) => Event::Unstuck(step),
            (Resolution::Succeeded, Action::Undo, _) => Event::WithoutEffect(step),
            (Resolution::Succeeded, ..) => Event::Done(step),
            (Resolution::WithoutEffect, Action::Do, Some(Kind::Pivot)) => {
                Event::Refused(step, Cause::Refused(step))
            }
            (Resolution::WithoutEffect, ..) => return Err(Refusal::InvalidResolution),
        };
        let before = StateBefore { maybe_called: resolution == Resolution::Retry, ..self.state_before(name) };
        self.record(name, event, cx);
        cx.notify(Notice::Accepted { id });
        self.react(name, before, cx);
        Ok(())
    }

    fn forget(
        &mut self,
        id: RequestId,
        name: GlobalSagaId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refusal> {
        let Some(saga) = self.sagas.get(&name) else {
            if self.is_new(name.saga) {
                return Err(Refusal::UnknownSaga);
            }
            cx.notify(Notice::Accepted { id });
            return Ok(());
        };
        let end_acknowledged = saga.state.end_acknowledged;
        self.definition(name).ok_or(Refusal::UnknownDefinition)?;
        self.end(name).ok_or(Refusal::Running)?;
        if !end_acknowledged {
            self.record(name, Event::EndAcknowledged, cx);
        }
        cx.notify(Notice::Accepted { id });
        self.forget_finished(cx);
        Ok(())
    }

    /// Whether a saga with this id may be begun here: the id is higher than all earlier ones.
    fn is_new(&self, saga: SagaId) -> bool {
        let me = self.me;
        let last = self.sagas_of(me).last().map(|(name, _)| name.saga);
        // Reject the id `u64::MAX`. No low watermark can be above it, so that saga could never be forgotten.
        saga >= self.low_watermark(me) && last.is_none_or(|last| last < saga) && saga.0 < u64::MAX
    }
}
