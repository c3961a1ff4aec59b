//! Safety properties of orchestrated sagas. They compare each message and notice of the orchestrator and the
//! services with the records that were durable when it was sent.
//!
//! Each constant is the name of a property and states its claim. The *premise* that `all` attaches to it
//! describes the situation in which the claim says something, and the checks must reach that situation.

use quorate::either::{Either, Notice};
use quorate::internal::hidden::saga::Event as Known;
use quorate::ledger::Output;
use quorate::machine::RecordOf;
use quorate::saga::service::{self, Rejection};
use quorate::saga::{
    self, Action, Answer, Call, Cause, Definition, End, Entry, IdempotencyKey, Message, Outcome, Request,
    Resolution, SagaId, StepId,
};

use super::history::SagaHistory;
use super::{Expect, History, Input, Nodes, ORCHESTRATOR, SagaSpec, coverage, deadlines, recovery};
use crate::saga::request_id::{RequestKind, parse_request_id};
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

/// A durable record of an orchestrator or a service.
type RecordOfNodes = RecordOf<Nodes>;

/// `Orchestrator::check` and `Service::check` succeed in every state.
pub const INVARIANTS: &str = "a node's own invariants";
/// Only records on disk count. If a step could be called on the strength of a result that a crash then loses,
/// the orchestrator would not know that it has to undo the step.
pub const DUE: &str = "a step is called only after all its dependencies are durably done";
/// A step is not called again once it is durably recorded as done or refused, nor undone again once it is
/// recorded as undone. No step is called forward during compensation.
pub const NOT_RETRIED: &str = "a step with a durable outcome is not retried";
/// The attempt number of each call equals the step's durable count of failures, and is below its limit. So a
/// restart does not reset the count.
pub const ATTEMPT_LIMIT: &str = "the attempt limit of a step holds across restarts";
/// No undo is sent for a step whose dependencies were never done, or that was durably refused.
pub const EXPOSED: &str = "only steps that may have an effect are undone";
/// Compensation runs in the reverse order of the dependencies.
pub const REVERSE_ORDER: &str = "a step is undone only after its dependents are undone or refused";
/// Once the pivot may have an effect, only its own refusal starts a compensation.
pub const PIVOT: &str = "nothing is undone past the pivot";
/// When a saga is reported as completed, every step has been reported as done by its service, and none as
/// undone or refused.
pub const ALL_EFFECTS: &str = "a completed saga has all of its effects";
/// When a saga is reported as compensated, every step that may have been called has been reported as undone
/// or refused.
pub const NO_EFFECTS: &str = "a compensated saga has none of its effects";
/// A saga is never reported as both completed and compensated, even by a notice that is repeated after a
/// restart.
pub const ONE_OUTCOME: &str = "every notice of a saga's end reports the same outcome";
/// When `Notice::Accepted` is released, the record of the beginning, the cancellation or the forgetting is on
/// disk.
pub const ACCEPTED: &str = "an accepted request is durable";
/// The orchestrator must reject a cancellation that comes too late, rather than accept it and complete the
/// saga anyway.
pub const CANCELLED: &str = "a saga whose cancellation was accepted does not complete";
/// The orchestrator ignores an answer to a call that it made before its last restart: its state stays exactly
/// the same.
pub const OLD_ANSWERS: &str = "an answer to an earlier epoch changes nothing";
/// Once a saga is durably forgotten, no call is sent for it, and no log entry begins a saga with the same id.
pub const FORGOTTEN: &str = "a forgotten saga calls no step and never begins again";
/// A service rejects a call as being below the low watermark only if the orchestrator has really forgotten
/// that saga.
pub const WATERMARK: &str = "a service forgets only sagas that the orchestrator has forgotten";
/// A service does not ask its application to do a step that has already been reported as done.
pub const ONCE: &str = "an effect happens at most once for each key";
/// A service does not ask its application to do a step that has been reported as undone or refused, however
/// late the call arrives.
pub const TOMBSTONE: &str = "an undone or refused step is not carried out afterwards";
/// A service does not ask its application to undo a step that has already been reported as undone or refused.
pub const UNDONE_ONCE: &str = "an effect is undone at most once for each key";
/// A service does not answer `Done` after `Undone` or `Refused`, `Refused` for a step that is done and not
/// undone, or `Unseen` after any final answer.
pub const CONSISTENT_ANSWERS: &str = "a service never contradicts its earlier answers";
/// Once a service has asked its application to do a step, it answers `Undone` only after the application has
/// confirmed that no effect remains.
pub const TRUTHFUL_ANSWERS: &str = "a service answers undone or refused only for a step without effect";
/// Fencing: once a service has answered a call of some epoch, a call of an earlier epoch leaves its state
/// exactly the same.
pub const FENCED: &str = "a call of an outdated epoch changes nothing at a service that answered a later one";

