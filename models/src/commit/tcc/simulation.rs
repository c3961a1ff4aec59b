//! Deterministic simulation of TCC: long random runs with injected faults, after which the cluster must
//! recover.

use std::time::Duration;

use quorate::commit::Outcome;
use quorate::commit::participant::Phase;
use quorate::commit::tcc::{coordinator, service};
use quorate::either::{Either, Notice};
use quorate::id::{NodeId, RequestId};
use quorate::internal::hidden;
use quorate::time::Delay;

use super::TccSpec;
use super::history::{Branch, Instruction, Reservation, Transaction};
use super::spec::{NoticeOfSite, RequestOfSite, Site};
use quorate_check::simulate::{Rng, Simulated, to_u32, to_usize};
use quorate_check::spec::{Spec, TimerOf};
use quorate_check::world::World;

/// The most requests while faults are injected.
const REQUESTS: u64 = 4_000;
/// The most transactions while faults are injected. Properties look at all of them, so this limits the time of each
/// event.
const TRANSACTIONS: usize = 40;
/// The time limit for recovery, as a multiple of the sum of all timeouts. It is generous because applications
/// answer one at a time, and a failed instruction is retried before it counts as stuck.
const HEALING_PERIODS: u32 = 80;
const COORDINATOR: NodeId = NodeId(0);

impl TccSpec {
    /// Picks a random configuration for one run: the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        let mut of = |all: &[u64]| dice.pick(all).copied().unwrap_or(1);
        let services = of(&[1, 2, 2, 3, 3, 5]);
        let resend = Duration::from_millis(of(&[10, 100, 1_000]));
        let (votes, readiness) = (resend * to_u32(of(&[16, 30, 60])), resend * to_u32(of(&[16, 30, 60])));
        let retry = resend * to_u32(of(&[1, 2, 5]));
        let lapse = of(&[0, 0, 0, 3, 6]);
        let (transactions, tombstones) = (of(&[1, 2, 8, 64]), of(&[1, 2, 8, 64]));
        let (reserved, slack) = (of(&[1, 3, 1_024]), of(&[1, 4, 16]));
        let (attempts, switches) = (of(&[1, 2, 16]), of(&[0, 1, 2, 3]));
        let spec = Self::new(services, TRANSACTIONS).configured(|config| {
            config.commit.vote_timeout = Delay::exactly(votes);
            config.commit.prepare_timeout = Delay::exactly(readiness);
            config.commit.resend_interval = Delay::between(resend, resend * 3 / 2);
            config.commit.max_transactions = to_usize(transactions);
            config.commit.max_tombstones = to_usize(tombstones);
            config.commit.set_numbers_reserved(reserved);
            config.commit.set_journal_slack(to_usize(slack));
            config.retry_interval = Delay::between(retry, retry * 3 / 2);
            config.max_attempts = u16::try_from(attempts).unwrap_or(u16::MAX);
            config.reservation_timeout = (lapse > 0).then(|| Delay::exactly(votes * to_u32(lapse)));
        });
        let fails = switches & 2 != 0;
        Self { refuses: switches & 1 == 0, fails, operates: fails, ..spec }
    }
}

impl Simulated for TccSpec {
    fn detection_time(&self) -> Duration {
        self.config.commit.resend_interval.min
    }

