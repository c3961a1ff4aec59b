//! Deterministic simulation of Raft: random parameters and requests, and the state that a cluster must reach once
//! faults end.

use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::ledger::{Output, OutputOf};
use quorate::raft::{Config, EntryPayload, Message, Notice, Request, Status, Timer};
use quorate::time::Delay;

use super::answers::{command_of, probe_id};
use super::snapshots::{self, is_about_snapshot};
use super::spec::Expect;
use super::{Command, Raft, RaftSpec, availability, features, members, outages, reads, triples};
use quorate_check::simulate::{FaultModel, Feature, Rng, Simulated, Timeline, to_u32, to_usize};
use quorate_check::spec::{Spec as _, ensure};
use quorate_check::world::{Action, ActionOf, World};

/// The command that tests whether the cluster works again. No other request contains it.
pub(super) const PROBE: Command = Command::MAX;
/// The most requests while faults are injected. Properties inspect whole logs, so this bounds the time that an event
/// takes.
const REQUESTS: u64 = 60;
/// The situations that runs must reach.
const EXPECT: Expect = Expect { commits: true, overwrites: true, reelects: true, transfers: false };
/// The most time to recover after faults, in longest election timeouts. A split vote takes one; with a small cache or
/// small appends, each missing entry takes a round trip.
const HEALING_TIMEOUTS: u32 = 100;

/// The most time that each write to a disk may permanently take, in longest election timeouts.
const SLOWEST_WRITE_TIMEOUTS: u32 = 4;

impl RaftSpec {
    /// The protocol with parameters drawn for one run, such as the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        // Drawn from a copy, so that changes of members leave the other parameters of a seed as they are.
        let mut apart = dice.clone();
        let for_reads = Rng::new(dice.clone().below(u64::MAX), "reads");
        let mut aim = Rng::new(dice.clone().below(u64::MAX), "triples");
        let mut of = |all: &[u64]| dice.pick(all).copied().unwrap_or(1);
        let nodes = of(&[3, 3, 3, 3, 3, 3, 5, 5, 5, 5, 4, 4, 2, 1]);
        let heartbeat = Duration::from_millis(of(&[10, 50, 50, 250, 1000]));
        let (least, spread) = (heartbeat * to_u32(of(&[2, 3, 5, 10])), to_u32(of(&[5, 10, 20])));
        let switches = of(&[0, 1, 2, 3, 4, 5, 6, 7]);
        let (cached, appended) = (of(&[1, 2, 8, 1 << 16]), of(&[1, 2, 8, 1024]));
        let (window, uncommitted) = (of(&[1, 2, 4, 64]), of(&[2, 8, 1 << 16, 1 << 16]));
        let is_first_start = of(&[0, 0, 0, 1]) == 1;
        let trailing = of(&[0, 0, 1, 5, 8192]);
        let mut apart = |all: &[u64]| apart.pick(all).copied().unwrap_or(1);
        let joiners = if is_first_start { 0 } else { apart(&[0, 0, 0, 1, 2]) };
        // In a small cluster, each change matters more.
        let nodes = if joiners > 0 { apart(&[1, 2, 2, 3, 3, 3]) } else { nodes };
        let is_aimed = nodes > 3 && !is_first_start && aim.per_mille(triples::AIMED_PER_MILLE);
        let (nodes, joiners, trailing) = if is_aimed { (3, 1, 0) } else { (nodes, joiners, trailing) };
        let spec = Self {
            joiners,
            has_new_stores: is_first_start,
            saves_snapshots: true,
            expect: EXPECT,
            ..Self::new(nodes, u64::MAX)
        };
        spec.configured(|config| {
            config.heartbeat_interval = heartbeat;
            config.election_timeout = Delay::between(least, least + least * spread / 10);
            config.disk_timeout = config.election_timeout.max * 10;
            config.pre_vote = switches & 1 != 0;
            config.check_quorum = switches & 2 != 0;
            config.eager_commit = switches & 4 != 0;
            config.max_cached_entries = to_usize(cached);
            config.max_append_entries = to_usize(appended);
            config.max_gathered_entries = config.max_append_entries;
            config.max_inflight_messages = to_usize(window);
            config.max_uncommitted_entries = to_usize(uncommitted);
            config.trailing_entries = trailing;
        })
        .with_sampled_reads(for_reads)
    }

    /// A third of the runs have reads and transfers, and more where members change. Half of these have leases, and a quarter
    /// have priorities.
    fn with_sampled_reads(mut self, mut dice: Rng) -> Self {
        if !dice.per_mille(if self.joiners > 0 { 600 } else { 333 }) {
            return self;
        }
        let has_leases = dice.per_mille(500);
        (self.checks_reads, self.expect.transfers, self.has_clocks) = (true, true, has_leases);
        if dice.per_mille(250) {
            self.priorities = (0..self.nodes()).filter_map(|_| dice.pick(&[0, 1, 2]).copied()).collect();
        }
        self.configured(|config| {
            config.max_pending_reads = if dice.per_mille(250) { 2 } else { 1 << 16 };
            if has_leases {
                config.lease = config.election_timeout.min;
                // A clock with 110% of the true rate gains 2/11 of a lease on one with 90%, and a step adds 1/8.
                config.max_clock_error = config.lease * 2 / 11 + config.lease / 8 + Duration::from_micros(1);
            }
        })
    }
}

