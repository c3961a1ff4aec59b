//! Deterministic simulation of the whole stack: leaders fail, transactions continue, and in the end no participant is
//! in doubt.

use std::time::Duration;

use quorate::commit::{self, Mode, Vote, participant};
use quorate::either::Either;
use quorate::id::{NodeId, RequestId};
use quorate::internal::hidden;
use quorate::internal::hidden::on_raft::Timer;
use quorate::on_raft::Request;
use quorate::raft;
use quorate::time::Delay;

use super::spec::{MISCONFIGURED, pending_answers};
use super::{CommitOnRaftSpec, properties};
use quorate_check::simulate::{Rng, Simulated, to_usize};
use quorate_check::spec::{RequestOf, TimerOf};
use quorate_check::world::World;

/// The maximum number of requests while faults are injected. The history keeps every transaction, so this
/// bounds the time that each event takes.
const REQUESTS: u64 = 400;
/// The time limit for recovery after the faults, as a multiple of the longest election timeout.
const HEALING_TIMEOUTS: u32 = 200;

impl CommitOnRaftSpec {
    fn simulated(replicas: u64) -> Self {
        let cluster = Self::new(replicas, 2, (u64::MAX, u64::MAX), Mode::PresumedAbort);
        Self { starts_with_leader: false, ..cluster }
    }
}

impl CommitOnRaftSpec {
    /// Picks a random configuration for one run: the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        let mut of = |all: &[u64]| dice.pick(all).copied().unwrap_or(1);
        let replicas = of(&[3, 3, 3, 5, 1]);
        let heartbeat = Duration::from_millis(of(&[10, 50, 250]));
        let times = |by: u64| heartbeat * u32::try_from(by).unwrap_or(u32::MAX);
        let (least, patience) = (times(of(&[3, 5, 10])), times(of(&[10, 40, 160])));
        let (switches, window, reserved) = (of(&[0, 1, 2, 3]), of(&[1, 2, 64]), of(&[1, 2, 1024]));
        let (tombstones, slack) = (of(&[1, 4, 1024]), of(&[1, 4, 256]));
        let compact_after_bytes = of(&[500, u64::MAX]);
        let max_term = if of(&[0, 0, 1]) == 1 && replicas > 1 { MISCONFIGURED } else { u64::MAX };
        let changes_members = replicas > 1 && slack == 4 && max_term != MISCONFIGURED;
        Self { compact_after_bytes, max_term, changes_members, ..Self::simulated(replicas) }.configured(
            |raft, commit| {
                (raft.trailing_entries, raft.max_chunk_bytes) = (2, 256);
                raft.heartbeat_interval = heartbeat;
                raft.election_timeout = Delay::between(least, least * 2);
                raft.disk_timeout = raft.election_timeout.max * 10;
                (raft.pre_vote, raft.check_quorum) = (switches & 1 != 0, switches & 2 != 0);
                raft.eager_commit = true;
                raft.max_inflight_messages = to_usize(window);
                raft.max_append_entries = 1024;
                raft.set_max_gathered_entries(1024);
                (commit.vote_timeout, commit.prepare_timeout) =
                    (Delay::exactly(patience), Delay::exactly(patience / 2));
                commit.resend_interval = Delay::between(patience / 4, patience / 2);
                commit.set_numbers_reserved(reserved);
                commit.max_tombstones = to_usize(tombstones);
                commit.set_journal_slack(to_usize(slack));
            },
        )
    }
}

impl CommitOnRaftSpec {
    /// Demotes a replica, or promotes it if it has no vote as far as `leader` knows.
    fn random_change(
        &self,
        world: &World<Self>,
        leader: NodeId,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<RequestOf<Self>> {
        let node = *dice.pick(&self.replicas)?;
        let members = world.node(leader)?.machine.left()?.node().raft().membership();
        let change = match members.get(node)?.status {
            raft::Status::Learner => raft::MemberChange::Promote { node, replaces: None },
            _ => raft::MemberChange::Demote { node },
        };
        Some(Either::Left(Request::ChangeMembers { id: RequestId(serial), changes: vec![change] }))
    }
}

impl Simulated for CommitOnRaftSpec {
    fn simpler(&self) -> Vec<Self> {
        let mut simpler = Vec::new();
        if self.replicas.len() > 3 {
            let (raft, commit) = ((*self.raft).clone(), (*self.commit).clone());
            let fewer = Self::simulated(3).configured(|below, above| {
                let (voters, members) = (below.voters.clone(), above.members.clone());
                (*below, *above) = (raft, commit);
                (below.voters, above.members) = (voters, members);
            });
            simpler.push(fewer);
        }
        simpler
    }

