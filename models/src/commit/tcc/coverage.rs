//! The coverage classes of a coordinator and of a service: phases, inputs, transitions and outcomes.

use quorate::commit::Outcome;
use quorate::commit::participant::Phase;
use quorate::commit::tcc::{coordinator, service};
use quorate::either::{Either, Notice};
use quorate::internal::hidden;
use quorate::internal::hidden::tcc::Message;

use super::TccSpec;
use super::spec::{NoticeOfSite, Site};
use quorate_check::coverage::{CRASHED, FLUSHED, Labels, START, Vocabulary};
use quorate_check::labels;
use quorate_check::spec::Event;

const NOTHING: &str = "coordinator: nothing under way";
pub(super) const TRYING: &str = "coordinator: trying";
pub(super) const CONFIRMING: &str = "coordinator: confirming";
pub(super) const CANCELLING: &str = "coordinator: cancelling";
const IDLE: &str = "service: idle";
pub(super) const ASKED: &str = "service: asked";
pub(super) const RESERVED: &str = "service: reserved";
pub(super) const LAPSED: &str = "service: lapsed";
pub(super) const TOLD: &str = "service: told";

const COORDINATORS: Labels = &[NOTHING, TRYING, CONFIRMING, CANCELLING];
const SERVICES: Labels = &[IDLE, ASKED, RESERVED, LAPSED, TOLD];

const VOCABULARY: Vocabulary = Vocabulary {
    phases: &[COORDINATORS, SERVICES],
    inputs: &[&[START, FLUSHED, CRASHED], TO_COORDINATORS, TO_SERVICES],
    transitions: &[
        (NOTHING, TRYING),
        (TRYING, CONFIRMING),
        (TRYING, CANCELLING),
        (CONFIRMING, NOTHING),
        (CANCELLING, NOTHING),
        (IDLE, ASKED),
        (ASKED, RESERVED),
        (ASKED, IDLE),
        (RESERVED, TOLD),
        (RESERVED, LAPSED),
        (LAPSED, TOLD),
        (LAPSED, IDLE),
        (TOLD, IDLE),
        (ASKED, TOLD),
        // The phase is that of the oldest transaction, so it changes when that one ends.
        (CANCELLING, CONFIRMING),
        (CANCELLING, TRYING),
        (CONFIRMING, CANCELLING),
        (CONFIRMING, TRYING),
        (RESERVED, ASKED),
        (TOLD, ASKED),
        (TOLD, RESERVED),
        // All services had already cancelled when the coordinator decided.
        (TRYING, NOTHING),
    ],
    outcomes: &[OUTCOMES],
    impossible: &[
        (COORDINATORS, TO_SERVICES, "only services receive it"),
        (SERVICES, TO_COORDINATORS, "only coordinators receive it"),
    ],
    impossible_outcomes: &[],
};

pub(super) fn vocabulary() -> Vocabulary {
    VOCABULARY
}

/// The phase of the oldest transaction that is not finished.
pub(super) fn phase(machine: &Site) -> &'static str {
    match machine {
        Either::Left(coordinator) => match coordinator.transactions().next().map(|(_, phase)| phase) {
            None => NOTHING,
            Some(coordinator::Phase::Decided(Outcome::Commit)) => CONFIRMING,
            Some(coordinator::Phase::Decided(Outcome::Abort)) => CANCELLING,
            Some(_) => TRYING,
        },
        Either::Right(service) => {
            let mut phases = service.transactions().map(|(_, phase)| match phase {
                Phase::Preparing => ASKED,
                Phase::InDoubt { heuristic: None } => RESERVED,
                Phase::InDoubt { heuristic: Some(_) } => LAPSED,
                Phase::Decided(_) => TOLD,
                Phase::Finished(_) | Phase::Forgotten => IDLE,
            });
            phases.find(|phase| *phase != IDLE).unwrap_or(IDLE)
        }
    }
}

pub(super) fn input(_before: &Site, event: &Event<'_, TccSpec>) -> &'static str {
    coordinator_input(event).or_else(|| service_input(event)).unwrap_or_else(|| event.name())
}

labels! {
    TO_COORDINATORS = fn coordinator_input(event: &Event<'_, TccSpec>) {
        Event::Received { message: Message::Tried { reserved: true, .. }, .. } => "Tried, reserved",
        Event::Received { message: Message::Tried { .. }, .. } => "Tried, not reserved",
        Event::Received { message: Message::Done { heuristic_outcome: None, .. }, .. } => "Done",
        Event::Received { message: Message::Done { .. }, .. } => "Done, heuristic outcome",
        Event::Received { message: Message::Stuck { .. }, .. } => "Stuck",
        Event::Requested(Either::Left(coordinator::Request::Begin { .. })) => "begin",
        Event::Requested(Either::Left(coordinator::Request::Cancel { .. })) => "cancel",
        Event::Requested(Either::Left(coordinator::Request::AbandonService { .. })) => "abandon service",
        Event::Expired(Either::Left(hidden::coordinator::Timer::Votes)) => "tries timeout",
        Event::Expired(Either::Left(_)) => "resend timeout",
    }
}

labels! {
    TO_SERVICES = fn service_input(event: &Event<'_, TccSpec>) {
        Event::Received { message: Message::Try { .. }, .. } => "Try",
        Event::Received { message: Message::Confirm { .. }, .. } => "Confirm",
        Event::Received { message: Message::Cancel { .. }, .. } => "Cancel",
        Event::Requested(Either::Right(service::Request::Reserved { .. })) => "reserved",
        Event::Requested(Either::Right(service::Request::NotReserved { .. })) => "not reserved",
        Event::Requested(Either::Right(service::Request::Done { .. })) => "done",
        Event::Requested(Either::Right(service::Request::QueryOutcome { .. })) => "query outcome",
        Event::Requested(Either::Right(service::Request::Failed { .. })) => "failed",
        Event::Requested(Either::Right(service::Request::Retry { .. })) => "retry",
        Event::Requested(Either::Right(service::Request::Abandon { .. })) => "abandon",
        Event::Requested(Either::Right(service::Request::Release { .. })) => "release",
        Event::Requested(Either::Right(service::Request::Forget { .. })) => "forget",
        Event::Expired(Either::Right(hidden::tcc_service::Timer::Try)) => "try timeout",
        Event::Expired(Either::Right(hidden::tcc_service::Timer::Retry)) => "retry timeout",
        Event::Expired(Either::Right(_)) => "expiry of reservations",
    }
}

pub(super) fn outcome(notice: &NoticeOfSite) -> Option<&'static str> {
    listed_outcome(notice)
}

labels! {
    OUTCOMES = fn listed_outcome(notice: &NoticeOfSite) {
        Notice::Left(coordinator::Notice::Forgotten { .. }) => "forgotten",
        Notice::Left(coordinator::Notice::HeuristicDamage { .. }) => "heuristic damage",
        Notice::Left(coordinator::Notice::Overdue { .. }) => "overdue",
        Notice::Left(coordinator::Notice::Stuck { .. }) => "stuck",
        Notice::Right(service::Notice::Refused { .. }) => "refused",
        Notice::Left(coordinator::Notice::Rejected { .. }) | Notice::Right(service::Notice::Rejected { .. }) => "rejected",
    }
}
