//! Coverage of participants: the phases, inputs, transitions and outcomes that the checks should reach.

use quorate::internal::hidden::choreography::{Message, Timer};
use quorate::saga::choreography::{Answer, Notice, Participant, Refusal, Request};
use quorate::saga::{Action, End, Outcome, Resolution};

use super::ChoreographySpec;
use quorate_check::coverage::{CRASHED, FLUSHED, START, UNLISTED, Vocabulary};
use quorate_check::labels;
use quorate_check::spec::Event;

const IDLE: &str = "no saga";
const FORWARD: &str = "forward";
const BACK: &str = "back";
const STUCK: &str = "stuck";
const ENDED: &str = "all ended";

const STEP_TIMER: &str = "step timer";
const PUBLISH: &str = "publish timer";
const DEADLINE: &str = "deadline";
const CANCEL: &str = "cancel";
const FORGET: &str = "forget";

const VOCABULARY: Vocabulary = Vocabulary {
    phases: &[&[IDLE, FORWARD, BACK, STUCK, ENDED]],
    inputs: &[&[START, FLUSHED, CRASHED], INPUTS, RESOLUTIONS],
    transitions: &[
        (IDLE, FORWARD),
        (IDLE, BACK),
        // Steps that never began here are without effect at once.
        (IDLE, ENDED),
        (FORWARD, BACK),
        (FORWARD, STUCK),
        (FORWARD, ENDED),
        (BACK, STUCK),
        (BACK, ENDED),
        (STUCK, FORWARD),
        (STUCK, BACK),
        (STUCK, ENDED),
        (ENDED, FORWARD),
        (ENDED, IDLE),
    ],
    outcomes: &[OUTCOMES],
    impossible: &[
        (&[FORWARD, BACK, STUCK, ENDED], &[START], "a restart is part of its crash"),
        (&[ENDED], &[STEP_TIMER], "no attempt is in flight"),
        (&[ENDED], &[DEADLINE], "the timer is cancelled at the end"),
        (&[IDLE], &[STEP_TIMER, PUBLISH, DEADLINE], "timers are cancelled with their saga"),
        (&[IDLE], &[CANCEL, FORGET], "applications name only retained sagas"),
        (&[IDLE], RESOLUTIONS, "applications name only retained sagas"),
        (&[FORWARD, BACK, ENDED], RESOLUTIONS, "no step is stuck in the first running saga"),
    ],
    impossible_outcomes: &[],
};

pub(super) fn vocabulary() -> Vocabulary {
    VOCABULARY
}

/// The phase of the first saga that has not ended, as far as this participant knows.
pub(super) fn phase(machine: &Participant<()>) -> &'static str {
    let Some((_, standing)) = machine.sagas().find(|(saga, _)| machine.end(*saga).is_none()) else {
        return if machine.sagas().len() == 0 { IDLE } else { ENDED };
    };
    match (standing.stuck.is_empty(), standing.facts.is_compensating()) {
        (false, _) => STUCK,
        (true, true) => BACK,
        (true, false) => FORWARD,
    }
}

pub(super) fn input(_before: &Participant<()>, event: &Event<'_, ChoreographySpec>) -> &'static str {
    resolution(event).or_else(|| other_input(event)).unwrap_or_else(|| event.name())
}

pub(super) fn outcome(notice: &Notice<()>) -> Option<&'static str> {
    listed_outcome(notice).or(Some(UNLISTED))
}

labels! {
    RESOLUTIONS = fn resolution(event: &Event<'_, ChoreographySpec>) {
        Event::Requested(Request::Resolve { resolution: Resolution::Retry, .. }) => "resolve: retry",
        Event::Requested(Request::Resolve { resolution: Resolution::Succeeded, .. }) => "resolve: succeeded",
        Event::Requested(Request::Resolve { resolution: Resolution::WithoutEffect, .. }) => "resolve: without effect",
    }
}

labels! {
    INPUTS = fn other_input(event: &Event<'_, ChoreographySpec>) {
        Event::Received { message: Message::Event { .. }, .. } => "Event",
        Event::Received { message: Message::Ack { .. }, .. } => "Ack",
        Event::Received { message: Message::Forgotten { .. }, .. } => "Forgotten",
        Event::Expired(Timer::Step { .. }) => STEP_TIMER,
        Event::Expired(Timer::Resend { .. }) => PUBLISH,
        Event::Expired(Timer::Deadline { .. }) => DEADLINE,
        Event::Requested(Request::Begin { .. }) => "begin",
        Event::Requested(Request::Cancel { .. }) => CANCEL,
        Event::Requested(Request::Forget { .. }) => FORGET,
        Event::Requested(Request::Answer(
            Answer { outcome: Outcome::RetryLater, .. } | Answer { action: Action::Undo, outcome: Outcome::Refused, .. }
        )) => "answer: retry later",
        Event::Requested(Request::Answer(Answer { outcome: Outcome::Done, .. })) => "answer: done",
        Event::Requested(Request::Answer(Answer { outcome: Outcome::Refused, .. })) => "answer: refused",
        Event::Requested(Request::Answer(Answer { outcome: Outcome::Undone, .. })) => "answer: undone",
        Event::Requested(Request::Answer(Answer { outcome: Outcome::Unseen, .. })) => "answer: unseen",
    }
}

labels! {
    OUTCOMES = fn listed_outcome(notice: &Notice<()>) {
        Notice::Accepted { .. } => "accepted",
        Notice::Refused { reason: Refusal::TooLate, .. } => "refused: too late",
        Notice::Call(_) => "call",
        Notice::CompensationStarted { .. } => "compensation started",
        Notice::Stuck { .. } => "stuck",
        Notice::Ended { end: End::Completed, .. } => "ended: completed",
        Notice::Ended { end: End::Compensated { .. }, .. } => "ended: compensated",
        Notice::Forgotten { .. } => "forgotten",
    }
}
