//! Deterministic simulation of two-phase commit: random configurations, requests, and the state to reach once faults
//! end.

use std::time::Duration;

use quorate::commit::{Mode, Outcome, TxId, Vote, coordinator, participant};
use quorate::either::{Either, Notice};
use quorate::id::{NodeId, RequestId};
use quorate::internal::hidden;
use quorate::time::Delay;

use super::application::{operator_requests, participant_requests};
use super::{ApplicationState, CommitSpec, Expect, Node, Participant};
use quorate_check::simulate::{Rng, Simulated, to_u32, to_usize};
use quorate_check::spec::{NoticeOf, RequestOf, TimerOf};
use quorate_check::world::World;

/// The maximum number of requests while faults are injected.
const REQUESTS: u64 = 4_000;
/// The number of transactions while faults are injected. Limited, since the properties examine all of them at each
/// event.
const TRANSACTIONS: u64 = 40;
/// The states that the runs must reach.
const EXPECT: Expect =
    Expect { commits: true, aborts: true, cooperates: true, damages: false, forgets: false };
/// The time limit for recovery, as a multiple of the sum of all timeouts. It is generous because a
/// participant in doubt inquires only once per resend interval, and applications handle one transaction at a
/// time.
const HEALING_PERIODS: u32 = 60;

impl CommitSpec {
    /// Picks a random configuration for one run: the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        let coordinators = dice.pick(&[1, 1, 2]).copied().unwrap_or(1);
        let participants = dice.pick(&[1, 2, 2, 3, 3, 3, 5]).copied().unwrap_or(2);
        let mut of = |all: &[u64]| dice.pick(all).copied().unwrap_or(1);
        let resend = Duration::from_millis(of(&[10, 100, 1_000]));
        // The simulator makes the applications' requests one at a time, about one per resend interval. So the
        // timeouts must span many intervals, or they would expire before all applications have voted.
        let (votes, readiness) = (resend * to_u32(of(&[16, 30, 60])), resend * to_u32(of(&[16, 30, 60])));
        let (transactions, tombstones) = (of(&[1, 2, 8, 64]), of(&[1, 2, 8, 64]));
        let (reserved, slack) = (of(&[1, 3, 1_024]), of(&[1, 4, 16]));
        let (positions, has_resolutions) = match of(&[0, 1, 2, 3]) {
            0 => (false, false),
            1 => (true, false),
            2 => (false, true),
            _ => (true, true),
        };
        let votes_given = if of(&[0, 1]) == 0 {
            vec![Vote::Yes, Vote::No]
        } else {
            vec![Vote::Yes, Vote::No, Vote::ReadOnly]
        };
        let spec = Self::with_coordinators(coordinators, participants).configured(|config| {
            config.vote_timeout = Delay::exactly(votes);
            config.prepare_timeout = Delay::exactly(readiness);
            config.resend_interval = Delay::between(resend, resend * 3 / 2);
            config.max_transactions = to_usize(transactions);
            config.max_tombstones = to_usize(tombstones);
            config.set_numbers_reserved(reserved);
            config.set_journal_slack(to_usize(slack));
        });
        let resolutions = if has_resolutions { usize::MAX } else { 0 };
        Self { votes: votes_given, positions, resolutions, expect: EXPECT, ..spec }
    }
}

impl Simulated for CommitSpec {
    fn detection_time(&self) -> Duration {
        self.config.resend_interval.min
    }