impl Simulated for RaftSpec {
    /// First fewer voters, then without pre-vote, quorum check and eager commit.
    fn simpler(&self) -> Vec<Self> {
        let config = &self.config;
        let mut simpler = Vec::new();
        let mut change = |is: bool, change: fn(&mut Config)| {
            if is {
                simpler.push(self.clone().configured(change));
            }
        };
        change(config.voters.len() > 3, |config| config.voters.truncate(3));
        change(config.voters.len() > 1, |config| _ = config.voters.pop());
        change(config.pre_vote, |config| config.pre_vote = false);
        change(config.check_quorum, |config| config.check_quorum = false);
        change(config.eager_commit, |config| config.eager_commit = false);
        if self.joiners > 0 {
            simpler.push(Self { joiners: self.joiners - 1, ..self.clone() });
        }
        simpler
    }

    fn detection_time(&self) -> Duration {
        self.config.election_timeout.min
    }

    /// Any number of nodes may be down or cut off. Faults take away only Raft's liveness, which is checked once they
    /// end. With leases, clocks stay within the configured error.
    fn fault_model(&self) -> FaultModel {
        FaultModel {
            // Where members change, a majority may be fewer nodes than the model counts.
            wrong_starts: self.joiners == 0,
            slowest_write: Some(self.config.election_timeout.max * SLOWEST_WRITE_TIMEOUTS),
            slowest_message: Some(self.config.election_timeout.min / 3),
            // A follower that lacks the whole log needs several timeouts to receive it.
            slowest_byte: Some(self.config.election_timeout.min / 4),
            // New stores need every node once.
            lost_max: if self.has_new_stores { 0 } else { (self.config.voters.len() - 1) / 2 },
            largest_clock_step: self.has_clocks.then(|| self.config.lease / 8),
            ..FaultModel::intact_disks(self.nodes())
        }
    }

    fn slowest_read(&self) -> Option<Duration> {
        Some(self.config.disk_timeout * 2)
    }

    fn features(&self) -> &[Feature<Self>] {
        features::ALL
    }

