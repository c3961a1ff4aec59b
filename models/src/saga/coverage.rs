//! Coverage of orchestrators and services: the phases, inputs, transitions and outcomes that the checks should reach.

use quorate::either::{Either, Notice::Left, Notice::Right};
use quorate::internal::hidden::saga::Timer;
use quorate::saga::{
    Action, Answer, Call, End, Message, Notice, Orchestrator, Outcome, Request, RequestRefusal, Resolution,
    Service, service,
};

use super::{Input, Nodes, SagaSpec};
use quorate_check::coverage::{CRASHED, FLUSHED, Labels, START, UNLISTED, Vocabulary};
use quorate_check::labels;
use quorate_check::spec::{Event, NoticeOf};

const IDLE: &str = "no saga";
pub(super) const FORWARD: &str = "forward";
pub(super) const BACK: &str = "back";
pub(super) const STUCK: &str = "stuck";
const ALL_ENDED: &str = "all ended";
const DEFINITION_MISSING: &str = "definition missing";
const RESTING: &str = "service: resting";
pub(super) const AT_WORK: &str = "service: at work";

const ORCHESTRATORS: Labels = &[IDLE, FORWARD, BACK, STUCK, ALL_ENDED, DEFINITION_MISSING];
const SERVICES: Labels = &[RESTING, AT_WORK];

const VOCABULARY: Vocabulary = Vocabulary {
    phases: &[ORCHESTRATORS, SERVICES],
    inputs: &[&[START, FLUSHED, CRASHED], ANSWERS, TO_ORCHESTRATORS, TO_SERVICES],
    transitions: &[
        (IDLE, FORWARD),
        (FORWARD, BACK),
        (FORWARD, STUCK),
        (FORWARD, ALL_ENDED),
        (FORWARD, DEFINITION_MISSING),
        (BACK, STUCK),
        (BACK, ALL_ENDED),
        // The first saga has ended: the phase is that of the next one.
        (BACK, FORWARD),
        (STUCK, FORWARD),
        (STUCK, BACK),
        (STUCK, ALL_ENDED),
        (DEFINITION_MISSING, FORWARD),
        (ALL_ENDED, IDLE),
        (ALL_ENDED, FORWARD),
        (RESTING, AT_WORK),
        (AT_WORK, RESTING),
    ],
    outcomes: &[OUTCOMES],
    impossible: &[
        (ORCHESTRATORS, TO_SERVICES, "only services receive it"),
        (SERVICES, ANSWERS, "only orchestrators receive it"),
        (SERVICES, TO_ORCHESTRATORS, "only orchestrators receive it"),
    ],
    impossible_outcomes: &[],
};

pub(super) fn vocabulary() -> Vocabulary {
    VOCABULARY
}

pub(super) fn phase(machine: &Nodes) -> &'static str {
    match machine {
        Either::Left(machine) => orchestrator_phase(machine),
        Either::Right(machine) => service_phase(machine),
    }
}

pub(super) fn input(_before: &Nodes, event: &Event<'_, SagaSpec>) -> &'static str {
    let label = match event {
        Event::Received { message: Message::Answer(answer), .. }
        | Event::Requested(Either::Left(Request::Answer(answer))) => answer_label(answer),
        event => orchestrator_input(event).or_else(|| service_input(event)),
    };
    label.unwrap_or_else(|| event.name())
}

pub(super) fn outcome(notice: &NoticeOf<SagaSpec>) -> Option<&'static str> {
    listed_outcome(notice).or(Some(UNLISTED))
}

/// The phase of the first saga that has not ended.
fn orchestrator_phase(machine: &Orchestrator<Input>) -> &'static str {
    let Some((_, standing)) = machine.sagas().find(|(saga, _)| machine.end(*saga).is_none()) else {
        return if machine.sagas().len() == 0 { IDLE } else { ALL_ENDED };
    };
    let config = machine.config();
    let defined = config.definitions.iter().any(|plan| {
        (plan.id(), plan.version(), plan.fingerprint())
            == (standing.definition, standing.version, standing.fingerprint)
    });
    match (defined, standing.stuck.is_empty(), standing.cause) {
        (false, ..) => DEFINITION_MISSING,
        (_, false, _) => STUCK,
        (.., Some(_)) => BACK,
        (.., None) => FORWARD,
    }
}

