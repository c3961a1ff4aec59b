//! Deterministic simulation of orchestrated sagas: long runs with random graphs, many concurrent sagas, and
//! services that fail for a while. After the faults have stopped, we begin one more saga, the *probe*, to
//! check that the system has recovered.

use std::time::Duration;

use quorate::either::{Either, Notice};
use quorate::id::NodeId;
use quorate::saga::{self, Kind, Request, SagaId, Service, Stage, Timer, service};
use quorate::time::Delay;

use super::application::{NodeRequest, begin_request, truthful_resolutions};
use super::{AllowedRequests, Input, ORCHESTRATOR, Plan, SagaSpec};
use crate::plan::{DEADLINE, TIMEOUT};
use crate::request_id::{RequestKind, request_id};
use quorate_check::simulate::{Rng, Simulated};
use quorate_check::world::World;

/// The most sagas under faults. The properties look at each saga, so this limits the time for each event.
const SAGAS_MAX: u64 = 40;
/// The id of the first probe saga.
const FIRST_PROBE: u64 = 1 << 16;
/// The most requests under faults.
const REQUESTS_MAX: u64 = 4000;

impl SagaSpec {
    /// Picks a random configuration for one run: the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        let services = dice.between(1, 3);
        let plans = (0..dice.between(1, 3)).map(|_| Plan::random(dice, 1..=services)).collect();
        let max_sagas = dice.pick(&[1_usize, 3, 8, 1024]).copied().unwrap_or(1);
        let slack = dice.pick(&[2_u64, 4, 64]).copied().unwrap_or(2);
        // While one saga is still running, services keep the idempotency keys of all later sagas. So the
        // limit on keys must be high.
        let max_keys = dice.pick(&[512_usize, 1 << 16]).copied().unwrap_or(512);
        Self::simulated(plans, (max_sagas, max_sagas as u64 * slack), max_keys)
    }
}

impl Simulated for SagaSpec {
    fn simpler(&self) -> Vec<Self> {
        let (Some(config), true) = (self.configs_by_epoch.first(), self.plans.len() > 1) else {
            return Vec::new();
        };
        let (limits, guard) = ((config.max_sagas, config.max_log_entries), self.service_configs.first());
        let max_keys = guard.map_or(1, |guard| guard.max_keys);
        self.plans.iter().map(|plan| Self::simulated(vec![plan.clone()], limits, max_keys)).collect()
    }

    fn detection_time(&self) -> Duration {
        TIMEOUT
    }

