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

/// The command that is proposed after the faults have ended, to test that the cluster can commit again. No
/// other request contains it.
pub(super) const PROBE: Command = Command::MAX;
/// The most requests to send while faults are injected. Properties inspect whole logs, so longer logs would
/// make every event slower to check.
const REQUESTS: u64 = 60;
/// The situations that runs must reach.
const EXPECT: Expect = Expect { commits: true, overwrites: true, reelects: true, transfers: false };
/// How long the cluster may take to recover after the faults end, in multiples of the longest election
/// timeout. It is generous because each split vote costs one timeout, and with a small cache or small appends
/// each missing entry costs a round trip.
const HEALING_TIMEOUTS: u32 = 100;

/// The slowest that a disk may permanently be: the duration of one write, in multiples of the longest
/// election timeout.
const SLOWEST_WRITE_TIMEOUTS: u32 = 4;

impl RaftSpec {
    /// The protocol with parameters drawn for one run, such as the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        // The parameters for membership changes come from a copy of the generator, so that drawing them does
        // not alter the other parameters that a seed produces.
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
        // Use fewer voters if members change, because each change then has more effect on the quorum.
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
            config.set_max_gathered_entries(config.max_append_entries);
            config.max_inflight_messages = to_usize(window);
            config.max_uncommitted_entries = to_usize(uncommitted);
            config.trailing_entries = trailing;
        })
        .with_sampled_reads(for_reads)
    }

    /// Turns on reads and leadership transfers in a third of the runs, or in 60% of those in which members
    /// change. Of these runs, half use leases, and a quarter use priorities.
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
                // Allow for the worst simulated clocks. One that runs at 110% of the true rate gains 2/11 of
                // a lease on one that runs at 90%, and a clock step adds up to 1/8 of a lease.
                config.max_clock_error = config.lease * 2 / 11 + config.lease / 8 + Duration::from_micros(1);
            }
        })
    }
}

impl Simulated for RaftSpec {
    /// Simpler variants to try when shrinking a failing run: first with fewer voters, and then with pre-vote,
    /// check-quorum or eager commit turned off.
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

    /// Any number of nodes may be down or partitioned. Raft must stay safe under these faults, and its
    /// liveness is checked only after they end. With leases, clocks stay within the configured error.
    fn fault_model(&self) -> FaultModel {
        FaultModel {
            // No operator mistakes if members change. The limit on lost disks is a minority of all nodes, and
            // that could be a majority of the current voters.
            wrong_starts: self.joiners == 0,
            slowest_write: Some(self.config.election_timeout.max * SLOWEST_WRITE_TIMEOUTS),
            slowest_message: Some(self.config.election_timeout.min / 3),
            // `message_bytes` counts each entry as one byte. At this speed, an append of a few entries
            // takes longer than an election timeout, so heartbeats must overtake it.
            slowest_byte: Some(self.config.election_timeout.min),
            // A new cluster cannot finish registration unless every node is up, so no node may be lost
            // permanently in that case.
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
        // Reads and transfers add nothing to the logs, so we can afford more requests in runs that have them.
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
            Timer::Delivery => Delay::exactly(self.config.disk_timeout.max(self.config.election_timeout.max)),
            Timer::Read | Timer::Transfer => Delay::exactly(self.config.election_timeout.max),
            _ => self.config.election_timeout,
        }
    }

    /// The size of a message for the simulated bandwidth limit: one unit for each entry or snapshot chunk.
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

    /// Proposes `PROBE` to test for recovery, but only when the leader has nothing uncommitted. On slow
    /// disks, a backlog of probes would take longer to commit than the cluster is given to recover.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request<Command>)> {
        let leader =
            leader(world).filter(|raft| raft.commit() == raft.last().index && !has_committed_probe(world))?;
        Some((leader.id(), propose(probe_id(serial), [PROBE])))
    }

    /// Whether the cluster has recovered: there is a leader, `PROBE` is committed, and every node has applied
    /// all committed entries. Nodes whose disks were wiped are exempt, because the others continue without
    /// them. Also, no voter may have a higher priority than the leader, unless the leader is backing off
    /// after a failed transfer. On slow disks, the preferred voter's election may time out every time.
    fn is_settled(&self, world: &World<Self>) -> bool {
        self.is_settled_without(world, &[])
    }

    fn is_settled_without(&self, world: &World<Self>, lost: &[NodeId]) -> bool {
        // After membership changes, the surviving nodes may no longer form a quorum. Raft then promises no
        // recovery, so there is nothing to check.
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
