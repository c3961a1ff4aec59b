//! Deterministic simulation of Paxos Commit: long random runs with injected faults, after which the cluster
//! must recover.

use std::time::Duration;

use quorate::commit::paxos::leader;
use quorate::commit::{TxId, Vote, participant};
use quorate::either::{Either, Notice};
use quorate::id::{NodeId, RequestId};
use quorate::time::Delay;

use super::spec::{as_acceptor, as_leader, as_resource_manager};
use super::{PaxosCommitSpec, SiteNotice};
use quorate_check::simulate::{Rng, Simulated, to_u32, to_usize};
use quorate_check::spec::{RequestOf, TimerOf};
use quorate_check::world::World;

/// The most requests while faults are injected: more than there are events, so that the requests never run out.
const REQUESTS: u64 = 100_000;
/// The time limit for recovery, as a multiple of the sum of all timeouts. Acceptors ask a few leaders in turn
/// to finish a stalled transaction, and each leader may be preempted a few times.
const HEALING_PERIODS: u32 = 60;

type Request = RequestOf<PaxosCommitSpec>;

impl PaxosCommitSpec {
    /// Picks a random configuration for one run: the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        let mut of = |all: &[u64]| dice.pick(all).copied().unwrap_or(1);
        let (leaders, acceptors, managers) = (of(&[2, 2, 3, 1]), of(&[3, 3, 3, 5, 1]), of(&[1, 2, 2, 3, 4]));
        let resend = Duration::from_millis(of(&[20, 100, 1000]));
        let (votes, ballot, linger) =
            (to_u32(of(&[1, 2, 5])), to_u32(of(&[1, 2, 4])), to_u32(of(&[1, 3, 10])));
        let (numbers, slack) = (of(&[1, 2, 64]), to_usize(of(&[1, 4, 256])));
        let (transactions, tombstones) = (to_usize(of(&[1, 4, 64])), to_usize(of(&[256, 1024])));
        let lean = of(&[0, 1]) == 1;
        let range = |from: Duration| Delay::between(from, from + from / 2);
        let spec = Self { ballots: None, ..Self::new(leaders, acceptors, managers).with_everything() };
        spec.configured(|config| {
            config.commit.resend_interval = range(resend);
            config.commit.vote_timeout = range(resend * votes);
            config.commit.prepare_timeout = range(resend * votes);
            config.ballot_timeout = Delay::between(resend * ballot, resend * ballot * 3);
            config.idle_timeout = range(resend * linger);
            config.commit.numbers_reserved = numbers;
            config.commit.journal_slack = slack;
            config.commit.max_transactions = transactions;
            config.commit.max_tombstones = tombstones;
            if lean {
                config.initial_acceptors = config.quorum();
            }
        })
    }
}

impl Simulated for PaxosCommitSpec {
    fn detection_time(&self) -> Duration {
        self.config.commit.resend_interval.min
    }