    /// Targets the orchestrator. The id of its first running saga stands in for a term, so each such saga
    /// counts as a new target.
    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        let machine = world.machines().next()?.left()?;
        let running = machine.sagas().find(|(saga, _)| machine.end(*saga).is_none());
        running.map(|(saga, _)| (ORCHESTRATOR, saga.0))
    }

    fn requests_max(&self) -> u64 {
        REQUESTS_MAX
    }

    /// Mostly a report of a service that works on a key; otherwise a request to begin, cancel, resolve or forget a
    /// saga.
    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, NodeRequest)> {
        if dice.per_mille(800)
            && let Some(word) = self.random_service_request(world, dice)
        {
            return Some(word);
        }
        let machine = world.machines().next()?.left()?;
        let request = match dice.below(10) {
            0 => {
                let kept: Vec<SagaId> = machine.sagas().map(|(saga, _)| saga).collect();
                let saga = dice.pick(&kept).copied()?;
                Request::Cancel { id: request_id(serial, saga, RequestKind::Cancel), saga }
            }
            1..=3 => self.random_forget_request(machine, serial, dice)?,
            4..=5 => self.random_resolve_request(world, machine, serial, dice)?,
            _ => {
                let last =
                    world.history().sagas.iter().map(|past| past.saga.0).filter(|saga| *saga < FIRST_PROBE);
                let next = last.max().unwrap_or(0) + 1;
                (next <= SAGAS_MAX).then(|| begin_request(self, serial, SagaId(next)))??
            }
        };
        Some((ORCHESTRATOR, Either::Left(request)))
    }

    /// An application reports only results of actions that it was asked for.
    fn is_still_valid(&self, world: &World<Self>, node: NodeId, request: &NodeRequest) -> bool {
        let Either::Right(request) = request else { return true };
        let Some(service) = world.node(node).and_then(|node| node.machine.right()) else { return true };
        let (of, undoing) = match *request {
            service::Request::Done { key } | service::Request::Refused { key } => (key, Some(false)),
            service::Request::Undone { key } => (key, Some(true)),
            service::Request::Failed { key } => (key, None),
            _ => return true,
        };
        let fits = |stage| undoing.is_none_or(|undoing| undoing == (stage == Stage::Undoing));
        let again =
            matches!(request, service::Request::Refused { .. }) && must_refuse_again(world, service, of);
        again
            || service
                .keys()
                .any(|(key, stage)| key == of && fits(stage) && is_work_pending(world, service, key, stage))
    }

    fn request_number(&self, request: &NodeRequest) -> Option<u64> {
        request.left()?.id().map(|id| id.0)
    }

    fn answered_number(&self, notice: &Notice<saga::Notice<Input>, service::Notice<Input>>) -> Option<u64> {
        match notice {
            Notice::Left(saga::Notice::Accepted { id } | saga::Notice::Refused { id, .. }) => Some(id.0),
            _ => None,
        }
    }

    fn timer_delay(&self, timer: Either<Timer, quorate::machine::Never>) -> Delay {
        let (step, deadline) = (TIMEOUT, DEADLINE);
        Delay::exactly(if matches!(timer, Either::Left(Timer::Deadline { .. })) { deadline } else { step })
    }

    /// Services carry out their tasks, operators retry stuck steps, ended sagas are forgotten, and a probe saga runs.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, NodeRequest)> {
        for (id, machine) in world.ids().zip(world.machines()) {
            if let Some(service) = machine.right()
                && let Some(request) = healthy_service_request(world, service)
            {
                return Some((id, Either::Right(request)));
            }
        }
        let machine = world.machines().next()?.left()?;
        let stuck = machine.sagas().find_map(|(saga, standing)| Some((saga, standing.stuck.iter().next()?)));
        if let Some((saga, step)) = stuck {
            let id = request_id(serial, saga, RequestKind::Resolve);
            let resolution = saga::Resolution::Retry;
            return Some((ORCHESTRATOR, Either::Left(Request::Resolve { id, saga, step, resolution })));
        }
        if let Some((saga, _)) = machine.sagas().find(|(saga, _)| machine.end(*saga).is_some()) {
            let id = request_id(serial, saga, RequestKind::Forget);
            return Some((ORCHESTRATOR, Either::Left(Request::Forget { id, saga })));
        }
        let begun = world.history().sagas.iter().any(|past| past.saga.0 >= FIRST_PROBE);
        let request = begin_request(self, serial, SagaId(FIRST_PROBE)).filter(|_| !begun)?;
        Some((ORCHESTRATOR, Either::Left(request)))
    }

    /// All sagas, including the probe saga, have ended and are forgotten.
    fn is_settled(&self, world: &World<Self>) -> bool {
        let history = world.history();
        let probed = history.saga(SagaId(FIRST_PROBE)).is_some_and(|past| past.forgotten);
        probed && history.sagas.iter().all(|past| past.completed.is_some() && past.forgotten)
    }

    fn heals_within(&self) -> Duration {
        TIMEOUT * 600
    }
}

/// The report of a healthy service about a key that it works on.
fn healthy_service_request(world: &World<SagaSpec>, service: &Service<Input>) -> Option<service::Request> {
    if let Some((key, _)) = service.keys().find(|(key, _)| must_refuse_again(world, service, *key)) {
        return Some(service::Request::Refused { key });
    }
    let (key, stage) = service.keys().find(|(key, stage)| is_work_pending(world, service, *key, *stage))?;
    Some(match stage {
        Stage::Undoing => service::Request::Undone { key },
        _ => service::Request::Done { key },
    })
}