/// All safety properties that apply to this world.
pub(super) fn all(spec: &SagaSpec) -> Vec<Property<SagaSpec>> {
    let mut all = vec![
        Property::always(INVARIANTS, invariants_hold).with_premise(|_, _| true),
        Property::observed(DUE).with_premise(|seen, _| sends_call(seen, Action::Do)),
        Property::observed(NOT_RETRIED).with_premise(|seen, history| {
            any_saga(history, |past| !past.done.is_empty()) && sends_any_call(seen)
        }),
        Property::observed(ATTEMPT_LIMIT).with_premise(|seen, history| {
            sends_any_call(seen) && any_saga(history, |past| past.failed_attempts.iter().any(|t| *t > 0))
        }),
        Property::observed(EXPOSED).with_premise(|seen, _| sends_call(seen, Action::Undo)),
        Property::observed(REVERSE_ORDER).with_premise(|seen, history| {
            sends_call(seen, Action::Undo) && any_saga(history, |past| past.undone.len() > 1)
        }),
        Property::observed(PIVOT).with_premise(|seen, history| {
            sends_call(seen, Action::Undo)
                && any_saga(history, |past| !past.refused.is_empty() && past.done.len() > 1)
        }),
        Property::observed(ALL_EFFECTS).with_premise(|seen, _| notifies(seen, "ended: completed")),
        Property::observed(NO_EFFECTS).with_premise(|seen, _| notifies(seen, "ended: compensated")),
        Property::observed(ONE_OUTCOME).with_premise(|seen, history| {
            any_saga(history, |past| past.completed.is_some()) && reports_end(seen)
        }),
        Property::observed(ACCEPTED).with_premise(|seen, _| notifies(seen, "accepted")),
        Property::observed(CANCELLED)
            .with_premise(|seen, history| any_saga(history, |past| past.cancelled) && reports_end(seen)),
        Property::observed(OLD_ANSWERS).with_premise(is_old_answer),
        Property::observed(FORGOTTEN)
            .with_premise(|seen, history| any_saga(history, |past| past.forgotten) && sends_any_call(seen)),
        Property::observed(WATERMARK).with_premise(|seen, history| {
            any_saga(history, |past| past.forgotten) && matches!(seen.event, Event::Received { .. })
        }),
        Property::observed(ONCE).with_premise(|seen, history| {
            receives_call(seen, Action::Do) && any_saga(history, |past| !past.has_effect.is_empty())
        }),
        Property::observed(TOMBSTONE).with_premise(|seen, history| {
            receives_call(seen, Action::Do) && any_saga(history, |past| !past.without_effect().is_empty())
        }),
        Property::observed(UNDONE_ONCE).with_premise(|seen, history| {
            receives_call(seen, Action::Undo) && any_saga(history, |past| !past.effect_undone.is_empty())
        }),
        Property::observed(CONSISTENT_ANSWERS).with_premise(receives_settled_call),
        Property::observed(TRUTHFUL_ANSWERS).with_premise(|seen, history| {
            sends_answer(seen, Outcome::Undone) && any_saga(history, |past| !past.has_effect.is_empty())
        }),
        Property::observed(FENCED).with_premise(is_outdated_call),
        recovery::property(),
    ];
    all.extend(deadlines::property(spec));
    all.extend(spec.expect.iter().map(expected));
    all
}