fn service_phase(machine: &Service<Input>) -> &'static str {
    if machine.keys().any(|(key, _)| machine.is_in_progress(key)) { AT_WORK } else { RESTING }
}

labels! {
    ANSWERS = fn answer_label(answer: &Answer) {
        Answer { outcome: Outcome::RetryLater, .. }
        | Answer { action: Action::Undo, outcome: Outcome::Refused, .. } => "answer: retry later",
        Answer { outcome: Outcome::Done, .. } => "answer: done",
        Answer { outcome: Outcome::Refused, .. } => "answer: refused",
        Answer { outcome: Outcome::Undone, .. } => "answer: undone",
        Answer { outcome: Outcome::Unseen, .. } => "answer: unseen",
        Answer { outcome: Outcome::Superseded { .. }, .. } => "answer: superseded",
    }
}

labels! {
    TO_ORCHESTRATORS = fn orchestrator_input(event: &Event<'_, SagaSpec>) {
        Event::Expired(Either::Left(Timer::Step { .. })) => "step timer",
        Event::Expired(Either::Left(Timer::Deadline { .. })) => "deadline",
        Event::Requested(Either::Left(Request::Begin { .. })) => "begin",
        Event::Requested(Either::Left(Request::Cancel { .. })) => "cancel",
        Event::Requested(Either::Left(Request::Forget { .. })) => "forget",
        Event::Requested(Either::Left(Request::Resolve { resolution: Resolution::Retry, .. })) => "resolve: retry",
        Event::Requested(Either::Left(Request::Resolve { resolution: Resolution::Succeeded, .. })) => "resolve: succeeded",
        Event::Requested(Either::Left(Request::Resolve { resolution: Resolution::WithoutEffect, .. })) => "resolve: without effect",
    }
}

labels! {
    TO_SERVICES = fn service_input(event: &Event<'_, SagaSpec>) {
        Event::Received { message: Message::Call(Call { action: Action::Do, .. }), .. } => "call: do",
        Event::Received { message: Message::Call(Call { action: Action::Probe, .. }), .. } => "call: probe",
        Event::Received { message: Message::Call(Call { action: Action::Undo, .. }), .. } => "call: undo",
        Event::Requested(Either::Right(service::Request::Done { .. })) => "report: done",
        Event::Requested(Either::Right(service::Request::Refused { .. })) => "report: refused",
        Event::Requested(Either::Right(service::Request::Undone { .. })) => "report: undone",
        Event::Requested(Either::Right(service::Request::Failed { .. })) => "report: failed",
    }
}

labels! {
    OUTCOMES = fn listed_outcome(notice: &NoticeOf<SagaSpec>) {
        Left(Notice::Accepted { .. }) => "accepted",
        Left(Notice::Refused { reason: RequestRefusal::TooLate, .. }) => "refused: too late",
        Left(Notice::Refused { reason: RequestRefusal::UnknownDefinition, .. }) => "refused: unknown definition",
        Left(Notice::Call(_)) => "call",
        Left(Notice::CompensationStarted { .. }) => "compensation started",
        Left(Notice::Stuck { .. }) => "stuck",
        Left(Notice::Ended { end: End::Completed, .. }) => "ended: completed",
        Left(Notice::Ended { end: End::Compensated { .. }, .. }) => "ended: compensated",
        Left(Notice::DefinitionMissing { .. }) => "definition missing",
        Left(Notice::Rejected { .. }) => "rejected",
        Right(service::Notice::Do { .. }) => "service: do",
        Right(service::Notice::Undo { .. }) => "service: undo",
        Right(service::Notice::Accepted { .. }) => "service: accepted",
        Right(service::Notice::Rejected { .. }) => "service: rejected",
    }
}
