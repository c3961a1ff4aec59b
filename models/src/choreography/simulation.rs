//! Deterministic simulation of choreographed sagas: long runs with random graphs over a few participants,
//! many concurrent sagas from every initiator, and applications that fail for a while. After the faults have
//! stopped, we begin further sagas, the *probes*, to check that the system has recovered.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::saga::choreography::{GlobalSagaId, Notice, Participant, Request, Timer};
use quorate::saga::{Action, Outcome, Resolution, SagaId};
use quorate::time::Delay;

use super::Expect::{CancelledInTime, CancelledTooLate, Compensated, Completed, Forgotten, Stuck};
use super::application::{
    begin_request, is_compensating, next_saga_id, possible_answers, reported_stuck_steps,
    truthful_resolutions,
};
use super::history::{SagaHistory, node_bit};
use super::observe::participant_bits;
use super::{AllowedRequests, ChoreographySpec, History, Plan, steps_of};
use crate::plan::{DEADLINE, TIMEOUT};
use crate::request_id::{RequestKind, request_id};
use quorate_check::simulate::{Rng, Simulated};
use quorate_check::spec::Spec as _;
use quorate_check::world::World;

/// The most sagas of each initiator under faults. The properties look at each saga, so this limits the time for each
/// event.
const SAGAS_MAX: u64 = 16;
/// The id of the first probe saga of each initiator.
const FIRST_PROBE: u64 = 1 << 16;
/// The most requests under faults.
const REQUESTS_MAX: u64 = 4000;

impl ChoreographySpec {
    /// Picks a random configuration for one run: the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        let nodes = dice.between(2, 4);
        let initiators = dice.between(1, nodes);
        let plans = (0..dice.between(1, 3)).map(|_| Plan::random(dice, 0..=nodes - 1)).collect();
        let max_sagas = dice.pick(&[1_usize, 3, 8]).copied().unwrap_or(1);
        let slack = dice.pick(&[2_u64, 4, 32]).copied().unwrap_or(2);
        let limits = (max_sagas, max_sagas as u64 * nodes * slack);
        let allowed_requests = AllowedRequests {
            sagas: SAGAS_MAX,
            initiators,
            refusals: true,
            failures: true,
            applications_survive_crashes: dice.per_mille(500),
            timeouts: true,
            cancels: true,
            resolutions: u64::MAX,
            forgets: true,
        };
        let expect = vec![Completed, Compensated, CancelledInTime, CancelledTooLate, Stuck, Forgotten];
        Self { allowed_requests, expect, ..Self::new(nodes, plans) }
            .configured(|config| (config.max_sagas, config.max_log_entries) = limits)
    }
}

impl Simulated for ChoreographySpec {
    fn simpler(&self) -> Vec<Self> {
        let mut simpler = Vec::new();
        if let (Some(config), true) = (self.configs.first(), self.plans.len() > 1) {
            let limits = (config.max_sagas, config.max_log_entries);
            simpler.extend(self.plans.iter().map(|plan| {
                let spec = Self::new(self.nodes() as u64, vec![plan.clone()])
                    .configured(|config| (config.max_sagas, config.max_log_entries) = limits);
                Self { allowed_requests: self.allowed_requests, expect: self.expect.clone(), ..spec }
            }));
        }
        let with = |allowed_requests| Self { allowed_requests, ..self.clone() };
        if self.allowed_requests.initiators > 1 {
            simpler.push(with(AllowedRequests { initiators: 1, ..self.allowed_requests }));
        }
        if self.allowed_requests.applications_survive_crashes {
            simpler
                .push(with(AllowedRequests { applications_survive_crashes: false, ..self.allowed_requests }));
        }
        simpler
    }

    fn detection_time(&self) -> Duration {
        TIMEOUT
    }

