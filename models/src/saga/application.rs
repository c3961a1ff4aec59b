//! The environment of the model: requests of applications that begin, cancel and forget sagas, answers of services, and
//! resolutions of an operator.

use quorate::either::{Either, Notice};
use quorate::id::NodeId;
use quorate::ledger::{Output, PendingEffect};
use quorate::saga::{
    self, Action, Answer, Attempt, Definition, IdempotencyKey, Kind, Orchestrator, Outcome, Request,
    Resolution, SagaId, SagaState, Service, Stage, StepId, service,
};
use serde::{Deserialize, Serialize};

use super::ORCHESTRATOR;
use super::history::SagaHistory;
use super::{History, Input, SagaSpec};
use crate::saga::request_id::{RequestKind, request_id};
use quorate_check::world::World;

/// The requests and failures that a world allows, in addition to beginning sagas and carrying out steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowedRequests {
    /// The number of sagas that begin.
    pub sagas: u64,
    /// Whether services may refuse steps.
    pub refusals: bool,
    /// Whether services may refuse even steps after the pivot.
    pub refusals_after_pivot: bool,
    /// Whether services may report a failed attempt, which has the same effect as a timeout.
    pub failures: bool,
    /// Whether services may answer earlier calls late.
    pub stale_answers: bool,
    /// Whether sagas may be cancelled.
    pub cancels: bool,
    /// How often an operator may resolve a stuck step; `u64::MAX` is unlimited.
    pub resolutions: u64,
    /// Whether ended sagas may be forgotten.
    pub forgets: bool,
}

/// A request to begin a saga.
fn begin_request(spec: &SagaSpec, saga: SagaId) -> Option<Request<Input>> {
    let definition = spec.definition(saga)?;
    let (version, definition) = (definition.version(), definition.id());
    Some(Request::Begin { id: request_id(0, saga, RequestKind::Begin), saga, definition, version, input: 7 })
}

/// The requests that the orchestrator's application may send next.
pub(super) fn orchestrator_requests(
    spec: &SagaSpec,
    world: &World<SagaSpec>,
    machine: &Orchestrator<Input>,
    requests: &mut Vec<Request<Input>>,
) {
    let menu = &spec.allowed_requests;
    let known = |saga| machine.sagas().find(|(id, _)| *id == saga).map(|(_, standing)| standing);
    let next = machine
        .sagas()
        .map(|(id, _)| id.0)
        .max()
        .into_iter()
        .chain(machine.highest_forgotten().map(|id| id.0));
    let next = SagaId(next.max().unwrap_or(0) + 1);
    let same = |plan: &&Definition| {
        let shape = |of: &Definition| (of.id(), of.version(), of.fingerprint());
        machine.config().definitions.iter().any(|of| shape(of) == shape(plan))
    };
    if next.0 <= menu.sagas && spec.definition(next).as_ref().is_some_and(same) {
        requests.extend(begin_request(spec, next));
    }
    for saga in (1..=menu.sagas).map(SagaId) {
        let Some(standing) = known(saga) else { continue };
        if menu.cancels && standing.cause.is_none() {
            requests.push(Request::Cancel { id: request_id(0, saga, RequestKind::Cancel), saga });
        }
        if menu.forgets && machine.end(saga).is_some() {
            requests.push(Request::Forget { id: request_id(0, saga, RequestKind::Forget), saga });
        }
        let (Some(past), Some(plan)) = (world.history().saga(saga), spec.definition(saga)) else { continue };
        let told = past.is_compensating == standing.cause.is_some();
        if told && world.history().resolutions < menu.resolutions {
            for step in standing.stuck.intersection(past.stuck).iter() {
                requests.extend(truthful_resolutions(past, plan, standing, step).map(|resolution| {
                    let id = request_id(0, saga, RequestKind::Resolve);
                    Request::Resolve { id, saga, step, resolution }
                }));
            }
        }
        local_service_answers(menu, machine, past, (plan, standing), requests);
    }
}

/// The resolutions that a truthful operator may report for a stuck step.
fn truthful_resolutions(
    past: &SagaHistory,
    plan: &Definition,
    standing: &SagaState<Input>,
    step: StepId,
) -> impl Iterator<Item = Resolution> + use<> {
    let local = plan.step(step).is_some_and(|step| step.service == ORCHESTRATOR);
    let (has, without) = (past.has_effect.contains(step), past.without_effect().contains(step));
    let pivot = plan.pivot() == Some(step);
    let back = standing.cause.is_some();
    // If the step runs on the orchestrator's own node, the operator may do or undo it by hand, which makes
    // the resolution true. For a step of another node, the operator may only repeat what its service has
    // reported.
    let happened = if back { local || without } else { !without && (local || has) };
    let never = !back && pivot && !has && (local || without);
    [(true, Resolution::Retry), (happened, Resolution::Succeeded), (never, Resolution::WithoutEffect)]
        .into_iter()
        .filter_map(|(may, resolution)| may.then_some(resolution))
}

