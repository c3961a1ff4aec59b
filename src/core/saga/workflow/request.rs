//! Handles the commands of applications and operators. Every reply is held back until the records written
//! before it are durable.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use super::archive::ArchivePressure;
use super::config::RunPlan;
use super::polling::WAKE_SIGNAL;
use super::{
    Command, Drain, Engine, Event, Filter, MAX_KEY_BYTES, Notice, Refusal, Remedy, Retained, Status, Work,
    Workflow,
};
use crate::id::RequestId;
use crate::machine::Context;
use crate::saga::{Action, Cause, Event as Progress, Kind, SagaId, Version};

/// What a caller or a parent wants to start.
pub(super) struct NewSaga {
    pub(super) name: Arc<str>,
    pub(super) version: Version,
    pub(super) input: Arc<[u8]>,
    pub(super) items: Vec<u32>,
}

impl Engine {
    pub(super) fn on_command(&mut self, command: Command, cx: &mut impl Context<Self>) {
        let unknown_key = command.key().filter(|key| !self.keys.contains_key(*key));
        let archived = unknown_key.and_then(|key| self.find_archived(key));
        let Some(saga) = archived.filter(|saga| !self.sagas.contains_key(&saga.id)) else {
            return self.execute(command, cx);
        };
        // The command names an archived saga. Put the saga back into `sagas` for the duration of the command,
        // so that the normal code produces the reply. That writes no records, because no command changes an
        // ended saga.
        let id = saga.id;
        let plan = self.run_plans.of(&self.config, &saga);
        self.keys.insert(Arc::clone(&saga.key), id);
        self.sagas.insert(id, Retained::new(Arc::new(saga), plan, self.journal.next_index()));
        self.execute(command, cx);
        self.remove(id);
    }

    fn execute(&mut self, command: Command, cx: &mut impl Context<Self>) {
        let now = self.clock.now;
        let waits = matches!(command, Command::Run { .. } | Command::Wait { .. });
        let (id, outcome) = match command {
            Command::Start { id, key, name, version, input } => {
                return self.execute(
                    Command::StartWithItems { id, key, name, version, input, items: Vec::new() },
                    cx,
                );
            }
            Command::StartWithItems { id, key, name, version, input, items }
            | Command::Run { id, key, name, version, input, items } => match self.saga_of(&key) {
                Some(saga) if saga.outline.name == name && saga.progress.input == input => (id, Ok(saga.id)),
                Some(saga) => return cx.notify(Notice::Conflict { id, saga: Arc::clone(saga) }),
                None => (id, self.start(key, NewSaga { name, version, input, items }, cx)),
            },
            Command::Get { id, key } | Command::Wait { id, key } => {
                (id, self.saga_of(&key).map(|saga| saga.id).ok_or(Refusal::UnknownKey))
            }
            Command::Cancel { id, key } if self.is_held_forward(&key) => (id, Err(Refusal::Held)),
            Command::Cancel { id, key } => (id, self.change(&key, cx, Self::cancel)),
            Command::Signal { id, key, unfit, .. } | Command::Resolve { id, key, unfit, .. }
                if self.runs_one_of(&key, &unfit) =>
            {
                (id, Err(Refusal::WrongType))
            }
            Command::Signal { id, key, step, value, .. } if step.as_bytes() == WAKE_SIGNAL => {
                (id, self.change(&key, cx, |engine, saga| engine.wake(saga, &value)))
            }
            Command::Signal { id, key, step, value, .. } => {
                let outcome = self.change(&key, cx, |engine, saga| engine.signal(saga, &step, value));
                if let (Err(Refusal::AlreadySignalled), Some(saga)) = (outcome, self.saga_of(&key)) {
                    return cx.notify(Notice::Conflict { id, saga: Arc::clone(saga) });
                }
                (id, outcome)
            }
            Command::Resolve { id, key, step, remedy: Remedy::GiveUp, .. }
                if self.is_at_rest(&key, &step) =>
            {
                (id, self.abandon(&key, &step, cx))
            }
            Command::Resolve { id, key, step, remedy, .. } if self.is_held(&key) => {
                (id, self.record_finding(&key, &step, remedy, cx))
            }
            Command::Resolve { id, key, step, remedy: Remedy::Retry, .. } => {
                (id, self.retry(&key, &step, cx))
            }
            Command::Resolve { id, key, step, remedy, .. } => {
                if remedy == Remedy::GiveUp {
                    self.stop_polling(&key, &step, cx);
                }
                (id, self.change(&key, cx, |engine, saga| engine.resolve(saga, &step, remedy)))
            }
            Command::Reconcile { id, action } => return self.on_hold_action(id, action, cx),
            Command::List { id, filter, after, limit } => {
                return cx.notify(Notice::Listed { id, sagas: self.list(filter, after, limit) });
            }
            Command::Answer { saga, step, number, returned } => {
                return self.on_answer((saga, step, number), returned, now, cx);
            }
            Command::Begun { saga, step, number } => return self.on_begun(saga, step, number, cx.now()),
            Command::Tick => return self.time_calls(cx),
            Command::Drain => {
                self.drain = Drain::AwaitsCalls { until: None };
                return;
            }
            Command::DrainWithin(limit) => {
                self.drain = Drain::AwaitsCalls { until: Some(now.after(limit)) };
                return;
            }
        };
        if waits {
            self.reply_when_settled(id, outcome, cx);
        } else {
            self.reply(id, outcome, cx);
        }
    }