/// Whether a service asks its application again to do a step that the application has refused for good. That
/// happens if a crash of the service lost the refusal, and the application must then repeat it.
fn must_refuse_again(world: &World<SagaSpec>, service: &Service<Input>, key: saga::IdempotencyKey) -> bool {
    let sworn =
        world.history().saga(key.saga).is_some_and(|past| past.confirmed_without_effect.contains(key.step));
    let is_doing = service.keys().any(|(of, stage)| (of, stage) == (key, Stage::Doing));
    sworn && is_doing && service.is_in_progress(key)
}

/// Whether the application of a service works on a key and was notified of it.
fn is_work_pending(
    world: &World<SagaSpec>,
    service: &Service<Input>,
    key: saga::IdempotencyKey,
    stage: Stage,
) -> bool {
    let asked = world.history().saga(key.saga).is_some_and(|past| past.can_report(key.step, stage));
    asked && service.is_in_progress(key)
}

impl SagaSpec {
    fn simulated(plans: Vec<Plan>, limits: (usize, u64), max_keys: usize) -> Self {
        let allowed_requests = AllowedRequests {
            sagas: SAGAS_MAX,
            refusals: true,
            failures: true,
            ..AllowedRequests::default()
        };
        Self { allowed_requests, ..Self::new(plans) }
            .configured(|config| (config.max_sagas, config.max_log_entries) = limits)
            .with_service_config(|config| {
                (config.max_keys, config.max_log_entries) = (max_keys, max_keys as u64 * 3);
            })
    }

    /// A random report of a service that works on a key.
    fn random_service_request(&self, world: &World<Self>, dice: &mut Rng) -> Option<(NodeId, NodeRequest)> {
        let mut at_work = Vec::new();
        for (id, machine) in world.ids().zip(world.machines()) {
            let Some(service) = machine.right() else { continue };
            let keys = service.keys().filter(|(key, stage)| is_work_pending(world, service, *key, *stage));
            at_work.extend(keys.map(|(key, stage)| (id, key, stage)));
        }
        let (id, key, stage) = dice.pick(&at_work).copied()?;
        let step = self.definition(key.saga).and_then(|plan| plan.step(key.step));
        let may_refuse = step.is_some_and(|step| step.kind != Kind::Retriable);
        let request = match dice.below(10) {
            0 => service::Request::Failed { key },
            1 if stage == Stage::Doing && may_refuse => service::Request::Refused { key },
            _ if stage == Stage::Undoing => service::Request::Undone { key },
            _ => service::Request::Done { key },
        };
        Some((id, Either::Right(request)))
    }

    fn random_forget_request(
        &self,
        machine: &saga::Orchestrator<Input>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<Request<Input>> {
        let ended = machine.sagas().map(|(saga, _)| saga).filter(|saga| machine.end(*saga).is_some());
        let ended: Vec<SagaId> = ended.collect();
        // Once a saga is forgotten, no saga with a lower id can begin. That does no harm here, because each
        // id is used only once.
        let saga = dice.pick(&ended).copied()?;
        Some(Request::Forget { id: request_id(serial, saga, RequestKind::Forget), saga })
    }

    fn random_resolve_request(
        &self,
        world: &World<Self>,
        machine: &saga::Orchestrator<Input>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<Request<Input>> {
        let told = |saga, standing: &saga::SagaState<Input>| {
            let past =
                world.history().saga(saga).filter(|past| past.is_compensating == standing.cause.is_some());
            past.map_or(saga::StepSet::EMPTY, |past| past.stuck.intersection(standing.stuck))
        };
        let stuck = machine
            .sagas()
            .flat_map(|(saga, standing)| told(saga, standing).iter().map(move |step| (saga, step, standing)));
        let stuck: Vec<_> = stuck.collect();
        let (saga, step, standing) = *dice.pick(&stuck)?;
        let (past, plan) = (world.history().saga(saga)?, self.definition(saga)?);
        let words: Vec<_> = truthful_resolutions(past, plan, standing, step).collect();
        let (id, resolution) = (request_id(serial, saga, RequestKind::Resolve), *dice.pick(&words)?);
        Some(Request::Resolve { id, saga, step, resolution })
    }
}