    /// Targets the initiator of a running saga, because the initiator collects the results. The saga's id
    /// stands in for a term, so each such saga counts as a new target.
    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        let running = |(id, machine): (NodeId, &Participant<()>)| {
            let own = machine.sagas().map(|(saga, _)| saga).filter(|saga| saga.initiator == id);
            own.filter(|saga| machine.end(*saga).is_none()).map(|saga| (id, saga.saga.0)).next()
        };
        world.ids().zip(world.machines()).find_map(running)
    }

    fn requests_max(&self) -> u64 {
        REQUESTS_MAX
    }

    /// Mostly an answer of an application; otherwise a request to begin, cancel, resolve or forget a saga.
    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, Request<()>)> {
        if dice.per_mille(700)
            && let Some(answer) = self.random_answer(world, dice)
        {
            return Some(answer);
        }
        let me = NodeId(dice.below(self.allowed_requests.initiators));
        let machine = &world.node(me)?.machine;
        let own = || machine.sagas().filter(|(saga, _)| saga.initiator == me);
        let request = match dice.below(10) {
            0 => {
                let kept: Vec<SagaId> = own().map(|(saga, _)| saga.saga).collect();
                let saga = dice.pick(&kept).copied()?;
                Request::Cancel { id: request_id(serial, saga, RequestKind::Cancel), saga }
            }
            1..=3 => {
                let ended = own().filter(|(saga, _)| machine.end(*saga).is_some());
                let ended: Vec<SagaId> = ended.map(|(saga, _)| saga.saga).collect();
                let saga = dice.pick(&ended).copied()?;
                Request::Forget { id: request_id(serial, saga, RequestKind::Forget), saga }
            }
            4..=5 => return self.random_resolve_request(world, serial, dice),
            _ => {
                let next = next_saga_id(machine, me);
                (next.0 <= SAGAS_MAX).then(|| begin_request(self, serial, next))??
            }
        };
        Some((me, request))
    }

    /// An application answers only calls that it received, and an operator resolves only stuck steps.
    fn is_still_valid(&self, world: &World<Self>, node: NodeId, request: &Request<()>) -> bool {
        let Some(machine) = world.node(node).map(|node| &node.machine) else { return true };
        match request {
            Request::Answer(answer) => {
                let key = answer.key;
                let saga = GlobalSagaId { initiator: key.owner, saga: key.saga };
                let past = world.history().saga(saga);
                past.zip(self.definition(saga.saga)).is_some_and(|(past, plan)| {
                    possible_answers(&self.allowed_requests, past, plan, machine, key)
                        .any(|may| (may.action, may.outcome) == (answer.action, answer.outcome))
                })
            }
            Request::Resolve { saga, step, resolution, .. } => self
                .possible_resolutions(world, machine, *saga)
                .any(|(of, word)| (of, word) == (*step, *resolution)),
            _ => true,
        }
    }

    fn request_number(&self, request: &Request<()>) -> Option<u64> {
        request.id().map(|id| id.0)
    }

    fn answered_number(&self, notice: &Notice<()>) -> Option<u64> {
        match notice {
            Notice::Accepted { id } | Notice::Refused { id, .. } => Some(id.0),
            _ => None,
        }
    }

    fn timer_delay(&self, timer: Timer) -> Delay {
        match timer {
            Timer::Deadline { .. } => Delay::exactly(DEADLINE),
            _ => Delay::exactly(TIMEOUT),
        }
    }

    /// Applications answer their calls, operators retry stuck steps, ended sagas are forgotten, and probe sagas run
    /// until all participants know that the old sagas are forgotten.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request<()>)> {
        self.healthy_answer(world)
            .or_else(|| {
                let (me, (saga, step)) = all_stuck_steps(world).next()?;
                let (id, resolution) =
                    (request_id(serial, saga.saga, RequestKind::Resolve), Resolution::Retry);
                Some((me, Request::Resolve { id, saga, step, resolution }))
            })
            .or_else(|| self.forget_or_begin(world, serial))
    }

    /// All participants were notified how each saga ended, and only probe sagas are retained.
    fn is_settled(&self, world: &World<Self>) -> bool {
        let history = world.history();
        let probed = history
            .sagas
            .iter()
            .any(|past| past.saga.saga.0 >= FIRST_PROBE && self.is_end_known_to_all(past));
        probed
            && history.sagas.iter().all(|past| self.is_end_known_to_all(past))
            && world.machines().all(|m| !has_old_saga(m, None))
    }

    fn heals_within(&self) -> Duration {
        TIMEOUT * 600
    }
}

/// Whether a participant still keeps a saga that was begun while faults were injected. If `initiator` is
/// given, only its sagas count.
fn has_old_saga(machine: &Participant<()>, initiator: Option<NodeId>) -> bool {
    machine.sagas().any(|(saga, _)| {
        saga.saga.0 < FIRST_PROBE && initiator.is_none_or(|initiator| initiator == saga.initiator)
    })
}

/// All stuck steps of which an operator was notified.
fn all_stuck_steps(
    world: &World<ChoreographySpec>,
) -> impl Iterator<Item = (NodeId, (GlobalSagaId, quorate::saga::StepId))> {
    let of = |(id, machine)| {
        reported_stuck_steps(world.history(), machine).into_iter().map(move |stuck| (id, stuck))
    };
    world.ids().zip(world.machines()).flat_map(of)
}

impl ChoreographySpec {
    fn is_end_known_to_all(&self, past: &SagaHistory) -> bool {
        let all = self.definition(past.saga.saga).map_or(0, |plan| participant_bits(plan, past.saga));
        past.notified_of_end & all == all
    }