    pub(super) fn reply(&self, id: RequestId, outcome: Result<SagaId, Refusal>, cx: &mut impl Context<Self>) {
        cx.notify(match outcome.and_then(|saga| self.sagas.get(&saga).ok_or(Refusal::UnknownKey)) {
            Ok(saga) => Notice::Accepted { id, saga: Arc::clone(&saga.state) },
            Err(reason) => Notice::Refused { id, reason },
        });
    }

    fn list(&self, filter: Filter, after: SagaId, limit: usize) -> Vec<Arc<Workflow>> {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        // Use the `troubled` index for sagas that need an operator. They are few among many, so scanning all
        // sagas for them would stall the engine.
        let mut sagas = if filter == Filter::NeedsOperator {
            page(self.troubled.range(later).filter_map(|id| self.sagas.get(id)), filter, limit)
        } else {
            page(self.sagas.range(later).map(|(_, saga)| saga), filter, limit)
        };
        if filter == Filter::All {
            sagas.extend(self.list_archived(after, limit));
            sagas.sort_by_key(|saga| saga.id);
            sagas.truncate(limit);
        }
        sagas
    }

    pub(super) fn saga_of(&self, key: &str) -> Option<&Arc<Workflow>> {
        Some(&self.sagas.get(self.keys.get(key)?)?.state)
    }

    /// Whether the saga is held, and does not compensate. The lost cluster may have called its pivot.
    fn is_held_forward(&self, key: &str) -> bool {
        self.saga_of(key).is_some_and(|saga| saga.is_held && saga.progress.cause.is_none())
    }

    fn runs_one_of(&self, key: &str, plans: &[(Arc<str>, Version)]) -> bool {
        self.keys.get(key).and_then(|id| self.planned(*id)).is_some_and(|(saga, _)| {
            plans
                .iter()
                .any(|(name, version)| *name == saga.outline.name && *version == saga.progress.version)
        })
    }

    /// Whether giving up step `name` should end the whole saga (`abandon`): the saga is held, has no plan,
    /// or is paused with no call running. If that step is stuck in a paused saga that has its plan, only the
    /// step is given up, as usual.
    fn is_at_rest(&self, key: &str, name: &str) -> bool {
        self.keys.get(key).is_some_and(|id| {
            self.planned(*id).is_none_or(|(saga, _)| {
                let is_idle = saga.steps.iter().all(|step| step.running.is_none());
                let is_stuck = saga.step_named(name).is_some_and(|step| saga.stuck().contains(step));
                saga.is_held || (saga.status(true) == Status::Paused && is_idle && !is_stuck)
            })
        })
    }

    /// Handles an operator's `Remedy::Retry`: gives a stuck step new attempts, and resumes the saga if a
    /// function's answer has paused it.
    fn retry(&mut self, key: &str, name: &str, cx: &mut impl Context<Self>) -> Result<SagaId, Refusal> {
        let outcome = self.change(key, cx, |engine, saga| engine.resolve(saga, name, Remedy::Retry));
        let saga = self.keys.get(key).and_then(|id| self.sagas.get_mut(id)).ok_or(Refusal::UnknownKey)?;
        if saga.state.status(true) != Status::Paused || !matches!(outcome, Ok(_) | Err(Refusal::NotStuck)) {
            return outcome;
        }
        Arc::make_mut(&mut saga.state).is_paused = false;
        let id = saga.state.id;
        self.advance(id, cx);
        Ok(id)
    }

