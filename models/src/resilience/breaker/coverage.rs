//! Coverage of the breaker: names for its phases, inputs and outcomes, and the *premises* of its properties.
//! A premise is the situation in which a property claims something. A check must reach it, or the property
//! would hold vacuously.

use quorate::ledger::Output;
use quorate::resilience::breaker::{Breaker, Change, FinishError, Notice, Outcome, Refusal, Request, State};

use super::{BreakerSpec, History};
use quorate_check::coverage::{START, UNLISTED, Vocabulary};
use quorate_check::labels;
use quorate_check::spec::{Event, Observation};

const CLOSED: &str = "closed";
const OPEN: &str = "open";
const HALF_OPEN: &str = "half-open";

const ACQUIRE: &str = "acquire";
const SET_MODE: &str = "set mode";
const NOT_OUTSTANDING: &str = "finish: not outstanding";

const VOCABULARY: Vocabulary = Vocabulary {
    phases: &[&[CLOSED, OPEN, HALF_OPEN]],
    inputs: &[&[START, ACQUIRE, SET_MODE, NOT_OUTSTANDING], FINISHES],
    transitions: &[
        (CLOSED, OPEN),
        // A single request can find that a lease expired long ago, which opened the breaker, and that the
        // open time has passed since.
        (CLOSED, HALF_OPEN),
        (OPEN, HALF_OPEN),
        // An open breaker closes directly only when an operator changes its mode.
        (OPEN, CLOSED),
        (HALF_OPEN, OPEN),
        (HALF_OPEN, CLOSED),
    ],
    outcomes: &[OUTCOMES],
    impossible: &[
        (&[OPEN, HALF_OPEN], &[START], "a breaker starts closed"),
        (&[OPEN], FINISHES, "no token is outstanding while it is open"),
    ],
    impossible_outcomes: &[],
};

pub(super) fn vocabulary() -> Vocabulary {
    VOCABULARY
}

pub(super) fn input(before: &Breaker, event: &Event<'_, BreakerSpec>) -> &'static str {
    match event {
        Event::Requested(Request::Acquire { .. }) => ACQUIRE,
        Event::Requested(Request::SetMode(_)) => SET_MODE,
        Event::Requested(Request::Finish { token, .. })
            if before.outstanding().all(|held| held != *token) =>
        {
            NOT_OUTSTANDING
        }
        Event::Requested(Request::Finish { outcome, .. }) => finish(*outcome).unwrap_or_else(|| event.name()),
        other => other.name(),
    }
}

pub(super) fn outcome(notice: &Notice) -> Option<&'static str> {
    listed_outcome(notice).or(Some(UNLISTED))
}

pub(super) const fn phase(breaker: &Breaker) -> &'static str {
    match breaker.state() {
        State::Closed => CLOSED,
        State::Open => OPEN,
        State::HalfOpen => HALF_OPEN,
    }
}

labels! {
    FINISHES = fn finish(outcome: Outcome) {
        Outcome::Succeeded => "finish: succeeded",
        Outcome::Failed => "finish: failed",
        Outcome::Ignored => "finish: ignored",
        Outcome::Cancelled => "finish: cancelled",
    }
}

labels! {
    OUTCOMES = fn listed_outcome(notice: &Notice) {
        Notice::Admitted { .. } => "admitted",
        Notice::Refused { reason: Refusal::Open { .. }, .. } => "refused: open",
        Notice::Refused { reason: Refusal::Probing { .. }, .. } => "refused: probing",
        Notice::Refused { reason: Refusal::Full { .. }, .. } => "refused: full",
        Notice::Refused { reason: Refusal::ForcedOpen, .. } => "refused: forced open",
        Notice::ModeSet(_) => "mode set",
        Notice::Finished { .. } => "finished",
        Notice::FinishRefused { reason: FinishError::Late, .. } => "finish refused: late",
        Notice::FinishRefused { reason: FinishError::Ended, .. } => "finish refused: ended",
        Notice::FinishRefused { reason: FinishError::Unknown, .. } => "finish refused: unknown",
        Notice::LeaseExpired { .. } => "lease expired",
        Notice::Changed { change: Change::Opened { .. }, .. } => "changed: opened",
        Notice::Changed { change: Change::HalfOpened, .. } => "changed: half-opened",
        Notice::Changed { change: Change::Closed, .. } => "changed: closed",
    }
}

type At<'a> = Observation<'a, BreakerSpec>;

fn notifies(seen: &At<'_>, is_wanted: impl Fn(&Notice) -> bool) -> bool {
    seen.outputs.iter().any(|output| matches!(output, Output::Notify(notice) if is_wanted(notice)))
}

/// A call is requested while the breaker is half-open.
pub(super) fn asked_while_half_open(seen: &At<'_>, _: &History) -> bool {
    phase(seen.before) == HALF_OPEN && matches!(seen.event, Event::Requested(Request::Acquire { .. }))
}

/// A closed breaker opens.
pub(super) fn opens(seen: &At<'_>, _: &History) -> bool {
    phase(seen.before) == CLOSED
        && notifies(seen, |notice| matches!(notice, Notice::Changed { change: Change::Opened { .. }, .. }))
}

/// A half-open round ends.
pub(super) fn round_ends(seen: &At<'_>, _: &History) -> bool {
    phase(seen.before) == HALF_OPEN
        && notifies(seen, |notice| {
            matches!(notice, Notice::Changed { change: Change::Opened { .. } | Change::Closed, .. })
        })
}

/// The breaker rejects an attempt to finish a token.
pub(super) fn refuses_finish(seen: &At<'_>, _: &History) -> bool {
    notifies(seen, |notice| matches!(notice, Notice::FinishRefused { .. }))
}

/// A token is finished a second time.
pub(super) fn finishes_twice(seen: &At<'_>, _: &History) -> bool {
    notifies(seen, |notice| matches!(notice, Notice::FinishRefused { reason: FinishError::Ended, .. }))
}

/// A token is outstanding.
pub(super) fn has_outstanding_token(seen: &At<'_>, _: &History) -> bool {
    seen.after.in_flight() > 0
}

/// A call is refused.
pub(super) fn refuses_call(seen: &At<'_>, _: &History) -> bool {
    notifies(seen, |notice| matches!(notice, Notice::Refused { .. }))
}

/// The breaker is called with a clock reading below the last one.
pub(super) fn clock_went_back(seen: &At<'_>, history: &History) -> bool {
    matches!(seen.event, Event::Requested(_)) && seen.node_after.now < history.last_reading
}

/// A lease expires, or the open time runs out.
pub(super) fn wait_ends(seen: &At<'_>, _: &History) -> bool {
    notifies(seen, |notice| {
        matches!(notice, Notice::LeaseExpired { .. } | Notice::Changed { change: Change::HalfOpened, .. })
    })
}

/// A request arrives.
pub(super) const fn asked(seen: &At<'_>, _: &History) -> bool {
    matches!(seen.event, Event::Requested(_))
}