    /// All answers that applications may give now, each with its node.
    fn all_possible_answers(
        &self,
        world: &World<Self>,
    ) -> Vec<(NodeId, quorate::saga::choreography::Answer)> {
        let mut all = Vec::new();
        for past in &world.history().sagas {
            let Some(plan) = self.definition(past.saga.saga) else { continue };
            for (id, machine) in world.ids().zip(world.machines()) {
                if past.forgotten_by & node_bit(id) != 0 {
                    continue;
                }
                for step in steps_of(plan, id).iter() {
                    let may =
                        possible_answers(&self.allowed_requests, past, plan, machine, past.saga.key(step));
                    all.extend(may.map(|answer| (id, answer)));
                }
            }
        }
        all
    }

    /// A random answer of an application.
    fn random_answer(&self, world: &World<Self>, dice: &mut Rng) -> Option<(NodeId, Request<()>)> {
        let all = self.all_possible_answers(world);
        // Mostly success.
        let good: Vec<_> = all.iter().copied().filter(|(_, answer)| is_success(answer.outcome)).collect();
        let of = if dice.per_mille(850) && !good.is_empty() { &good } else { &all };
        dice.pick(of).copied().map(|(id, answer)| (id, Request::Answer(answer)))
    }

    /// The answer of a healthy application to a call in flight.
    fn healthy_answer(&self, world: &World<Self>) -> Option<(NodeId, Request<()>)> {
        let is_awaited = |(id, answer): &(NodeId, quorate::saga::choreography::Answer)| {
            let saga = GlobalSagaId { initiator: answer.key.owner, saga: answer.key.saga };
            let flight = world.node(*id).map(|node| node.machine.attempt(saga, answer.key.step));
            flight == Some(quorate::saga::Attempt::InFlight(answer.action))
        };
        let all: Vec<_> = self.all_possible_answers(world).into_iter().filter(is_awaited).collect();
        let good = all.iter().find(|(_, answer)| is_success(answer.outcome));
        // It refuses only if no other answer is possible.
        let known =
            || all.iter().find(|(_, answer)| matches!(answer.outcome, Outcome::Refused | Outcome::Unseen));
        let (id, answer) = good.or_else(known).copied()?;
        (answer.action != Action::Undo || answer.outcome == Outcome::Undone)
            .then_some((id, Request::Answer(answer)))
    }

    /// Forgets a saga that has ended, or else begins a probe saga at an initiator that has no saga left.
    /// After the first probe, we do that only while some participant still keeps an old saga of that
    /// initiator.
    fn forget_or_begin(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request<()>)> {
        let initiators =
            || world.ids().zip(world.machines()).filter(|(id, _)| id.0 < self.allowed_requests.initiators);
        for (me, machine) in initiators() {
            let mut own = machine.sagas().filter(|(saga, _)| saga.initiator == me);
            let ended =
                own.find(|(saga, standing)| !standing.end_acknowledged && machine.end(*saga).is_some());
            if let Some((GlobalSagaId { saga, .. }, _)) = ended {
                return Some((
                    me,
                    Request::Forget { id: request_id(serial, saga, RequestKind::Forget), saga },
                ));
            }
        }
        let probed = world.history().sagas.iter().any(|past| past.saga.saga.0 >= FIRST_PROBE);
        let (me, machine) = initiators().find(|(me, machine)| {
            let runs = machine.sagas().any(|(saga, _)| saga.initiator == *me);
            !runs && (!probed || world.machines().any(|other| has_old_saga(other, Some(*me))))
        })?;
        let next = SagaId(next_saga_id(machine, me).0.max(FIRST_PROBE));
        begin_request(self, serial, next).map(|request| (me, request))
    }

    /// The resolutions that a truthful operator may report for the stuck steps of a saga here.
    fn possible_resolutions(
        &self,
        world: &World<Self>,
        machine: &Participant<()>,
        saga: GlobalSagaId,
    ) -> impl Iterator<Item = (quorate::saga::StepId, Resolution)> + use<> {
        let history: &History = world.history();
        let all = reported_stuck_steps(history, machine).into_iter().filter(|(of, _)| *of == saga);
        let back = is_compensating(machine, saga);
        let known = history.saga(saga).zip(self.definition(saga.saga));
        let said = all.flat_map(|(_, step)| {
            let words = known.map(|(past, plan)| truthful_resolutions(past, plan, back, step));
            words.into_iter().flatten().map(move |word| (step, word))
        });
        said.collect::<Vec<_>>().into_iter()
    }

    fn random_resolve_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, Request<()>)> {
        let all: Vec<_> = all_stuck_steps(world).collect();
        let (me, (saga, _)) = *dice.pick(&all)?;
        let may: Vec<_> = self.possible_resolutions(world, &world.node(me)?.machine, saga).collect();
        let (step, resolution) = *dice.pick(&may)?;
        let id = request_id(serial, saga.saga, RequestKind::Resolve);
        Some((me, Request::Resolve { id, saga, step, resolution }))
    }
}

const fn is_success(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Done | Outcome::Undone)
}