/// The answers that the services of the orchestrator's own node may give.
fn local_service_answers(
    menu: &AllowedRequests,
    machine: &Orchestrator<Input>,
    past: &SagaHistory,
    (plan, standing): (&Definition, &SagaState<Input>),
    requests: &mut Vec<Request<Input>>,
) {
    for step in plan.all_steps().iter() {
        let [doing, probing, undoing] = past.called.map(|set| set.contains(step));
        let mut answer = |action, outcome, attempt| {
            let key = IdempotencyKey { owner: ORCHESTRATOR, saga: past.saga, step };
            let epoch = machine.epoch();
            requests.push(Request::Answer(Answer { key, epoch, attempt, action, outcome }));
        };
        let of_now = standing.failed_attempts.get(step);
        let flight = machine.attempt(past.saga, step);
        let unsettled = !past.has_effect.union(past.without_effect()).contains(step);
        for (action, called) in [(Action::Do, doing), (Action::Probe, probing)] {
            if !called {
                continue;
            }
            if !past.never_had_effect.contains(step) && (menu.stale_answers || standing.cause.is_none()) {
                answer(action, Outcome::Done, 0);
            }
            if can_refuse(menu, past, plan, step) {
                answer(action, Outcome::Refused, 0);
            }
        }
        if flight == Attempt::InFlight(Action::Probe) && unsettled {
            answer(Action::Probe, Outcome::Unseen, of_now);
        }
        if undoing {
            answer(Action::Undo, Outcome::Undone, 0);
        }
        if menu.failures
            && let Attempt::InFlight(action) = flight
        {
            let outcome = if action == Action::Undo { Outcome::Refused } else { Outcome::RetryLater };
            answer(action, outcome, of_now);
            if menu.stale_answers {
                answer(action, outcome, of_now.wrapping_add(1));
            }
        }
    }
}

/// Whether a service may report that a step has no effect and never will have one.
fn can_refuse(menu: &AllowedRequests, past: &SagaHistory, plan: &Definition, step: StepId) -> bool {
    if past.without_effect().contains(step) || past.undo_called.contains(step) {
        return true;
    }
    let allowed = match plan.step(step).map(|step| step.kind) {
        Some(Kind::Retriable) => menu.refusals_after_pivot,
        _ => menu.refusals,
    };
    allowed && !past.has_effect.contains(step)
}

/// The reports that the application of a service may send next.
pub(super) fn service_requests(
    spec: &SagaSpec,
    history: &History,
    machine: &Service<Input>,
    requests: &mut Vec<service::Request>,
) {
    let menu = &spec.allowed_requests;
    for (key, stage) in machine.keys() {
        let Some(past) = history.saga(key.saga).filter(|_| machine.is_in_progress(key)) else { continue };
        // If a crash lost the report, the application repeats it when it is asked again.
        if stage == Stage::Doing && past.confirmed_without_effect.contains(key.step) {
            requests.push(service::Request::Refused { key });
        }
        if !past.can_report(key.step, stage) {
            continue;
        }
        let kind = spec.definition(key.saga).and_then(|plan| plan.step(key.step)).map(|step| step.kind);
        match stage {
            Stage::Doing => {
                requests.push(service::Request::Done { key });
                if menu.refusals_after_pivot || menu.refusals && kind != Some(Kind::Retriable) {
                    requests.push(service::Request::Refused { key });
                }
            }
            Stage::Undoing => requests.push(service::Request::Undone { key }),
            _ => continue,
        }
        if menu.failures {
            requests.push(service::Request::Failed { key });
        }
    }
}

/// A request to an orchestrator or to a service.
pub(super) type NodeRequest = Either<Request<Input>, service::Request>;

/// The requests that a node may receive next.
pub(super) fn requests(
    spec: &SagaSpec,
    world: &World<SagaSpec>,
    id: NodeId,
    requests: &mut Vec<NodeRequest>,
) {
    let Some(node) = world.node(id) else { return };
    match &node.machine {
        Either::Left(machine) => {
            let mut of = Vec::new();
            orchestrator_requests(spec, world, machine, &mut of);
            // A refusal is delivered only once the node's pending records are durable. Do not repeat the
            // request meanwhile, or the pending refusals would pile up without bound.
            let refused = |id| {
                node.ledger.pending().any(|held| match held {
                    PendingEffect::Output(Output::Notify(Notice::Left(saga::Notice::Refused {
                        id: of,
                        ..
                    }))) => id == Some(*of),
                    _ => false,
                })
            };
            requests.extend(of.into_iter().filter(|request| !refused(request.id())).map(Either::Left));
        }
        Either::Right(machine) => {
            let mut of = Vec::new();
            service_requests(spec, world.history(), machine, &mut of);
            requests.extend(of.into_iter().map(Either::Right));
        }
    }
}
