//! Liveness properties of choreographed sagas: what must happen eventually.

use quorate::saga::choreography::Request;
use quorate::saga::{Outcome, Resolution};

use super::application::reported_stuck_steps;
use super::history::SagaHistory;
use super::{ChoreographySpec, History};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::world::{Action, ActionOf, World};

/// Holds even if no application ever answers, because calls time out and attempts are limited. It assumes
/// that crashes stop eventually.
pub const ENDS_OR_STUCK: &str =
    "all participants learn a saga's end, or an operator is notified of a stuck step";
/// Assumes that crashes stop eventually, that applications eventually give final answers, and that operators
/// keep retrying stuck steps.
pub const ENDS: &str =
    "all participants learn a saga's end if applications answer and operators retry stuck steps";
/// Makes the same assumptions as `ENDS`, and also that the initiator's application sends `Forget` for ended
/// sagas.
pub const FORGOTTEN: &str = "the initiator eventually forgets an ended saga";

pub(super) fn liveness_properties(spec: &ChoreographySpec) -> Vec<LeadsTo<ChoreographySpec>> {
    let mut all = vec![
        LeadsTo {
            name: ENDS_OR_STUCK,
            from: has_begun,
            to: ended_or_stuck,
            allowed_forever: without_crashes_and_requests,
        },
        LeadsTo { name: ENDS, from: has_begun, to: has_ended, allowed_forever: with_answers_and_retries },
    ];
    if spec.allowed_requests.forgets {
        all.push(LeadsTo {
            name: FORGOTTEN,
            from: has_begun,
            to: forgotten_by_initiator,
            allowed_forever: with_answers_and_retries,
        });
    }
    all
}

/// Strong fairness for final answers, retries of operators and `Forget`; the default for all other actions.
pub(super) fn fairness(action: &ActionOf<ChoreographySpec>) -> Fairness {
    match action {
        Action::Request(_, request, _) if is_expected_request(request) => Fairness::Strong,
        other => Fairness::default_for(other),
    }
}

/// The actions that may recur for ever under `ENDS_OR_STUCK`: everything except crashes and requests.
const fn without_crashes_and_requests(action: &ActionOf<ChoreographySpec>) -> bool {
    !matches!(action, Action::Crash(..) | Action::Request(..))
}

/// The actions that may recur for ever under `ENDS` and `FORGOTTEN`: no crashes, and only requests that
/// report a final result, retry a stuck step or forget a saga.
const fn with_answers_and_retries(action: &ActionOf<ChoreographySpec>) -> bool {
    match action {
        Action::Crash(..) => false,
        Action::Request(_, request, _) => is_expected_request(request),
        _ => true,
    }
}

const fn is_expected_request(request: &Request<()>) -> bool {
    match request {
        Request::Answer(answer) => {
            matches!(answer.outcome, Outcome::Done | Outcome::Undone | Outcome::Refused)
        }
        Request::Resolve { resolution: Resolution::Retry, .. } | Request::Forget { .. } => true,
        _ => false,
    }
}

fn has_begun(world: &World<ChoreographySpec>) -> bool {
    !world.history().sagas.is_empty()
}

/// Whether all participants were notified how a saga ended. In these worlds, all nodes take part in each saga.
fn all_notified(world: &World<ChoreographySpec>, past: &SagaHistory) -> bool {
    past.notified_of_end.count_ones() as usize == world.nodes().len()
}

fn all_sagas(history: &History, holds: impl FnMut(&SagaHistory) -> bool) -> bool {
    history.sagas.iter().all(holds)
}

fn has_ended(world: &World<ChoreographySpec>) -> bool {
    all_sagas(world.history(), |past| all_notified(world, past))
}

fn ended_or_stuck(world: &World<ChoreographySpec>) -> bool {
    let history = world.history();
    let is_stuck = |past: &SagaHistory| {
        world
            .machines()
            .any(|machine| reported_stuck_steps(history, machine).iter().any(|(saga, _)| *saga == past.saga))
    };
    all_sagas(history, |past| all_notified(world, past) || is_stuck(past))
}

fn forgotten_by_initiator(world: &World<ChoreographySpec>) -> bool {
    all_sagas(world.history(), |past| past.forgotten_by & super::history::node_bit(past.saga.initiator) != 0)
}
