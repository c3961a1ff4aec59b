//! Observes each event: updates the history and checks the safety properties.

use quorate::durable::Record;
use quorate::internal::hidden;
use quorate::internal::hidden::choreography::{Entry, Event as Fact, Timer};
use quorate::ledger::Output;
use quorate::saga::choreography::{Call, GlobalSagaId, Notice, Request};
use quorate::saga::{Action, Definition, End, Kind, Resolution, StepId, StepSet};
use quorate::time::Delay;

use super::application::is_compensating;
use super::durable_state::{self, DurableSaga, durable_saga, is_durable};
use super::history::{SagaHistory, node_bit};
use super::properties::{
    ACCEPTED, ALL_EFFECTS, ATTEMPT_LIMIT, DEADLINE, DUE, DURABLE_FACTS, EXPOSED, FORGOTTEN, FORGOTTEN_LAST,
    NEVER_REJECTED, NO_EFFECTS, NO_STEP_WHILE_COMPENSATING, NOT_RETRIED, ONE_OUTCOME, Observed, PIVOT,
    PROMISES_SURVIVE, REPORTED_OUTCOMES, REVERSE_ORDER,
};
use super::steps_of;
use super::{ChoreographySpec, History};
use crate::saga::plan::transitive_dependents;
use crate::saga::request_id::{RequestKind, parse_request_id};
use quorate_check::spec::{Event, ensure};

/// Observes one event: updates the history and returns the violated property, if any.
pub(super) fn observe(
    spec: &ChoreographySpec,
    seen: &Observed<'_>,
    history: &mut History,
) -> Result<(), &'static str> {
    if let Event::Requested(request) = seen.event {
        observe_request(spec, seen, request, history)?;
    }
    check_deadlines(spec, seen)?;
    if matches!(seen.event, Event::Recovered) {
        ensure(history.sagas.iter().all(|past| has_promises(spec, seen, past)), PROMISES_SURVIVE)?;
    }
    // A crash event lists both the outputs that were sent before the crash and the records that survived it.
    // An output may be older than those records, so keep the earlier history to check it against.
    let prior = matches!(seen.event, Event::Crashed).then(|| history.clone());
    for record in seen.durable {
        observe_record(spec, seen, record, history)?;
    }
    let mut heard = OutputCheck { spec, seen, prior, history };
    seen.outputs.iter().try_for_each(|output| heard.check_output(output))?;
    if matches!(seen.event, Event::Crashed) && !spec.allowed_requests.applications_survive_crashes {
        // Applications crash together with their participant.
        for past in &mut history.sagas {
            let mine = spec.definition(past.saga.saga).map(|plan| steps_of(plan, seen.node));
            past.drop_calls(mine.unwrap_or_default());
        }
    }
    Ok(())
}

fn has_promises(spec: &ChoreographySpec, seen: &Observed<'_>, past: &SagaHistory) -> bool {
    let own = spec.definition(past.saga.saga).map(|plan| steps_of(plan, seen.node)).unwrap_or_default();
    let has_reported_end = past.notified_of_end & node_bit(seen.node) != 0;
    let Some((_, saga)) = seen.after.sagas().find(|(id, _)| *id == past.saga) else {
        let has_acted = has_reported_end || !own.intersection(past.called_to_do).is_empty();
        return !has_acted || past.saga.saga < seen.after.forgotten_below(past.saga.initiator);
    };
    // If the application has acknowledged an end whose notice was lost, the history does not know which end it was.
    let has_end = seen.after.end(past.saga).is_some_and(|end| past.end.is_none_or(|told| told == end));
    saga.facts.done.is_superset(own.intersection(past.durably_done))
        && saga.facts.without_effect.is_superset(own.intersection(past.durably_without_effect))
        && (!has_reported_end || has_end)
}