    /// Ends a paused or held saga as given up, without compensating it. This needs no plan, because the
    /// saga's state already shows which steps may have an effect.
    fn abandon(&mut self, key: &str, name: &str, cx: &mut impl Context<Self>) -> Result<SagaId, Refusal> {
        // The parent may already rely on the result of a finished child, and would complete without its effects.
        let is_relied_on = |saga: &Arc<Workflow>| {
            let has_parent = self.open_parent(saga.id).is_some_and(|parent| parent.progress.cause.is_none());
            has_parent && saga.is_finished() && saga.ended_at.is_none()
        };
        if self.saga_of(key).is_some_and(is_relied_on) {
            return Err(Refusal::BelongsToParent);
        }
        let saga = self.keys.get(key).and_then(|id| self.sagas.get_mut(id)).ok_or(Refusal::UnknownKey)?;
        let (id, step) = (saga.state.id, saga.state.step_named(name).ok_or(Refusal::UnknownStep)?);
        let (given_up, has_ended) = (saga.state.given_up, saga.state.ended_at.is_some());
        // The step was given up before, so this may be a retry of that command. It must not end the whole
        // saga just because the saga has become paused since.
        if given_up.contains(step) && (has_ended || given_up.len() < saga.state.steps.len()) {
            return Ok(id);
        }
        if has_ended {
            return Err(Refusal::NotStuck);
        }
        if self.config.room_for_errors(&saga.state).is_none() {
            return Err(Refusal::TooLarge {
                bytes: saga.state.entry_bytes(),
                limit: self.config.max_entry_bytes,
            });
        }
        Arc::make_mut(&mut saga.state).abandon(step, self.clock.now);
        saga.plan = None;
        let ended = Arc::clone(&saga.state);
        // Persist the change as one copy of the saga, so that after a crash it is either still paused or
        // fully ended.
        self.copy(id, cx);
        cx.notify(Notice::Settled(ended));
        self.advance(id, cx);
        Ok(id)
    }