    /// Targets a coordinator that has an open transaction. The number of its first open transaction stands in
    /// for a term, so each such transaction counts as a new target.
    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        let open = |node: &Node| {
            let coordinator = node.left()?;
            coordinator.transactions().next().map(|(tx, _)| (coordinator.id(), tx.number))
        };
        world.machines().find_map(open)
    }

    fn requests_max(&self) -> u64 {
        REQUESTS
    }

    /// Mostly a pending request of an application; sometimes a new transaction, a cancellation, or an operator's
    /// decision.
    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, RequestOf<Self>)> {
        if dice.per_mille(30) {
            let resolved = self.collect_requests(world, |node, wants| {
                node.right().into_iter().for_each(|participant| {
                    operator_requests(self, world, participant, wants);
                    forget_requests(world, participant, wants);
                });
            });
            if let Some(resolved) = dice.pick(&resolved) {
                return Some(resolved.clone());
            }
        }
        let open: Vec<_> = world.machines().filter_map(Either::left).collect();
        let coordinator = *dice.pick(&open)?;
        if dice.per_mille(40) {
            let collecting: Vec<_> = coordinator.transactions().map(|(tx, _)| tx).collect();
            if let Some(tx) = dice.pick(&collecting) {
                let cancel = coordinator::Request::Cancel { id: RequestId(serial), tx: *tx };
                return Some((coordinator.id(), Either::Left(cancel)));
            }
        }
        let owed = self.pending_requests(world);
        if !owed.is_empty() && dice.per_mille(800) {
            return with_random_vote(dice.pick(&owed)?, &self.votes, dice);
        }
        (world.history().requested < TRANSACTIONS).then(|| {
            let mode = if dice.per_mille(500) { Mode::PresumedAbort } else { Mode::PresumedCommit };
            let all = self.participants();
            let mut some: Vec<NodeId> = all.iter().copied().filter(|_| dice.per_mille(700)).collect();
            if some.is_empty() {
                some = all;
            }
            (coordinator.id(), begin(serial, mode, some))
        })
    }

    /// An application does not repeat a request, and does not make one that is no longer needed.
    fn is_still_valid(&self, world: &World<Self>, node: NodeId, request: &RequestOf<Self>) -> bool {
        let is = |tx: TxId, app: ApplicationState| {
            world
                .history()
                .transaction(tx)
                .and_then(|transaction| transaction.participant(node))
                .is_some_and(|part| part.app == app)
        };
        match request {
            Either::Right(participant::Request::Vote { tx, .. }) => is(*tx, ApplicationState::Preparing),
            Either::Right(participant::Request::Done { tx }) => {
                is(*tx, ApplicationState::Executing) || is(*tx, ApplicationState::HeuristicDamage)
            }
            Either::Right(participant::Request::QueryOutcome { tx }) => is(*tx, ApplicationState::Recovered),
            _ => true,
        }
    }

    fn request_number(&self, request: &RequestOf<Self>) -> Option<u64> {
        match request {
            Either::Left(
                coordinator::Request::Begin { id, .. } | coordinator::Request::Cancel { id, .. },
            ) => Some(id.0),
            _ => None,
        }
    }

    fn answered_number(&self, notice: &NoticeOf<Self>) -> Option<u64> {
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
        match timer {
            Either::Left(hidden::coordinator::Timer::Votes) => self.config.vote_timeout,
            Either::Right(hidden::participant::Timer::Prepare) => self.config.prepare_timeout,
            _ => self.config.resend_interval,
        }
    }

    /// After the faults, applications first make their pending requests, and vote yes. Once all nodes are
    /// idle, we begin a new transaction to show that one can still commit.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, RequestOf<Self>)> {
        if let Some(owed) = self.pending_requests(world).into_iter().next() {
            return Some(owed);
        }
        let quiet = world.machines().all(is_idle) && world.history().pending.is_empty();
        let next =
            (quiet && !has_committed_probe(world)).then(|| world.machines().find_map(Either::left)).flatten();
        let coordinator = next?.id();
        Some((coordinator, begin(serial, Mode::PresumedAbort, self.participants())))
    }

    /// No transaction is open, applications hold no locks, and a new transaction has committed.
    fn is_settled(&self, world: &World<Self>) -> bool {
        let free =
            |app| matches!(app, ApplicationState::Idle | ApplicationState::Declined | ApplicationState::Done);
        let mut parts = world.history().transactions.iter().flat_map(|transaction| &transaction.participants);
        world.machines().all(is_idle) && parts.all(|part| free(part.app)) && has_committed_probe(world)
    }

    fn heals_within(&self) -> Duration {
        let config = &self.config;
        (config.vote_timeout.max + config.prepare_timeout.max + config.resend_interval.max) * HEALING_PERIODS
    }
}

impl CommitSpec {
    /// The requests that `wants` adds for each node.
    fn collect_requests(
        &self,
        world: &World<Self>,
        wants: impl Fn(&Node, &mut Vec<RequestOf<Self>>),
    ) -> Vec<(NodeId, RequestOf<Self>)> {
        let mut all = Vec::new();
        for (id, node) in world.ids().zip(world.machines()) {
            let mut requests = Vec::new();
            wants(node, &mut requests);
            all.extend(requests.into_iter().map(|request| (id, request)));
        }
        all
    }

    /// The pending requests of applications: votes, confirmations, and questions after a crash.
    fn pending_requests(&self, world: &World<Self>) -> Vec<(NodeId, RequestOf<Self>)> {
        self.collect_requests(world, |node, wants| {
            node.right()
                .into_iter()
                .for_each(|participant| participant_requests(self, world, participant, wants));
        })
    }
}

/// Replaces a vote with a random one, mostly yes.
fn with_random_vote(
    owed: &(NodeId, RequestOf<CommitSpec>),
    votes: &[Vote],
    dice: &mut Rng,
) -> Option<(NodeId, RequestOf<CommitSpec>)> {
    let (node, request) = owed;
    let Either::Right(participant::Request::Vote { tx, .. }) = request else { return Some(owed.clone()) };
    let vote = if dice.per_mille(750) { Vote::Yes } else { *dice.pick(votes)? };
    Some((*node, Either::Right(participant::Request::Vote { tx: *tx, vote })))
}

/// Adds a `Forget` request for each transaction whose heuristic damage at this participant has been reported
/// to the coordinator's application.
fn forget_requests(
    world: &World<CommitSpec>,
    participant: &Participant,
    wants: &mut Vec<RequestOf<CommitSpec>>,
) {
    let heard = world
        .history()
        .transactions_of(participant.id())
        .filter(|(_, part)| part.damage_notified_at_coordinator);
    let forget = |(tx, _)| Either::Right(participant::Request::Forget { tx });
    wants.extend(heard.map(forget));
}

fn begin(serial: u64, mode: Mode, participants: Vec<NodeId>) -> RequestOf<CommitSpec> {
    let branches = participants.into_iter().map(|node| (node, ())).collect();
    Either::Left(coordinator::Request::Begin { id: RequestId(serial), mode, branches })
}

fn is_idle(node: &Node) -> bool {
    match node {
        Either::Left(coordinator) => coordinator.in_flight() == 0,
        Either::Right(participant) => participant.in_flight() == 0,
    }
}

fn has_committed_probe(world: &World<CommitSpec>) -> bool {
    let probe = |transaction: &super::TransactionHistory| {
        transaction.id.0 >= REQUESTS && transaction.outcome == Some(Outcome::Commit)
    };
    world.history().transactions.iter().any(probe)
}