/// Checks the initiator's deadline timer. It is set only when the saga begins or the node starts, and must be
/// running for as long as a cancellation could take effect. So once it has expired in that period, the check
/// passes only if a cancellation was requested or the compensation has started.
fn check_deadlines(spec: &ChoreographySpec, seen: &Observed<'_>) -> Result<(), &'static str> {
    if matches!(seen.event, Event::Crashed | Event::Recovered) {
        return Ok(());
    }
    for (saga, state) in seen.after.sagas().filter(|(saga, _)| saga.initiator == seen.node) {
        let Some(plan) = spec.definition(saga.saga) else { continue };
        let Some(deadline) = plan.deadline() else { continue };
        let timer = Timer::Deadline { saga };
        for (_, delay) in seen.timers_set.iter().filter(|(set, _)| *set == timer) {
            let begins =
                matches!(seen.event, Event::Started) || seen.before.sagas().all(|(old, _)| old != saga);
            ensure(begins && *delay == Delay::exactly(deadline), DEADLINE)?;
        }
        let facts = &state.facts;
        let is_past_pivot = plan.pivot().is_some_and(|pivot| facts.done.contains(pivot));
        let turns_back = facts.cancel_requested.is_some() || facts.cause.is_some();
        let is_open = !is_past_pivot && !turns_back && facts.done != plan.all_steps();
        ensure(!is_open || seen.node_after.ledger.timers().iter().any(|(set, _)| set == timer), DEADLINE)?;
    }
    Ok(())
}

/// An application answers or an operator resolves a step: the reported outcome has happened by then.
fn observe_request(
    spec: &ChoreographySpec,
    seen: &Observed<'_>,
    request: &Request<()>,
    history: &mut History,
) -> Result<(), &'static str> {
    let (name, step) = match request {
        Request::Answer(answer) => {
            let name = GlobalSagaId { initiator: answer.key.owner, saga: answer.key.saga };
            let Some(past) = history.saga_mut(name) else { return Ok(()) };
            past.on_answer(answer, !spec.allowed_requests.applications_survive_crashes);
            (name, answer.key.step)
        }
        Request::Resolve { saga, step, resolution, .. } => {
            if spec.allowed_requests.resolutions < u64::MAX {
                history.resolutions += 1;
            }
            let back = is_compensating(seen.before, *saga);
            let Some(past) = history.saga_mut(*saga) else { return Ok(()) };
            let of = StepSet::of(*step);
            match resolution {
                Resolution::Succeeded if back => past.on_undone(of),
                Resolution::Succeeded => past.on_done(of),
                Resolution::WithoutEffect => past.ruled_out = past.ruled_out.union(of),
                _ => {}
            }
            (*saga, *step)
        }
        _ => return Ok(()),
    };
    let Some((past, plan)) = history.saga(name).zip(spec.definition(name.saga)) else { return Ok(()) };
    // The application may act on earlier calls at any time, but no effect may change after the end of the saga.
    ensure(
        past.end.is_none_or(|end| has_expected_effects(past, plan, end)),
        if past.with_effect().contains(step) { NO_EFFECTS } else { ALL_EFFECTS },
    )
}

fn has_expected_effects(past: &SagaHistory, plan: &Definition, end: End) -> bool {
    match end {
        End::Completed => past.with_effect().is_superset(plan.all_steps()),
        End::Compensated { .. } => past.are_without_effect(plan.all_steps()),
    }
}

/// Updates the history for a record that became durable.
fn observe_record(
    spec: &ChoreographySpec,
    seen: &Observed<'_>,
    record: &Record<hidden::choreography::Cell, Entry<()>>,
    history: &mut History,
) -> Result<(), &'static str> {
    record.appended().try_for_each(|(_, entry)| observe_entry(spec, seen, entry, history))
}

fn observe_entry(
    spec: &ChoreographySpec,
    seen: &Observed<'_>,
    entry: &Entry<()>,
    history: &mut History,
) -> Result<(), &'static str> {
    match entry {
        Entry::Saga { saga, .. } => {
            // No record may be written for a saga below the low watermark, because that saga is forgotten. A
            // crash is exempt: it can make a record durable together with a later rise of the watermark.
            let is_late = saga.saga < durable_state::low_watermark(seen.node_after.disk(), saga.initiator);
            ensure(matches!(seen.event, Event::Crashed) || !is_late, FORGOTTEN)?;
            if saga.initiator == seen.node && history.saga(*saga).is_none() {
                history.sagas.push(SagaHistory::new(*saga));
            }
            Ok(())
        }
        // The application has acknowledged the end, so it knows the end even if this crash loses the notice.
        Entry::Event { saga, event: Fact::EndAcknowledged } if matches!(seen.event, Event::Crashed) => {
            if let Some(past) = history.saga_mut(*saga) {
                past.notified_of_end |= node_bit(seen.node);
            }
            Ok(())
        }
        Entry::Event { saga, event } => match history.saga_mut(*saga).zip(spec.definition(saga.saga)) {
            Some((past, plan)) => observe_step_outcome(past, plan, *event),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}

/// The outcome of a step became durable at its participant.
fn observe_step_outcome(past: &mut SagaHistory, plan: &Definition, event: Fact) -> Result<(), &'static str> {
    let decided = plan.pivot().is_some_and(|pivot| past.with_effect().contains(pivot));
    match event {
        Fact::Done(step) => {
            ensure(past.with_effect().contains(step), REPORTED_OUTCOMES)?;
            past.durably_done.insert(step);
        }
        Fact::WithoutEffect(step) | Fact::Refused(step, _) => {
            ensure(!decided, PIVOT)?;
            ensure(past.are_without_effect(StepSet::of(step)), REPORTED_OUTCOMES)?;
            past.durably_without_effect.insert(step);
        }
        Fact::GivenUp(..) => ensure(!decided, PIVOT)?,
        _ => {}
    }
    Ok(())
}

