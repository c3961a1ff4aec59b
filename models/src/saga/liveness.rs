//! Liveness properties of orchestrated sagas: what must happen eventually.

use quorate::either::Either;
use quorate::saga::{Outcome, Request, Resolution, service};

use super::properties::orchestrators;
use super::{History, SagaSpec};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::world::{Action, ActionOf, World};

/// Holds even if no service ever answers, because calls time out and attempts are limited. It assumes that
/// crashes stop eventually.
pub const ENDS_OR_STUCK: &str = "a saga ends, or an operator is notified of a stuck step";
/// Assumes that crashes stop eventually, that services eventually give final answers, and that the operator
/// keeps retrying stuck steps.
pub const ENDS: &str = "a saga ends if services answer and the operator retries stuck steps";

pub(super) fn liveness_properties() -> Vec<LeadsTo<SagaSpec>> {
    vec![
        LeadsTo {
            name: ENDS_OR_STUCK,
            from: has_begun,
            to: ended_or_stuck,
            allowed_forever: without_crashes_and_requests,
        },
        LeadsTo { name: ENDS, from: has_begun, to: has_ended, allowed_forever: with_answers_and_retries },
    ]
}

/// Strong fairness for final answers and for the operator's retries; the default for all other actions.
pub(super) fn fairness(action: &ActionOf<SagaSpec>) -> Fairness {
    match action {
        Action::Request(_, request, _) if is_expected_request(request) => Fairness::Strong,
        other => Fairness::default_for(other),
    }
}

/// The actions that may recur for ever under `ENDS_OR_STUCK`: everything except crashes and requests.
const fn without_crashes_and_requests(action: &ActionOf<SagaSpec>) -> bool {
    !matches!(action, Action::Crash(..) | Action::Request(..))
}

/// The actions that may recur for ever under `ENDS`: no crashes, and only requests that report a final result
/// or retry a stuck step.
const fn with_answers_and_retries(action: &ActionOf<SagaSpec>) -> bool {
    match action {
        Action::Crash(..) => false,
        Action::Request(_, request, _) => is_expected_request(request),
        _ => true,
    }
}

const fn is_expected_request(request: &super::application::NodeRequest) -> bool {
    match request {
        Either::Left(Request::Answer(answer)) => {
            matches!(answer.outcome, Outcome::Done | Outcome::Undone | Outcome::Refused)
        }
        Either::Left(Request::Resolve { resolution: Resolution::Retry, .. })
        | Either::Right(
            service::Request::Done { .. }
            | service::Request::Refused { .. }
            | service::Request::Undone { .. },
        ) => true,
        _ => false,
    }
}

fn has_begun(world: &World<SagaSpec>) -> bool {
    !world.history().sagas.is_empty()
}

fn all_ended(history: &History) -> bool {
    history.sagas.iter().all(|past| past.completed.is_some())
}

fn has_ended(world: &World<SagaSpec>) -> bool {
    all_ended(world.history())
}

fn ended_or_stuck(world: &World<SagaSpec>) -> bool {
    let history = world.history();
    history.sagas.iter().all(|past| {
        let stuck = |machine: &quorate::saga::Orchestrator<super::Input>| {
            machine
                .sagas()
                .any(|(id, standing)| id == past.saga && !standing.stuck.intersection(past.stuck).is_empty())
        };
        past.completed.is_some() || orchestrators(world).any(stuck)
    })
}
