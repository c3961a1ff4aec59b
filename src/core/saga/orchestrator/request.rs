//! Handles requests from the application: begin, cancel, resolve and forget a saga.
//!
//! All replies wait until the earlier records are fsynced. That includes refusals: `RequestRefusal::Exists`,
//! for example, may be due to a saga whose record a crash could still lose.

use alloc::boxed::Box;

use crate::Payload;
use crate::durable::Record;
use crate::id::{NodeId, RequestId};
use crate::machine::room::{payload_bytes, payload_room};
use crate::machine::{Context, Machine};
use crate::saga::config::find;
use crate::saga::progress::Saga;
use crate::saga::{
    Action, Call, Cause, DefinitionId, Entry, Epoch, Event, FORGOTTEN, IdempotencyKey, Kind, Message, Notice,
    Orchestrator, Request, RequestRefusal, Resolution, SagaId, SagaState, StepId, TaskId, Timer, Version,
};
use crate::time::Delay;

impl<D: Payload> Orchestrator<D> {
    pub(super) fn on_request(&mut self, request: Request<D>, cx: &mut impl Context<Self>) {
        let (id, outcome) = match request {
            Request::Begin { id, saga, definition, version, input } => {
                (id, self.begin(id, saga, definition, version, input, cx))
            }
            Request::Cancel { id, saga } => (id, self.cancel(id, saga, cx)),
            Request::Resolve { id, saga, step, resolution } => {
                (id, self.resolve(id, saga, step, resolution, cx))
            }
            Request::Forget { id, saga } => (id, self.forget(id, saga, cx)),
            Request::Answer(answer) => return self.on_answer(self.me, answer, cx),
        };
        if let Err(reason) = outcome {
            cx.notify(Notice::Refused { id, reason });
        }
    }

    fn begin(
        &mut self,
        id: RequestId,
        saga: SagaId,
        definition: DefinitionId,
        version: Version,
        input: D,
        cx: &mut impl Context<Self>,
    ) -> Result<(), RequestRefusal> {
        if let Some(known) = self.sagas.get(&saga) {
            let known = &known.state;
            let same = (known.definition, known.version) == (definition, version) && known.input == input;
            if !same {
                return Err(RequestRefusal::Exists);
            }
            cx.notify(Notice::Accepted { id });
            return Ok(());
        }
        if self.highest_forgotten.is_some_and(|upto| saga <= upto) {
            return Err(RequestRefusal::IdTooLow);
        }
        let known = find(&self.config.definitions, definition, version);
        let is_sent = known.is_some_and(|(_, plan)| plan.steps().iter().any(|step| step.service != self.me));
        check_input(&input, self.config.max_input_bytes, is_sent.then_some(trial_message), cx)?;
        if !cx.can_encode(&|| trial_message(input.clone())) {
            return Err(RequestRefusal::Unreadable);
        }
        if self.sagas.len() >= self.config.max_sagas {
            return Err(RequestRefusal::Full);
        }
        let (place, plan) = known.ok_or(RequestRefusal::UnknownDefinition)?;
        let (state, deadline) = (SagaState::new(plan, input), plan.deadline());
        let entry = Entry::Saga { saga, state: Box::new(state.clone()) };
        let log_index = self.journal.append(saga, None, entry, cx);
        self.sagas.insert(saga, Saga::new(state, Some(place), log_index));
        cx.notify(Notice::Accepted { id });
        if let Some(deadline) = deadline {
            cx.set_timer(Timer::Deadline { saga }, Delay::exactly(deadline));
        }
        self.advance(saga, false, cx);
        Ok(())
    }

    fn cancel(
        &mut self,
        id: RequestId,
        saga: SagaId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), RequestRefusal> {
        let state = &self.sagas.get(&saga).ok_or(RequestRefusal::UnknownSaga)?.state;
        let plan = self.definition(saga).ok_or(RequestRefusal::UnknownDefinition)?;
        // If the saga is already being compensated, for whatever reason, accept the request without changing
        // anything.
        let back = state.cause.is_some();
        if !back && !state.can_start_compensation(plan) {
            return Err(RequestRefusal::TooLate);
        }
        if !back {
            self.start_compensation(saga, Event::CompensationStarted(Cause::Cancelled), cx);
        }
        cx.notify(Notice::Accepted { id });
        Ok(())
    }