/// Checks the outputs of one event.
struct OutputCheck<'a, 'b> {
    spec: &'a ChoreographySpec,
    seen: &'a Observed<'b>,
    /// In a crash event, the history before the event, because the outputs may be older than the event's
    /// records.
    prior: Option<History>,
    history: &'a mut History,
}

impl OutputCheck<'_, '_> {
    fn check_output(
        &mut self,
        output: &quorate::ledger::OutputOf<quorate::saga::choreography::Participant<()>>,
    ) -> Result<(), &'static str> {
        match output {
            Output::Send { message, .. } => {
                ensure(is_durable(self.seen.node_after.disk(), message), DURABLE_FACTS)
            }
            Output::Notify(notice) => self.check_notice(notice),
            _ => Ok(()),
        }
    }

    fn check_notice(&mut self, notice: &Notice<()>) -> Result<(), &'static str> {
        match notice {
            Notice::Call(call) => self.check_call(call),
            Notice::Ended { saga, end } => self.check_end(*saga, *end),
            Notice::Forgotten { initiator, low_watermark } => {
                ensure(
                    *low_watermark <= durable_state::low_watermark(self.seen.node_after.disk(), *initiator),
                    DURABLE_FACTS,
                )?;
                let below = |past: &&mut SagaHistory| {
                    past.saga.initiator == *initiator && past.saga.saga < *low_watermark
                };
                self.history
                    .sagas
                    .iter_mut()
                    .filter(below)
                    .try_for_each(|past| observe_forgotten(self.spec, self.seen, past))
            }
            Notice::Stuck { saga, step, action } => {
                let place = usize::from(*action == Action::Undo);
                if let Some(stuck) = self.history.saga_mut(*saga).and_then(|past| past.stuck.get_mut(place)) {
                    stuck.insert(*step);
                }
                Ok(())
            }
            Notice::Accepted { id } => {
                let (saga, what) = parse_request_id(*id);
                self.check_accepted(GlobalSagaId { initiator: self.seen.node, saga }, what)
            }
            Notice::Rejected { .. } => Err(NEVER_REJECTED),
            _ => Ok(()),
        }
    }

    /// The durable state of the saga that an output is about. `None` if this is a crash event whose records
    /// forget the saga: the state may still have existed when the output was sent.
    fn read_durable_saga(
        &self,
        saga: GlobalSagaId,
        otherwise: &'static str,
    ) -> Result<Option<DurableSaga>, &'static str> {
        let disk = self.seen.node_after.disk();
        let here = durable_saga(disk, saga);
        let is_dropped =
            self.prior.is_some() && saga.saga < durable_state::low_watermark(disk, saga.initiator);
        ensure(here.is_some() || is_dropped, otherwise)?;
        Ok(here)
    }

    /// Checks a call to an application.
    fn check_call(&mut self, call: &Call<()>) -> Result<(), &'static str> {
        let (name, step) = (GlobalSagaId { initiator: call.key.owner, saga: call.key.saga }, call.key.step);
        let past = self.history.saga(name).ok_or(DUE)?;
        ensure(past.forgotten_by == 0, FORGOTTEN)?;
        let plan = self.spec.definition(name.saga).ok_or(DUE)?;
        let prior = self.prior.as_ref().and_then(|prior| prior.saga(name)).unwrap_or(past);
        if let Some(here) = self.read_durable_saga(name, DUE)? {
            if call.action == Action::Undo {
                check_undo(past, plan, &here, step)?;
            } else {
                ensure(past.durably_done.intersection(here.done).is_superset(plan.dependencies(step)), DUE)?;
                ensure(self.prior.is_some() || !here.is_compensating, NO_STEP_WHILE_COMPENSATING)?;
            }
            self.check_attempt(call, plan, &here)?;
        }
        ensure(!prior.durably_without_effect.contains(step), NOT_RETRIED)?;
        if call.action != Action::Undo {
            ensure(!prior.durably_done.contains(step), NOT_RETRIED)?;
        }
        if let Some(past) = self.history.saga_mut(name) {
            past.on_call(call.action, step);
        }
        Ok(())
    }

    /// Checks that the attempt number of a call matches the durable count of failed attempts, even across
    /// restarts. In a crash event, the call may be older than a failed attempt that the same event made
    /// durable.
    fn check_attempt(
        &self,
        call: &Call<()>,
        plan: &Definition,
        here: &DurableSaga,
    ) -> Result<(), &'static str> {
        let policy = plan.step(call.key.step).map(|step| step.policy);
        let most = policy.map_or(0, |policy| match call.action {
            Action::Undo => policy.max_undo_attempts,
            Action::Do | Action::Probe => policy.max_attempts,
        });
        let exact = self.prior.is_some() || here.failed_attempts(call.key.step) == call.attempt;
        ensure(call.attempt < most && exact, ATTEMPT_LIMIT)
    }

    fn check_end(&mut self, saga: GlobalSagaId, end: End) -> Result<(), &'static str> {
        let property = if end == End::Completed { ALL_EFFECTS } else { NO_EFFECTS };
        let plan = self.spec.definition(saga.saga).ok_or(property)?;
        let past = self.history.saga(saga).ok_or(property)?;
        ensure(has_expected_effects(past, plan, end), property)?;
        ensure(past.end.is_none_or(|told| told == end), ONE_OUTCOME)?;
        if let Some(here) = self.read_durable_saga(saga, DURABLE_FACTS)? {
            let all = if end == End::Completed { here.done } else { here.without_effect };
            ensure(
                all == plan.all_steps() && here.is_compensating == (end != End::Completed),
                DURABLE_FACTS,
            )?;
        }
        let Some(past) = self.history.saga_mut(saga) else { return Ok(()) };
        past.end = Some(end);
        past.notified_of_end |= node_bit(self.seen.node);
        Ok(())
    }

    fn check_accepted(&self, saga: GlobalSagaId, what: Option<RequestKind>) -> Result<(), &'static str> {
        let known = durable_saga(self.seen.node_after.disk(), saga);
        let is_over = saga.saga < durable_state::low_watermark(self.seen.node_after.disk(), saga.initiator);
        let is_so = |holds: fn(&DurableSaga) -> bool| known.as_ref().is_some_and(holds);
        match what {
            Some(RequestKind::Begin) => ensure(is_over || known.is_some(), ACCEPTED),
            Some(RequestKind::Cancel) => {
                ensure(is_over || is_so(|known| known.cancel_requested || known.is_compensating), ACCEPTED)
            }
            Some(RequestKind::Forget) => ensure(is_over || is_so(|known| known.end_acknowledged), ACCEPTED),
            Some(RequestKind::Resolve) | None => Ok(()),
        }
    }
}