    fn detection_time(&self) -> Duration {
        self.raft.election_timeout.min
    }

    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        properties::replicas(world)
            .filter(|replica| replica.machine().is_some())
            .max_by_key(|replica| replica.raft().term())
            .map(|replica| (replica.raft().id(), replica.raft().term().0))
    }

    fn requests_max(&self) -> u64 {
        REQUESTS
    }

    /// Mostly lets a participant vote or carry out an outcome, before a new transaction begins. Most transactions begin
    /// at the leader, some at any replica.
    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, RequestOf<Self>)> {
        let vote = random_vote(dice);
        if dice.per_mille(800)
            && let Some(answer) = next_answer(world, |open| dice.pick(open).copied(), vote)
        {
            return Some(answer);
        }
        let leads = self.fault_target(world).map(|(node, _)| node).filter(|_| dice.per_mille(900));
        let node = leads.or_else(|| dice.pick(&self.replicas).copied())?;
        if self.changes_members && dice.per_mille(300) {
            return Some((node, self.random_change(world, node, serial, dice)?));
        }
        let mode = if dice.per_mille(500) { Mode::PresumedAbort } else { Mode::PresumedCommit };
        Some((node, self.begin(serial, mode)))
    }

    fn timer_delay(&self, timer: TimerOf<Self>) -> Delay {
        let (raft, commit) = (&self.raft, &self.commit);
        match timer {
            Either::Left(Timer::Raft(raft::Timer::Heartbeat | raft::Timer::Probe)) => {
                Delay::exactly(raft.heartbeat_interval)
            }
            Either::Left(Timer::Raft(_)) => raft.election_timeout,
            Either::Left(Timer::Inner(hidden::coordinator::Timer::Votes)) => commit.vote_timeout,
            Either::Right(hidden::participant::Timer::Prepare) => commit.prepare_timeout,
            _ => commit.resend_interval,
        }
    }

    /// Lets every participant that was asked vote yes, and then begins one more transaction.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, RequestOf<Self>)> {
        if let Some(answer) = next_answer(world, |open| open.first().copied(), Vote::Yes) {
            return Some(answer);
        }
        let (leader, _) = self.fault_target(world)?;
        Some((leader, self.begin(serial, Mode::PresumedAbort)))
    }

    /// There is a leader without undecided transactions, no participant is in doubt, and all know all outcomes.
    fn is_settled(&self, world: &World<Self>) -> bool {
        let leader = properties::replicas(world)
            .filter(|replica| replica.machine().is_some())
            .max_by_key(|replica| replica.raft().term());
        let Some(leader) = leader else { return false };
        let over = |machine: &super::Node| {
            machine.right().is_none_or(|outside| {
                outside.machine().transactions().all(|(_, phase)| {
                    matches!(phase, participant::Phase::Finished(_) | participant::Phase::Forgotten)
                })
            })
        };
        let committed = world.history().transactions.iter().any(|fate| fate.outcome.is_some());
        committed
            && leader.pending_steps() == 0
            && leader.machine().is_some_and(|machine| machine.in_flight() == 0)
            && world.machines().all(over)
    }

    fn heals_within(&self) -> Duration {
        self.raft.election_timeout.max * HEALING_TIMEOUTS + self.commit.vote_timeout.max * 20
    }
}

/// Lets `pick` choose a transaction that waits for a participant's application, and returns that
/// application's `Vote` or `Done` request.
fn next_answer(
    world: &World<CommitOnRaftSpec>,
    pick: impl FnOnce(
        &[(NodeId, commit::TxId, participant::Phase)],
    ) -> Option<(NodeId, commit::TxId, participant::Phase)>,
    vote: Vote,
) -> Option<(NodeId, RequestOf<CommitOnRaftSpec>)> {
    let open: Vec<_> = world
        .ids()
        .zip(world.machines())
        .flat_map(|(id, machine)| pending_answers(machine).map(move |(tx, phase)| (id, tx, phase)))
        .collect();
    let (node, tx, phase) = pick(&open)?;
    let request = match phase {
        participant::Phase::Preparing => participant::Request::Vote { tx, vote },
        _ => participant::Request::Done { tx },
    };
    Some((node, Either::Right(request)))
}

fn random_vote(dice: &mut Rng) -> Vote {
    match dice.below(10) {
        0 => Vote::No,
        1 => Vote::ReadOnly,
        _ => Vote::Yes,
    }
}