/// An outcome that this world must reach; otherwise its check would be vacuous.
const fn expected(expect: &Expect) -> Property<SagaSpec> {
    match expect {
        Expect::Completed => Property::sometimes("a saga is completed", |world| {
            any_saga(world.history(), |past| past.completed == Some(true))
        }),
        Expect::Compensated => Property::sometimes("a saga is compensated", |world| {
            any_saga(world.history(), |past| past.completed == Some(false) && past.undone.len() > 1)
        }),
        Expect::Stuck => Property::sometimes("an operator is notified of a stuck step", |world| {
            any_saga(world.history(), |past| !past.stuck.is_empty())
        }),
        Expect::PivotRefused => {
            Property::sometimes("a saga is compensated after its pivot was refused", |world| {
                any_saga(world.history(), |past| {
                    past.refused.contains(StepId(3)) && past.completed == Some(false)
                })
            })
        }
        Expect::DefinitionRestored => {
            Property::sometimes("a saga resumes when its missing definition is deployed again", |world| {
                let completed = any_saga(world.history(), |past| past.completed == Some(true));
                completed && orchestrators(world).any(|machine| machine.epoch().0 > 2)
            })
        }
        Expect::LaterEpoch => Property::sometimes("a service answers a call of a later epoch", |world| {
            world.history().latest_epochs.iter().any(|epoch| epoch.0 > 1)
        }),
        Expect::Tombstone => Property::sometimes("a step is undone before it is done", |world| {
            any_saga(world.history(), |past| !past.effect_undone.difference(past.has_effect).is_empty())
        }),
        Expect::Forgotten => Property::sometimes("a saga is forgotten, and another one runs", |world| {
            any_saga(world.history(), |past| past.forgotten)
                && any_saga(world.history(), |past| !past.forgotten)
        }),
    }
}

pub(super) fn any_saga(history: &History, holds: impl FnMut(&SagaHistory) -> bool) -> bool {
    history.sagas.iter().any(holds)
}

pub(super) fn orchestrators(world: &World<SagaSpec>) -> impl Iterator<Item = &saga::Orchestrator<Input>> {
    world.machines().filter_map(Either::left)
}

fn invariants_hold(world: &World<SagaSpec>) -> bool {
    world.machines().all(|machine| match machine {
        Either::Left(machine) => machine.check().is_ok(),
        Either::Right(machine) => machine.check().is_ok(),
    })
}

type Observed<'a> = Observation<'a, SagaSpec>;

/// The calls that an orchestrator sends, as messages or notices.
fn sent_calls<'a>(seen: &Observed<'a>) -> impl Iterator<Item = &'a Call<Input>> + use<'a> {
    seen.outputs.iter().filter_map(|output| match output {
        Output::Send { message: Message::Call(call), .. }
        | Output::Notify(Notice::Left(saga::Notice::Call(call))) => Some(call),
        _ => None,
    })
}

fn sends_call(seen: &Observed<'_>, action: Action) -> bool {
    sent_calls(seen).any(|call| call.action == action)
}

fn sends_any_call(seen: &Observed<'_>) -> bool {
    sent_calls(seen).next().is_some()
}

/// Whether the event is a call that a service receives as a message.
fn receives_call(seen: &Observed<'_>, action: Action) -> bool {
    matches!(seen.event, Event::Received { message: Message::Call(call), .. } if call.action == action)
}

fn sends_answer(seen: &Observed<'_>, outcome: Outcome) -> bool {
    seen.outputs.iter().any(|output| match output {
        Output::Send { message: Message::Answer(answer), .. } => answer.outcome == outcome,
        _ => false,
    })
}

fn notifies(seen: &Observed<'_>, what: &str) -> bool {
    seen.outputs.iter().any(|output| match output {
        Output::Notify(notice) => coverage::outcome(notice) == Some(what),
        _ => false,
    })
}

fn reports_end(seen: &Observed<'_>) -> bool {
    notifies(seen, "ended: completed") || notifies(seen, "ended: compensated")
}

fn is_old_answer(seen: &Observed<'_>, _: &History) -> bool {
    match (&seen.event, seen.before) {
        (Event::Received { message: Message::Answer(answer), .. }, Either::Left(machine)) => {
            answer.epoch < machine.epoch()
        }
        _ => false,
    }
}

/// Whether the event is a call for a step whose service has already reported a final result.
fn receives_settled_call(seen: &Observed<'_>, history: &History) -> bool {
    match seen.event {
        Event::Received { message: Message::Call(call), .. } => {
            let settled =
                |past: &SagaHistory| past.has_effect.union(past.without_effect()).contains(call.key.step);
            history.saga(call.key.saga).is_some_and(settled)
        }
        _ => false,
    }
}

fn is_outdated_call(seen: &Observed<'_>, history: &History) -> bool {
    match (&seen.event, seen.before) {
        (Event::Received { message: Message::Call(call), .. }, Either::Right(_)) => {
            call.epoch < history.latest_epoch(seen.node)
        }
        _ => false,
    }
}

