//! The environment of the model: requests of applications that begin, cancel and forget sagas, their answers to calls,
//! and resolutions of operators.

use quorate::id::NodeId;
use quorate::ledger::{Output, PendingEffect};
use quorate::saga::choreography::{Answer, GlobalSagaId, Notice, Participant, Request};
use quorate::saga::{
    Action, Attempt, Definition, IdempotencyKey, Kind, Outcome, Resolution, SagaId, StepId, StepSet,
};
use serde::{Deserialize, Serialize};

use super::history::{History, SagaHistory};
use super::spec::ChoreographySpec;
use super::steps_of;
use crate::saga::request_id::{RequestKind, request_id};
use quorate_check::node::Node;
use quorate_check::world::World;

/// The requests and failures that a world allows, in addition to beginning sagas and carrying out steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowedRequests {
    /// The number of sagas that each initiator begins.
    pub sagas: u64,
    /// The number of participants that begin sagas: the first ones.
    pub initiators: u64,
    /// Whether applications may refuse steps up to the pivot.
    pub refusals: bool,
    /// Whether applications may report a failed attempt, which has the same effect as a timeout.
    pub failures: bool,
    /// Whether applications survive the crashes of their participant, and may repeat their answers.
    pub applications_survive_crashes: bool,
    /// Whether attempts may time out.
    pub timeouts: bool,
    /// Whether sagas may be cancelled.
    pub cancels: bool,
    /// How often operators may resolve stuck steps; `u64::MAX` is unlimited.
    pub resolutions: u64,
    /// Whether ended sagas may be forgotten.
    pub forgets: bool,
}

/// A request to begin a saga.
fn begin_request(spec: &ChoreographySpec, saga: SagaId) -> Option<Request<()>> {
    let plan = spec.definition(saga)?;
    let (version, definition) = (plan.version(), plan.id());
    Some(Request::Begin { id: request_id(0, saga, RequestKind::Begin), saga, definition, version, input: () })
}

/// The requests that a node may receive next.
pub(super) fn requests(
    spec: &ChoreographySpec,
    world: &World<ChoreographySpec>,
    id: NodeId,
    requests: &mut Vec<Request<()>>,
) {
    let Some(node) = world.node(id) else { return };
    let mut asked = Vec::new();
    initiator_requests(spec, id, &node.machine, &mut asked);
    operator_requests(spec, world.history(), id, &node.machine, &mut asked);
    requests.extend(asked.into_iter().filter(|request| !is_reply_pending(node, request)));
    for past in &world.history().sagas {
        let Some(plan) = spec.definition(past.saga.saga) else { continue };
        for step in steps_of(plan, id).iter() {
            let key = past.saga.key(step);
            requests.extend(
                possible_answers(&spec.allowed_requests, past, plan, &node.machine, key).map(Request::Answer),
            );
        }
    }
}

/// Whether the node has already answered `request`, but holds the reply back until its records are durable.
/// We do not repeat the request meanwhile.
fn is_reply_pending(node: &Node<ChoreographySpec>, request: &Request<()>) -> bool {
    let of = request.id();
    node.ledger.pending().any(|held| match held {
        PendingEffect::Output(Output::Notify(Notice::Accepted { id } | Notice::Refused { id, .. })) => {
            of == Some(*id)
        }
        _ => false,
    })
}

/// The requests that an initiator may receive next.
fn initiator_requests(
    spec: &ChoreographySpec,
    me: NodeId,
    machine: &Participant<()>,
    requests: &mut Vec<Request<()>>,
) {
    let menu = &spec.allowed_requests;
    if me.0 >= menu.initiators {
        return;
    }
    let next = next_saga_id(machine, me);
    if next.0 <= menu.sagas {
        requests.extend(begin_request(spec, next));
    }
    for (kept, standing) in machine.sagas().filter(|(kept, _)| kept.initiator == me) {
        let saga = kept.saga;
        let facts = &standing.facts;
        if menu.cancels && facts.cancel_requested.is_none() && !facts.is_compensating() {
            requests.push(Request::Cancel { id: request_id(0, saga, RequestKind::Cancel), saga });
        }
        if menu.forgets && !standing.end_acknowledged && machine.end(kept).is_some() {
            requests.push(Request::Forget { id: request_id(0, saga, RequestKind::Forget), saga });
        }
    }
}