    fn must_reach(&self) -> &[Feature<Self>] {
        if triples::is_aimed(self) { triples::ALL } else { &[] }
    }

    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        leader(world).map(|raft| (raft.id(), raft.term().0))
    }

    fn requests_max(&self) -> u64 {
        if triples::is_aimed(self) {
            return triples::REQUESTS;
        }
        // Reads and transfers add nothing to the logs.
        if self.checks_reads { 3 * REQUESTS } else { REQUESTS }
    }

    fn longest_request_interval(&self) -> Duration {
        if triples::is_aimed(self) {
            return self.config.heartbeat_interval / triples::DRAWS_PER_HEARTBEAT;
        }
        match (self.checks_reads, self.joiners > 0) {
            (true, true) => self.config.heartbeat_interval,
            (false, false) => Duration::MAX,
            _ => self.config.heartbeat_interval * 4,
        }
    }

    /// Most requests go to a leader, some to any node. Most contain one command.
    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, Request<Command>)> {
        if triples::is_aimed(self) {
            let aimed = triples::aimed_request(world, serial);
            if aimed.is_some() || !dice.per_mille(triples::ORDINARY_PER_MILLE) {
                return aimed;
            }
        }
        let leaders: Vec<NodeId> = world
            .ids()
            .zip(world.machines())
            .filter(|(_, raft)| raft.is_leader())
            .map(|(id, _)| id)
            .collect();
        let anybody: Vec<NodeId> = world.ids().collect();
        let leaders = if dice.per_mille(850) { dice.pick(&leaders) } else { None };
        let node = leaders.or_else(|| dice.pick(&anybody)).copied()?;
        if self.joiners > 0 && dice.per_mille(200) {
            return Some((node, members::fitting_change(&world.node(node)?.machine, &anybody, dice)));
        }
        if self.checks_reads && dice.per_mille(650) {
            let (id, any) = (RequestId(reads::IDS.start + serial), dice.pick(&anybody).copied()?);
            return Some(match dice.below(8) {
                0 => (node, Request::TransferLeadership { id, to: any }),
                1 | 2 => (node, Request::Read { id }),
                _ => (any, Request::Read { id }),
            });
        }
        let applied = world.node(node).map_or(0, |node| node.applied);
        if applied > 0 && dice.per_mille(200) {
            return Some((node, snapshots::save(applied)));
        }
        if self.joiners > 0 && dice.per_mille(200) {
            return Some((node, members::any_change(&anybody, dice)));
        }
        let commands = if dice.per_mille(150) { dice.between(0, 3) } else { 1 };
        let id = RequestId(serial);
        Some((node, propose(id, (0..commands).filter_map(|_| command_of(id)))))
    }

    fn request_number(&self, request: &Request<Command>) -> Option<u64> {
        match request {
            Request::Propose { id, .. } | Request::Read { id } | Request::TransferLeadership { id, .. } => {
                Some(id.0)
            }
            _ => None,
        }
    }

    fn answered_number(&self, notice: &Notice<Command>) -> Option<u64> {
        match notice {
            Notice::Accepted { id, .. }
            | Notice::Refused { id, .. }
            | Notice::ReadReady { id, .. }
            | Notice::Transferred { id }
                if !is_about_snapshot(*id) && *id != members::REQUEST =>
            {
                Some(id.0)
            }
            _ => None,
        }
    }

    fn timer_delay(&self, timer: Timer) -> Delay {
        match timer {
            Timer::Heartbeat | Timer::Probe => Delay::exactly(self.config.heartbeat_interval),
            Timer::Disk => Delay::exactly(self.config.disk_timeout),
            Timer::Read | Timer::Transfer => Delay::exactly(self.config.election_timeout.max),
            _ => self.config.election_timeout,
        }
    }

    /// Counts entries and chunks.
    fn message_bytes(&self, message: &Message<Command>) -> u64 {
        match message {
            Message::AppendEntries { entries, .. } => entries.len() as u64,
            Message::InstallSnapshot { .. } => 1,
            _ => 0,
        }
    }

    fn observe_time(
        &self,
        timeline: &mut Timeline,
        action: &ActionOf<Self>,
        outputs: &[&OutputOf<Raft>],
        after: &World<Self>,
    ) -> Result<(), &'static str> {
        let acknowledges = |output: &&OutputOf<Raft>| {
            let (Output::Send { message, .. } | Output::Loopback(message)) = output else { return false };
            matches!(message, Message::AppendEntriesReply { .. })
        };
        if self.joiners > 0 && matches!(action, Action::Flush(_)) && outputs.iter().any(acknowledges) {
            ensure(outages::is_electable(after), outages::ELECTABLE)?;
        }
        availability::observe_time(timeline, action, outputs, after)
    }

    /// Only one probe at a time: on slow disks, a queue of them would take longer than the cluster may take to recover.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request<Command>)> {
        let leader =
            leader(world).filter(|raft| raft.commit() == raft.last().index && !has_committed_probe(world))?;
        Some((leader.id(), propose(probe_id(serial), [PROBE])))
    }

    /// There is a leader, a new command is committed, and every node has applied all committed entries. Nodes whose
    /// disks were emptied are exempt, since the others continue without them. No voter has a higher priority than the leader,
    /// unless a transfer has failed: on slow disks, the election of the target may time out each time.
    fn is_settled(&self, world: &World<Self>) -> bool {
        self.is_settled_without(world, &[])
    }

    fn is_settled_without(&self, world: &World<Self>, lost: &[NodeId]) -> bool {
        // The members may have changed so that the lost nodes are no minority.
        if self.joiners > 0 && !lost.is_empty() && !members::has_quorum_without(world)(lost) {
            return true;
        }
        let (history, committed) = (world.history(), world.history().committed.len() as u64);
        let Some(leader) = leader(world).filter(|raft| !lost.contains(&raft.id())) else { return false };
        let mut timers = world.node(leader.id()).into_iter().flat_map(|node| node.ledger.timers().iter());
        let backs_off =
            leader.transfer_target().is_none() && timers.any(|(timer, _)| timer == Timer::Transfer);
        world.ids().zip(world.nodes()).all(|(id, node)| {
            let is_preferred = self.priority(id) > self.priority(leader.id())
                && leader.membership().get(id).is_some_and(|member| member.status == Status::Voter);
            let is_done = (!is_preferred || backs_off)
                && node.applied == committed
                && node.machine.commit().0 == committed;
            is_done || lost.contains(&id) || history.emptied.contains(id) || !members::is_expected(leader, id)
        }) && !leader.is_changing_members()
            && members::is_expected(leader, leader.id())
            && has_committed_probe(world)
    }

    fn heals_within(&self) -> Duration {
        self.config.election_timeout.max * HEALING_TIMEOUTS
    }
}

/// The leader of the latest term.
pub(super) fn leader(world: &World<RaftSpec>) -> Option<&Raft> {
    world.machines().filter(|raft| raft.is_leader()).max_by_key(|raft| raft.term())
}

fn has_committed_probe(world: &World<RaftSpec>) -> bool {
    world.history().committed.iter().rev().any(|chosen| chosen.entry.payload == EntryPayload::Command(PROBE))
}

fn propose(id: RequestId, commands: impl IntoIterator<Item = Command>) -> Request<Command> {
    Request::Propose { id, commands: commands.into_iter().collect() }
}