    /// Targets the leader of an undecided transaction.
    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        let leads = |id: &NodeId| {
            let site = world.node(*id).map(|node| &node.machine)?;
            let (tx, _) = as_leader(site)?.transactions().next()?;
            Some((*id, tx.number))
        };
        self.config.leaders.iter().find_map(leads)
    }

    fn requests_max(&self) -> u64 {
        REQUESTS
    }

    /// Applications mostly answer what they were asked, usually with yes, and carry out outcomes. Now and then a
    /// transaction is begun or cancelled.
    fn next_request(&self, world: &World<Self>, serial: u64, dice: &mut Rng) -> Option<(NodeId, Request)> {
        let mut owed = pending_answers(world);
        if !owed.is_empty() && dice.per_mille(750) {
            let at = usize::try_from(dice.below(owed.len() as u64)).unwrap_or(0);
            let (id, tx, is_asked) = owed.swap_remove(at);
            let vote = match dice.below(12) {
                0 => Vote::No,
                1 => Vote::ReadOnly,
                _ => Vote::Yes,
            };
            return Some((id, answer(tx, is_asked, vote)));
        }
        let leader = dice.pick(&self.config.leaders).copied()?;
        if dice.per_mille(50)
            && let Some((tx, _)) = as_leader(&world.node(leader)?.machine)?.transactions().next()
        {
            let id = RequestId(serial);
            return Some((leader, Either::Right(leader::Request::Cancel { id, tx })));
        }
        let managers: Vec<NodeId> = self.managers().collect();
        let mut branches: Vec<(NodeId, u8)> =
            managers.iter().filter(|_| dice.per_mille(700)).map(|id| (*id, 0)).collect();
        if branches.is_empty() {
            branches.extend(managers.first().map(|id| (*id, 0)));
        }
        Some((leader, Either::Right(leader::Request::Begin { id: RequestId(serial), branches })))
    }

    fn request_number(&self, request: &Request) -> Option<u64> {
        match request {
            Either::Right(leader::Request::Begin { id, .. } | leader::Request::Cancel { id, .. }) => {
                Some(id.0)
            }
            _ => None,
        }
    }

    fn answered_number(&self, notice: &SiteNotice) -> Option<u64> {
        match notice {
            Notice::Right(
                leader::Notice::Begun { id, .. }
                | leader::Notice::Refused { id, .. }
                | leader::Notice::Accepted { id },
            ) => Some(id.0),
            _ => None,
        }
    }

    fn timer_delay(&self, timer: TimerOf<Self>) -> Delay {
        let config = &self.config;
        match timer {
            Either::Right(leader::Timer::Votes) => config.commit.vote_timeout,
            Either::Right(leader::Timer::Ballot) => config.ballot_timeout,
            Either::Left(Either::Left(participant::Timer::Prepare)) => config.commit.prepare_timeout,
            Either::Left(Either::Right(_)) => config.idle_timeout,
            _ => config.commit.resend_interval,
        }
    }

    /// After the faults, applications make their pending requests. If the run has had no transaction, we
    /// begin one.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request)> {
        if let Some((id, tx, is_asked)) = pending_answers(world).first().copied() {
            return Some((id, answer(tx, is_asked, Vote::Yes)));
        }
        let leader = self.config.leaders.first().copied()?;
        let branches = self.managers().map(|id| (id, 0)).collect();
        let begin = leader::Request::Begin { id: RequestId(serial), branches };
        world.history().transactions.is_empty().then_some((leader, Either::Right(begin)))
    }

    /// Nothing is in flight at any node: all transactions are finished.
    fn is_settled(&self, world: &World<Self>) -> bool {
        !world.history().transactions.is_empty()
            && world.machines().all(|site| {
                as_leader(site).is_none_or(|leader| leader.in_flight() == 0)
                    && as_acceptor(site).is_none_or(|acceptor| acceptor.in_flight() == 0)
                    && as_resource_manager(site).is_none_or(|manager| manager.participant().in_flight() == 0)
            })
    }

    fn heals_within(&self) -> Duration {
        let config = &self.config;
        let periods = [
            config.idle_timeout.max,
            config.commit.vote_timeout.max,
            config.ballot_timeout.max,
            config.commit.resend_interval.max,
        ];
        periods.into_iter().sum::<Duration>() * HEALING_PERIODS
    }
}

/// The requests to applications that are not answered: the node, the transaction, and whether a vote is wanted.
fn pending_answers(world: &World<PaxosCommitSpec>) -> Vec<(NodeId, TxId, bool)> {
    let mut owed = Vec::new();
    for (id, site) in world.ids().zip(world.machines()) {
        let Some(manager) = as_resource_manager(site) else { continue };
        for (tx, phase) in manager.participant().transactions() {
            match phase {
                participant::Phase::Preparing => owed.push((id, tx, true)),
                participant::Phase::Decided(_) => owed.push((id, tx, false)),
                _ => {}
            }
        }
    }
    owed
}

fn answer(tx: TxId, is_asked: bool, vote: Vote) -> Request {
    Either::Left(Either::Left(match is_asked {
        true => participant::Request::Vote { tx, vote },
        false => participant::Request::Done { tx },
    }))
}