/// The next saga id that an initiator may use.
fn next_saga_id(machine: &Participant<()>, me: NodeId) -> SagaId {
    let kept = machine.sagas().filter(|(kept, _)| kept.initiator == me).map(|(kept, _)| kept.saga.0 + 1);
    SagaId(kept.max().unwrap_or(1).max(machine.forgotten_below(me).0))
}

/// The resolutions that operators may report for steps that are stuck here.
fn operator_requests(
    spec: &ChoreographySpec,
    history: &History,
    me: NodeId,
    machine: &Participant<()>,
    requests: &mut Vec<Request<()>>,
) {
    if history.resolutions >= spec.allowed_requests.resolutions {
        return;
    }
    for (saga, step) in reported_stuck_steps(history, machine) {
        let Some((past, plan)) = history.saga(saga).zip(spec.definition(saga.saga)) else { continue };
        let id = request_id(me.0, saga.saga, RequestKind::Resolve);
        let words = truthful_resolutions(past, plan, is_compensating(machine, saga), step);
        requests.extend(words.map(|resolution| Request::Resolve { id, saga, step, resolution }));
    }
}

pub(super) fn is_compensating(machine: &Participant<()>, saga: GlobalSagaId) -> bool {
    machine.sagas().any(|(name, standing)| name == saga && standing.facts.is_compensating())
}

/// The steps that are stuck at a participant, if its operator was notified.
pub(super) fn reported_stuck_steps(
    history: &History,
    machine: &Participant<()>,
) -> Vec<(GlobalSagaId, StepId)> {
    let of = |(saga, standing): (GlobalSagaId, &quorate::saga::choreography::SagaState<()>)| {
        let told =
            history.saga(saga).map_or(StepSet::EMPTY, |past| past.stuck(standing.facts.is_compensating()));
        standing.stuck.intersection(told).iter().map(move |step| (saga, step)).collect::<Vec<_>>()
    };
    machine.sagas().flat_map(of).collect()
}

/// The resolutions that an operator may report for a stuck step without contradicting what has happened.
/// `back` says whether the saga is compensating. The operator may do or undo the step by hand, which is then
/// final.
fn truthful_resolutions(
    past: &SagaHistory,
    plan: &Definition,
    back: bool,
    step: StepId,
) -> impl Iterator<Item = Resolution> + use<> {
    let never = past.ruled_out.contains(step);
    let refused = !back && plan.pivot() == Some(step) && !past.done.contains(step);
    [(true, Resolution::Retry), (back || !never, Resolution::Succeeded), (refused, Resolution::WithoutEffect)]
        .into_iter()
        .filter_map(|(may, resolution)| may.then_some(resolution))
}

/// The answers that the application may give for a key.
fn possible_answers(
    menu: &AllowedRequests,
    past: &SagaHistory,
    plan: &Definition,
    machine: &Participant<()>,
    key: IdempotencyKey,
) -> impl Iterator<Item = Answer> + use<> {
    let step = key.step;
    let kind = plan.step(step).map(|step| step.kind);
    let (done, never) = (past.done.contains(step), past.ruled_out.contains(step));
    let standing = machine.sagas().find(|(name, _)| *name == past.saga).map(|(_, standing)| standing);
    let of_now = standing.map_or(0, |standing| standing.failed_attempts.get(step));
    let flight = machine.attempt(past.saga, step);
    let mut answers = Vec::new();
    let mut answer = |action, outcome, attempt| answers.push(Answer { key, attempt, action, outcome });
    let may_refuse = never || menu.refusals && !done && kind != Some(Kind::Retriable);
    if past.is_called(Action::Do, step) {
        // The step may have been undone since. An application that survives crashes can still deliver its
        // earlier `Done` late.
        if !never || menu.applications_survive_crashes && done {
            answer(Action::Do, Outcome::Done, 0);
        }
        if may_refuse {
            answer(Action::Do, Outcome::Refused, 0);
        }
    }
    if past.is_called(Action::Probe, step) {
        match (done, never) {
            (_, true) => answer(Action::Probe, Outcome::Refused, 0),
            (true, false) => answer(Action::Probe, Outcome::Done, 0),
            (false, false) => {}
        }
        if menu.applications_survive_crashes || !done && !never {
            answer(Action::Probe, Outcome::Unseen, of_now);
        }
    }
    if past.is_called(Action::Undo, step) {
        answer(Action::Undo, Outcome::Undone, 0);
    }
    if menu.failures
        && let Attempt::InFlight(action) = flight
        && past.is_called(action, step)
    {
        answer(action, if action == Action::Undo { Outcome::Refused } else { Outcome::RetryLater }, of_now);
    }
    answers.into_iter()
}