/// Observes one event: updates the history and returns the violated property, if any.
pub(super) fn observe(
    spec: &SagaSpec,
    seen: &Observed<'_>,
    history: &mut History,
) -> Result<(), &'static str> {
    if is_old_answer(seen, history) {
        ensure(seen.after == seen.before, OLD_ANSWERS)?;
    }
    if is_outdated_call(seen, history) {
        ensure(seen.after == seen.before, FENCED)?;
    }
    deadlines::observe(spec, seen)?;
    recovery::observe(spec, seen, history)?;
    match seen.event {
        Event::Requested(Either::Left(request)) => observe_request(spec, request, seen.before, history),
        Event::Requested(Either::Right(request)) => observe_report(*request, history),
        Event::Recovered if seen.node == ORCHESTRATOR => {
            history.sagas.iter_mut().for_each(|past| past.called = Default::default());
        }
        _ => {}
    }
    // Outputs of a crash may have left before the records that became durable with it.
    let before = matches!(seen.event, Event::Crashed).then(|| history.clone());
    for record in seen.durable {
        observe_record(spec, record, history)?;
    }
    let mut heard = OutputCheck { spec, seen, prior: before, history };
    seen.outputs.iter().try_for_each(|output| heard.check_output(output))
}

/// Updates the history for a request to the orchestrator: the answer to a step that runs on its own node, or
/// an operator's resolution.
fn observe_request(spec: &SagaSpec, request: &Request<Input>, before: &Nodes, history: &mut History) {
    match request {
        Request::Answer(answer) => observe_answer(*answer, history),
        Request::Resolve { saga, step, resolution, .. } => {
            let limited = spec.allowed_requests.resolutions < u64::MAX;
            history.resolutions += u64::from(limited);
            let Some(past) = history.saga_mut(*saga) else { return };
            if !limited {
                // With unlimited resolutions, let the operator resolve a step only once for each `Stuck`
                // notice. Otherwise it could send any number of requests before a crash, and the state space
                // would be infinite.
                past.stuck.remove(*step);
            }
            let standing = before.left().and_then(|machine| machine.sagas().find(|(id, _)| id == saga));
            let back = standing.is_some_and(|(_, standing)| standing.cause.is_some());
            match resolution {
                Resolution::Succeeded if back => past.on_undone(*step),
                Resolution::Succeeded => past.on_done(*step),
                Resolution::WithoutEffect => past.on_refused(*step),
                _ => {}
            }
        }
        _ => {}
    }
}

/// Updates the history for a report from a service's application. The report describes what really happened,
/// so it counts even if the service rejects it or loses it in a crash.
fn observe_report(request: service::Request, history: &mut History) {
    let key = request.key();
    if let Some(past) = history.saga_mut(key.saga)
        && matches!(request, service::Request::Undone { .. } | service::Request::Refused { .. })
    {
        past.may_have_effect.remove(key.step);
        past.confirmed_without_effect.insert(key.step);
    }
}

/// Updates the history for an answer of a service.
fn observe_answer(answer: Answer, history: &mut History) {
    let Some(past) = history.saga_mut(answer.key.saga) else { return };
    match (answer.action, answer.outcome) {
        (Action::Do | Action::Probe, Outcome::Done) => past.on_done(answer.key.step),
        (Action::Do | Action::Probe, Outcome::Refused) => past.on_refused(answer.key.step),
        (Action::Undo, Outcome::Undone) => past.on_undone(answer.key.step),
        _ => {}
    }
}

/// Updates the history for a record that became durable.
fn observe_record(
    spec: &SagaSpec,
    record: &RecordOfNodes,
    history: &mut History,
) -> Result<(), &'static str> {
    record
        .appended()
        .filter_map(|(_, entry)| entry.left())
        .try_for_each(|entry| observe_entry(spec, entry, history))
}