/// A participant forgets a saga, and so does its application.
fn observe_forgotten(
    spec: &ChoreographySpec,
    seen: &Observed<'_>,
    past: &mut SagaHistory,
) -> Result<(), &'static str> {
    let plan = spec.definition(past.saga.saga).ok_or(FORGOTTEN_LAST)?;
    ensure(
        past.notified_of_end & participant_bits(plan, past.saga) == participant_bits(plan, past.saga),
        FORGOTTEN_LAST,
    )?;
    past.forgotten_by |= node_bit(seen.node);
    past.drop_calls(steps_of(plan, seen.node));
    Ok(())
}

/// The participants of a saga, as a bit mask.
fn participant_bits(plan: &Definition, saga: GlobalSagaId) -> u64 {
    plan.steps().iter().fold(node_bit(saga.initiator), |all, step| all | node_bit(step.service))
}

/// Checks a call to undo a step.
fn check_undo(
    past: &SagaHistory,
    plan: &Definition,
    here: &DurableSaga,
    step: StepId,
) -> Result<(), &'static str> {
    let kind = plan.step(step).map(|step| step.kind);
    let decided =
        plan.pivot().is_some_and(|pivot| past.with_effect().union(past.durably_done).contains(pivot));
    ensure(here.is_compensating && past.durably_done.is_superset(plan.dependencies(step)), EXPOSED)?;
    ensure(kind == Some(Kind::Compensatable) && !decided, PIVOT)?;
    ensure(past.are_without_effect(transitive_dependents(plan, step)), REVERSE_ORDER)
}