    /// Targets the coordinator, once for each transaction that becomes its oldest.
    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        let coordinator = world.node(COORDINATOR)?.machine.left()?;
        coordinator.transactions().next().map(|(tx, _)| (COORDINATOR, tx.number))
    }

    fn requests_max(&self) -> u64 {
        REQUESTS
    }

    /// Mostly an application answers what it was asked. Now and then a transaction is begun or cancelled, or an operator
    /// acts.
    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, RequestOfSite)> {
        if dice.per_mille(40)
            && let Some((tx, _)) = world.node(COORDINATOR)?.machine.left()?.transactions().last()
        {
            let cancel = coordinator::Request::Cancel { id: RequestId(serial), tx };
            return Some((COORDINATOR, Either::Left(cancel)));
        }
        let (mut owed, mut acts) = (Vec::new(), Vec::new());
        for (node, request) in self.possible_requests(world) {
            match &request {
                Either::Left(coordinator::Request::Begin { .. }) => {}
                request if is_operator_request(request) => {
                    acts.push((node, with_request_id(request, serial)));
                }
                _ => owed.push((node, request)),
            }
        }
        if dice.per_mille(50)
            && let Some(act) = dice.pick(&acts)
        {
            return Some(act.clone());
        }
        if !owed.is_empty() && dice.per_mille(800) {
            let (node, request) = dice.pick(&owed)?;
            return Some((*node, mostly_in_favour(request, dice)));
        }
        (world.history().transactions.len() < TRANSACTIONS).then(|| self.begin(serial))
    }

    /// A request of an application is dropped if it was already sent, or is no longer expected.
    fn is_still_valid(&self, world: &World<Self>, node: NodeId, request: &RequestOfSite) -> bool {
        match request {
            Either::Left(_) => true,
            Either::Right(_) => self.possible_requests_of(world, node).contains(request),
        }
    }

    fn request_number(&self, request: &RequestOfSite) -> Option<u64> {
        match request {
            Either::Left(
                coordinator::Request::Begin { id, .. }
                | coordinator::Request::Cancel { id, .. }
                | coordinator::Request::AbandonService { id, .. },
            ) => Some(id.0),
            _ => None,
        }
    }

    fn answered_number(&self, notice: &NoticeOfSite) -> Option<u64> {
        match notice {
            Notice::Left(
                coordinator::Notice::Begun { id, .. }
                | coordinator::Notice::Refused { id, .. }
                | coordinator::Notice::Accepted { id },
            ) => Some(id.0),
            _ => None,
        }
    }

    fn timer_delay(&self, timer: TimerOf<Self>) -> Delay {
        let config = &self.config;
        match timer {
            Either::Left(hidden::coordinator::Timer::Votes) => config.commit.vote_timeout,
            Either::Right(hidden::tcc_service::Timer::Try) => config.commit.prepare_timeout,
            Either::Right(hidden::tcc_service::Timer::Retry) => config.retry_interval,
            Either::Right(hidden::tcc_service::Timer::Expiry) => {
                config.reservation_timeout.unwrap_or(config.commit.vote_timeout)
            }
            _ => config.commit.resend_interval,
        }
    }

    /// After the faults, applications answer with success. Once all nodes are idle, we begin a new
    /// transaction, unless the last one was confirmed.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, RequestOfSite)> {
        let mut owed = self.possible_requests(world);
        owed.retain(|(_, request)| is_in_favour(request));
        if !owed.is_empty() {
            return Some(owed.swap_remove(to_usize(serial) % owed.len()));
        }
        (is_idle(world) && !is_confirmed(world)).then(|| self.begin(serial))
    }

    /// Nothing is open, stuck or reserved at any node, and the last transaction is confirmed.
    fn is_settled(&self, world: &World<Self>) -> bool {
        is_idle(world) && is_confirmed(world)
    }

    fn heals_within(&self) -> Duration {
        let config = &self.config;
        let periods = [
            config.commit.vote_timeout.max,
            config.commit.prepare_timeout.max,
            config.commit.resend_interval.max,
        ];
        (periods.into_iter().sum::<Duration>() + config.retry_interval.max * u32::from(config.max_attempts))
            * HEALING_PERIODS
    }
}

impl TccSpec {
    fn possible_requests(&self, world: &World<Self>) -> Vec<(NodeId, RequestOfSite)> {
        let of =
            |node| self.possible_requests_of(world, node).into_iter().map(move |request| (node, request));
        world.ids().flat_map(of).collect()
    }