fn observe_entry(spec: &SagaSpec, entry: &Entry<Input>, history: &mut History) -> Result<(), &'static str> {
    match entry {
        Entry::Saga { saga, .. } => match history.saga(*saga) {
            Some(past) => ensure(!past.forgotten, FORGOTTEN)?,
            None => {
                let steps = spec.definition(*saga).map_or(0, |plan| plan.steps().len());
                history.sagas.push(SagaHistory::new(*saga, steps));
            }
        },
        Entry::Event { saga, event } => {
            let (Some(past), Some(plan)) = (history.saga_mut(*saga), spec.definition(*saga)) else {
                return Ok(());
            };
            check_pivot(past, plan, *event)?;
            past.apply(*event);
        }
        Entry::Forgotten { saga } => {
            if let Some(past) = history.saga_mut(*saga) {
                past.forgotten = true;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Once the pivot may have an effect, only its own refusal may start a compensation.
fn check_pivot(past: &SagaHistory, plan: &Definition, event: Known) -> Result<(), &'static str> {
    let back = match event {
        Known::Refused(step) => Some(step) != plan.pivot(),
        Known::CompensationStarted(_) => true,
        Known::Undone(_) => !past.is_compensating,
        _ => false,
    };
    ensure(!back || !past.may_have_passed_pivot(plan), PIVOT)
}

/// Checks the outputs of one event.
struct OutputCheck<'a, 'b> {
    spec: &'a SagaSpec,
    seen: &'a Observed<'b>,
    /// The history before the event, if outputs may have left before the records of the event (in a crash).
    prior: Option<History>,
    history: &'a mut History,
}

impl OutputCheck<'_, '_> {
    fn check_output(&mut self, output: &quorate::ledger::OutputOf<Nodes>) -> Result<(), &'static str> {
        match output {
            Output::Send { message: Message::Call(call), .. } => self.check_call(call),
            Output::Send { message: Message::Answer(answer), .. } => self.check_answer(*answer),
            Output::Notify(Notice::Left(notice)) => self.check_notice(notice),
            Output::Notify(Notice::Right(notice)) => self.check_service_notice(notice),
            _ => Ok(()),
        }
    }

    /// The history of `saga`, with only the records that were certainly durable when the output was sent.
    fn prior(&self, saga: SagaId) -> Option<&SagaHistory> {
        self.prior.as_ref().unwrap_or(self.history).saga(saga)
    }

    fn check_call(&mut self, call: &Call<Input>) -> Result<(), &'static str> {
        let IdempotencyKey { saga, step, .. } = call.key;
        let plan = self.spec.definition(saga).ok_or(DUE)?;
        let past = self.history.saga(saga).ok_or(DUE)?;
        ensure(past.due(plan).contains(step), if call.action == Action::Undo { EXPOSED } else { DUE })?;
        // In a crash, records may have become durable after the call was sent: use the history before it.
        let Some(prior) = self.prior(saga) else { return Ok(()) };
        ensure(!prior.forgotten, FORGOTTEN)?;
        self.check_attempt(call, past, prior)?;
        if call.action == Action::Undo {
            ensure(!prior.refused.contains(step), EXPOSED)?;
            ensure(!prior.undone.contains(step), NOT_RETRIED)?;
            let decided = prior.may_have_passed_pivot(plan) && past.may_have_passed_pivot(plan);
            ensure(!decided && plan.pivot() != Some(step), PIVOT)?;
            let exposed = past.exposed_dependents(plan, step);
            ensure(exposed.is_empty(), REVERSE_ORDER)?;
        } else {
            ensure(!prior.done.union(prior.refused).contains(step) && !prior.is_compensating, NOT_RETRIED)?;
        }
        let own = plan.step(step).is_some_and(|step| step.service == ORCHESTRATOR);
        if let Some(past) = self.history.saga_mut(saga) {
            if call.action == Action::Undo {
                past.undo_called.insert(step);
            }
            if own {
                past.on_called(call.action, step);
            }
        }
        Ok(())
    }

    /// Checks that the attempt number of a call equals the durable count of failed attempts, and is below the
    /// step's limit.
    fn check_attempt(
        &self,
        call: &Call<Input>,
        past: &SagaHistory,
        prior: &SagaHistory,
    ) -> Result<(), &'static str> {
        let step = call.key.step;
        let most =
            self.spec.definition(call.key.saga).and_then(|plan| plan.step(step)).map(|step| step.policy);
        let most = most.map_or(0, |policy| match call.action {
            Action::Undo => policy.max_undo_attempts,
            Action::Do | Action::Probe => policy.max_attempts,
        });
        let exact = self.prior.is_some() || past.failed_attempts(step) == call.attempt;
        // The count restarts when the compensation starts and when an operator resolves a step.
        let anew = past.is_compensating != prior.is_compensating
            || past.failed_attempts(step) < prior.failed_attempts(step);
        ensure(call.attempt < most && (exact || anew), ATTEMPT_LIMIT)
    }

    fn check_notice(&mut self, notice: &saga::Notice<Input>) -> Result<(), &'static str> {
        match notice {
            saga::Notice::Call(call) => self.check_call(call)?,
            saga::Notice::Ended { saga, end } => self.check_end(*saga, *end)?,
            saga::Notice::Stuck { saga, step, .. } => {
                if let Some(past) = self.history.saga_mut(*saga) {
                    past.stuck.insert(*step);
                }
            }
            saga::Notice::Accepted { id } => {
                let (saga, what) = parse_request_id(*id);
                let past = self.history.saga_mut(saga).ok_or(ACCEPTED)?;
                match what {
                    Some(RequestKind::Cancel) => {
                        ensure(past.is_compensating, ACCEPTED)?;
                        past.cancelled = true;
                    }
                    Some(RequestKind::Forget) => ensure(past.forgotten, ACCEPTED)?,
                    _ => {}
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_end(&mut self, saga: SagaId, end: End) -> Result<(), &'static str> {
        let plan = self.spec.definition(saga).ok_or(ONE_OUTCOME)?;
        let past = self.history.saga_mut(saga).ok_or(ONE_OUTCOME)?;
        let completed = end == End::Completed;
        match end {
            End::Completed => {
                ensure(
                    past.has_effect.is_superset(plan.all_steps()) && past.without_effect().is_empty(),
                    ALL_EFFECTS,
                )?;
                ensure(!past.cancelled, CANCELLED)?;
            }
            End::Compensated { cause } => {
                // Whether a step was called just before a crash is unknown, so every step that was due counts.
                ensure(past.without_effect().is_superset(past.due(plan)), NO_EFFECTS)?;
                let refused = |step| past.refused.contains(step);
                ensure(!matches!(cause, Cause::Refused(step) if !refused(step)), ONE_OUTCOME)?;
            }
        }
        ensure(past.completed.is_none_or(|before| before == completed), ONE_OUTCOME)?;
        past.completed = Some(completed);
        Ok(())
    }

    fn check_service_notice(&mut self, notice: &service::Notice<Input>) -> Result<(), &'static str> {
        let known = |key: &IdempotencyKey| self.history.saga(key.saga);
        match notice {
            service::Notice::Do { key, .. } => {
                let past = known(key).ok_or(DUE)?;
                ensure(!past.without_effect().contains(key.step), TOMBSTONE)?;
                ensure(!past.has_effect.contains(key.step), ONCE)?;
                if let Some(past) = self
                    .history
                    .saga_mut(key.saga)
                    .filter(|past| !past.confirmed_without_effect.contains(key.step))
                {
                    past.may_have_effect.insert(key.step);
                }
                Ok(())
            }
            service::Notice::Undo { key, .. } => {
                let past = known(key).ok_or(EXPOSED)?;
                ensure(!past.without_effect().contains(key.step), UNDONE_ONCE)?;
                if let Some(past) = self.history.saga_mut(key.saga) {
                    past.undo_requested.insert(key.step);
                }
                Ok(())
            }
            service::Notice::Rejected { reason: Rejection::Forgotten | Rejection::Malformed, .. } => {
                let Event::Received { message: Message::Call(call), .. } = self.seen.event else {
                    return Ok(());
                };
                ensure(known(&call.key).is_none_or(|past| past.forgotten), WATERMARK)
            }
            _ => Ok(()),
        }
    }

    fn check_answer(&mut self, answer: Answer) -> Result<(), &'static str> {
        let IdempotencyKey { owner, saga, step } = answer.key;
        ensure(owner == ORCHESTRATOR, CONSISTENT_ANSWERS)?;
        if let Some(past) = self.history.saga(saga) {
            let stands = match (answer.action, answer.outcome) {
                (Action::Do | Action::Probe, Outcome::Done) => !past.without_effect().contains(step),
                (Action::Do | Action::Probe, Outcome::Refused) => {
                    !past.has_effect.contains(step) || past.without_effect().contains(step)
                }
                (Action::Probe, Outcome::Unseen) => {
                    !past.has_effect.union(past.without_effect()).contains(step)
                }
                _ => true,
            };
            ensure(stands, CONSISTENT_ANSWERS)?;
            ensure(
                !matches!(answer.outcome, Outcome::Undone) || !past.may_have_effect.contains(step),
                TRUTHFUL_ANSWERS,
            )?;
        }
        if !matches!(answer.outcome, Outcome::Superseded { .. }) {
            self.history.record_epoch(self.seen.node, answer.epoch);
        }
        observe_answer(answer, self.history);
        Ok(())
    }
}