    fn start(&mut self, key: Arc<str>, new: NewSaga, cx: &mut impl Context<Self>) -> Result<SagaId, Refusal> {
        if let Some(parent) = self.child_to_restore(&key) {
            return self.restore_child(parent, new, cx);
        }
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            return Err(Refusal::InvalidKey { bytes: key.len() });
        }
        let plan = self.plan_start(&key, &new)?;
        // The archive cannot shrink during the hold, and the operator must start the lost sagas to end it.
        if self.archive_bytes() >= self.config.max_archive_bytes && !self.holds_starts() {
            self.archive_pressure = ArchivePressure::Rejecting;
            return Err(Refusal::Full { limit: self.config.max_archive_bytes });
        }
        if self.sagas.len() >= self.config.max_sagas {
            return Err(Refusal::Full { limit: self.config.max_sagas });
        }
        let mut state = self.new_state(key, new.input, &plan).ok_or(Refusal::UnknownPlan)?;
        // This may be the retry of a start that the lost cluster has already carried out.
        state.is_held = self.holds_starts();
        Ok(self.insert(state, plan, cx))
    }

    /// The plan of a new saga, if that saga is within the limits of one saga.
    pub(super) fn plan_start(&mut self, key: &str, new: &NewSaga) -> Result<RunPlan, Refusal> {
        let index = self.config.find(&new.name, new.version).ok_or(Refusal::UnknownPlan)?;
        let run_plan = self.run_plans.get(&self.config, index, new.items.clone())?;
        let plan = run_plan.get(&self.config).ok_or(Refusal::UnknownPlan)?;
        self.config.check_room((key, &plan.outline), None, &new.input)?;
        self.check_size(None, &new.input)?;
        self.next_id.0.checked_add(1).ok_or(Refusal::Full { limit: self.config.max_sagas })?;
        Ok(run_plan)
    }

    /// The first state of the saga that is started next.
    pub(super) fn new_state(&self, key: Arc<str>, input: Arc<[u8]>, plan: &RunPlan) -> Option<Workflow> {
        Some(Workflow::new(
            self.next_id,
            self.config.nonce,
            key,
            plan.get(&self.config)?,
            input,
            self.clock.now,
        ))
    }

    /// Records a new saga, and advances it.
    pub(super) fn insert(&mut self, state: Workflow, plan: RunPlan, cx: &mut impl Context<Self>) -> SagaId {
        let id = state.id;
        self.next_id = SagaId(id.0.saturating_add(1));
        self.journal.credit(state.progress.input.len());
        self.keys.insert(Arc::clone(&state.key), id);
        let state = Arc::new(state);
        let log_index = self.journal.append(id, None, state.entry(), cx);
        self.sagas.insert(id, Retained::new(state, Some(plan), log_index));
        self.advance(id, cx);
        id
    }

    /// Runs a command on the saga with this `key`, and records the event that `decide` returns. `decide`
    /// returns `Ok(None)` if there is nothing to change, for example because the command is a duplicate.
    pub(super) fn change(
        &mut self,
        key: &str,
        cx: &mut impl Context<Self>,
        decide: impl FnOnce(&Self, SagaId) -> Result<Option<Event>, Refusal>,
    ) -> Result<SagaId, Refusal> {
        let id = *self.keys.get(key).ok_or(Refusal::UnknownKey)?;
        // Apply any deadline that has passed first, even if its alarm has not been handled yet. Otherwise a
        // late signal could beat its deadline.
        self.advance(id, cx);
        if let Some(event) = decide(self, id)? {
            self.record(id, event, cx);
            self.advance(id, cx);
        }
        Ok(id)
    }

    pub(super) fn cancel(&self, id: SagaId) -> Result<Option<Event>, Refusal> {
        let (saga, plan) = self.planned(id).ok_or(Refusal::UnknownPlan)?;
        match saga.progress.cause {
            Some(_) => Ok(None),
            // Check for the end explicitly. A saga in which an operator gave up a compensatable step ends
            // before its pivot, so `can_compensate` would still be true.
            None if saga.ended_at.is_some() => Err(Refusal::PastPivot),
            None if saga.can_compensate(plan) => Ok(Some(Event::compensate(Cause::Cancelled))),
            None => Err(Refusal::PastPivot),
        }
    }

    fn signal(&self, id: SagaId, name: &str, value: Arc<[u8]>) -> Result<Option<Event>, Refusal> {
        let (saga, plan) = self.planned(id).ok_or(Refusal::UnknownPlan)?;
        let waits = |step: &_| matches!(plan.work(*step), Some(Work::Signal(_) | Work::OptionalSignal(_)));
        let step = saga.step_named(name).filter(waits).ok_or(Refusal::UnknownStep)?;
        if let Some(first) = saga.step(step).and_then(|step| step.result.as_ref()) {
            return if *first == value { Ok(None) } else { Err(Refusal::AlreadySignalled) };
        }
        let has_expired = saga.progress.done.union(saga.progress.stuck).contains(step);
        if has_expired || saga.progress.cause.is_some() || saga.ended_at.is_some() {
            return Err(Refusal::SignalTooLate);
        }
        // The lost cluster may have rejected this signal as too late, and continued without it.
        if saga.is_held {
            return Err(Refusal::Held);
        }
        self.check_size(Some(saga), &value)?;
        Ok(Some(Event::Signalled(step, value)))
    }

    fn resolve(&self, id: SagaId, name: &str, remedy: Remedy) -> Result<Option<Event>, Refusal> {
        let (saga, plan) = self.planned(id).ok_or(Refusal::UnknownPlan)?;
        let step = saga.step_named(name).ok_or(Refusal::UnknownStep)?;
        if remedy == Remedy::GiveUp && saga.given_up.contains(step) {
            return Ok(None);
        }
        if !saga.stuck().contains(step) {
            return Err(Refusal::NotStuck);
        }
        let kind = plan.definition.step(step).map(|step| step.kind);
        Ok(Some(match (remedy, saga.progress.direction()) {
            (Remedy::Retry, _) => Event::Progress(Progress::Unstuck(step)),
            (Remedy::GiveUp, _) => Event::GivenUp(step),
            (Remedy::Undone, Action::Undo) => Event::Progress(Progress::Undone(step)),
            (Remedy::WithoutEffect, Action::Do) if kind == Some(Kind::Pivot) => {
                Event::Progress(Progress::Refused(step))
            }
            (Remedy::Done(result), Action::Do) => {
                self.check_size(Some(saga), &result)?;
                Event::Done(step, result)
            }
            _ => return Err(Refusal::InvalidRemedy),
        }))
    }

    /// Checks that adding `value` to `saga` stays within `max_saga_bytes` and the size of a log entry. If
    /// `saga` is `None`, `value` is the input of a new saga, and only `max_saga_bytes` is checked.
    pub(super) fn check_size(&self, saga: Option<&Workflow>, value: &[u8]) -> Result<(), Refusal> {
        if let Some(saga) = saga {
            self.config.check_room((&saga.key, &saga.outline), Some(saga.size_bytes()), value)?;
        }
        let values = saga.into_iter().flat_map(Workflow::values).chain([value]);
        let bytes = values.map(|value| self.config.counted_bytes(value)).fold(0, usize::saturating_add);
        let limit = self.config.max_saga_bytes;
        if bytes <= limit { Ok(()) } else { Err(Refusal::TooLarge { bytes, limit }) }
    }
}

fn page<'a>(sagas: impl Iterator<Item = &'a Retained>, filter: Filter, limit: usize) -> Vec<Arc<Workflow>> {
    let listed = sagas.filter(|saga| is_listed(saga, filter)).take(limit);
    listed.map(|saga| Arc::clone(&saga.state)).collect()
}

fn is_listed(saga: &Retained, filter: Filter) -> bool {
    match filter {
        Filter::All => true,
        Filter::Open => saga.state.ended_at.is_none(),
        Filter::NeedsOperator => saga.needs_operator(),
    }
}