    /// The requests that `node` may receive. If the coordinator has abandoned a service, that service never
    /// receives the decision. So this includes the `Release` and `Forget` requests with which an operator
    /// cleans up there.
    fn possible_requests_of(&self, world: &World<Self>, node: NodeId) -> Vec<RequestOfSite> {
        let mut wanted = Vec::new();
        self.requests(world, node, &mut wanted);
        let site = |node| world.node(node).map(|node| &node.machine);
        let coordinator = site(COORDINATOR).and_then(Either::left);
        let (Some(coordinator), Some(Either::Right(service))) = (coordinator, site(node)) else {
            return wanted;
        };
        let over = world
            .history()
            .branches(node)
            .filter(|(tx, _, branch)| branch.exempt && coordinator.phase(*tx).is_none());
        let (mut releases, mut forgets) = (Vec::new(), Vec::new());
        for (tx, _, branch) in over {
            let is_owed = matches!(branch.instruction, Instruction::Pending(_) | Instruction::Failed(_));
            match service.phase(tx) {
                Some(Phase::InDoubt { heuristic: None }) => releases.push(service::Request::Release { tx }),
                Some(Phase::InDoubt { .. }) if !is_owed => {
                    wanted.push(Either::Right(service::Request::Forget { tx }));
                }
                Some(Phase::Finished(_)) => forgets.push(service::Request::Forget { tx }),
                _ => {}
            }
        }
        // A service keeps only a limited number of heuristic outcomes. Forget finished ones only if a
        // `Release` is waiting, which may need the capacity.
        let makes_room = forgets.into_iter().filter(|_| !releases.is_empty());
        wanted.extend(makes_room.chain(releases.iter().copied()).map(Either::Right));
        wanted
    }

    fn begin(&self, serial: u64) -> (NodeId, RequestOfSite) {
        let services = self.config.commit.members.iter().filter(|member| **member != COORDINATOR);
        let branches = services.map(|service| (*service, ())).collect();
        (COORDINATOR, Either::Left(coordinator::Request::Begin { id: RequestId(serial), branches }))
    }
}

const fn is_operator_request(request: &RequestOfSite) -> bool {
    matches!(
        request,
        Either::Left(coordinator::Request::AbandonService { .. })
            | Either::Right(
                service::Request::Retry { .. }
                    | service::Request::Abandon { .. }
                    | service::Request::Release { .. }
                    | service::Request::Forget { .. }
            )
    )
}

const fn is_in_favour(request: &RequestOfSite) -> bool {
    use service::Request::{Done, Forget, QueryOutcome, Release, Reserved};
    matches!(
        request,
        Either::Right(Reserved { .. } | Done { .. } | QueryOutcome { .. } | Release { .. } | Forget { .. })
    )
}

fn with_request_id(request: &RequestOfSite, serial: u64) -> RequestOfSite {
    match request {
        Either::Left(coordinator::Request::AbandonService { tx, service, .. }) => {
            let (id, tx, service) = (RequestId(serial), *tx, *service);
            Either::Left(coordinator::Request::AbandonService { id, tx, service })
        }
        other => other.clone(),
    }
}

/// Replaces most refusals and failures by success.
fn mostly_in_favour(request: &RequestOfSite, dice: &mut Rng) -> RequestOfSite {
    let in_favour = match request {
        Either::Right(service::Request::NotReserved { tx }) => service::Request::Reserved { tx: *tx },
        Either::Right(service::Request::Failed { tx }) => service::Request::Done { tx: *tx },
        other => return other.clone(),
    };
    if dice.per_mille(700) { Either::Right(in_favour) } else { request.clone() }
}

/// Whether nothing is open at any node, and nothing is reserved except what an operator has given up.
fn is_idle(world: &World<TccSpec>) -> bool {
    let holds = |transaction: &Transaction| {
        let held =
            |branch: &Branch| matches!(branch.reservation, Reservation::Reserved | Reservation::Unknown);
        transaction.branches.iter().any(|branch| held(branch) && !branch.exempt)
    };
    let live = |site: &Site| match site {
        Either::Left(coordinator) => coordinator.in_flight() > 0,
        Either::Right(service) => service.in_flight() > 0,
    };
    !world.machines().any(live) && !world.history().transactions.iter().any(holds)
}

/// Whether the decision on the last transaction is to confirm.
fn is_confirmed(world: &World<TccSpec>) -> bool {
    world
        .history()
        .transactions
        .last()
        .is_some_and(|transaction| transaction.decided == Some(Outcome::Commit))
}