    fn resolve(
        &mut self,
        id: RequestId,
        saga: SagaId,
        step: StepId,
        resolution: Resolution,
        cx: &mut impl Context<Self>,
    ) -> Result<(), RequestRefusal> {
        let state = &self.sagas.get(&saga).ok_or(RequestRefusal::UnknownSaga)?.state;
        let plan = self.definition(saga).ok_or(RequestRefusal::UnknownDefinition)?;
        let kind = plan.step(step).map(|step| step.kind);
        if !state.stuck.contains(step) {
            return Err(RequestRefusal::NotStuck);
        }
        match (resolution, state.direction(), kind) {
            (Resolution::Retry, ..) => self.record(saga, Event::Unstuck(step), cx),
            (Resolution::Succeeded, Action::Undo, _) => self.record(saga, Event::Undone(step), cx),
            (Resolution::Succeeded, ..) => self.record(saga, Event::Done(step), cx),
            (Resolution::WithoutEffect, Action::Do, Some(Kind::Pivot)) => {
                self.start_compensation(saga, Event::Refused(step), cx);
                cx.notify(Notice::Accepted { id });
                return Ok(());
            }
            (Resolution::WithoutEffect, ..) => return Err(RequestRefusal::InvalidResolution),
        }
        cx.notify(Notice::Accepted { id });
        self.advance(saga, resolution == Resolution::Retry, cx);
        Ok(())
    }

    fn forget(
        &mut self,
        id: RequestId,
        saga: SagaId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), RequestRefusal> {
        let Some(known) = self.sagas.get(&saga) else {
            if self.highest_forgotten.is_none_or(|upto| saga > upto) {
                return Err(RequestRefusal::UnknownSaga);
            }
            cx.notify(Notice::Accepted { id });
            return Ok(());
        };
        let plan = self.definition(saga).ok_or(RequestRefusal::UnknownDefinition)?;
        if known.state.end(plan).is_none() {
            return Err(RequestRefusal::Running);
        }
        // Persist `highest_forgotten` before we remove the saga. Otherwise, after a crash, the application
        // could begin a new saga with the same id, and services would take its calls for duplicates.
        if self.highest_forgotten.is_none_or(|upto| upto < saga) {
            self.highest_forgotten = Some(saga);
            cx.persist(Record::Put { cell: FORGOTTEN, value: crate::saga::Cell::Forgotten(saga) });
        }
        self.journal.release(self.sagas.remove(&saga).map(|saga| saga.log_index));
        self.journal.append_event(Entry::Forgotten { saga }, cx);
        cx.notify(Notice::Accepted { id });
        Ok(())
    }
}

/// Checks that the input of a new saga is within `max_input_bytes`, and that it fits into a message. `trial`
/// builds a sample message around the input, to measure its size. It is `None` if all steps run at this node,
/// so that the input is never sent.
pub(in crate::saga) fn check_input<D: Payload, Mc: Machine>(
    input: &D,
    max_input_bytes: usize,
    trial: Option<impl Fn(D) -> Mc::Message>,
    cx: &impl Context<Mc>,
) -> Result<(), RequestRefusal> {
    let room = if trial.is_some() { payload_room(0, cx) } else { usize::MAX };
    let limit = max_input_bytes.min(room);
    let size = input.size_bytes();
    if size > max_input_bytes
        || trial.is_some_and(|trial| payload_bytes(size, &|| trial(input.clone()), cx) > room)
    {
        return Err(RequestRefusal::TooLarge { limit });
    }
    Ok(())
}

/// A sample call that carries `input`. It is never sent, and only serves to measure the encoded size and to
/// check [`Context::can_encode`].
fn trial_message<D>(input: D) -> Message<D> {
    let key = IdempotencyKey { owner: NodeId(0), saga: SagaId(0), step: StepId(0) };
    let (epoch, task) = (Epoch(0), TaskId(0));
    Message::Call(Call { key, epoch, attempt: 1, action: Action::Do, low_watermark: key.saga, task, input })
}
