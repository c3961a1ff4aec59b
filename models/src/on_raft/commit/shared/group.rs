//! Three real replicas whose disks complete writes instantly, on a network that either delivers a message
//! immediately or loses it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate::commit::{self, Mode};
use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId};
use quorate::internal::commit::{CallLimits, Roster, Stored};
use quorate::internal::commit_on_raft::{HostedConfig, Message, Notice, Packed, PeerMessage, Replica, Timer};
use quorate::internal::hidden;
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::time::Time;
use quorate::{on_raft, raft};

use super::SharedSpec;
use super::served::SERVED;

pub(super) const RESOURCES: [&str; 2] = ["a", "b"];
pub(super) const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const COORDINATOR: NodeId = NodeId(100);

pub(super) type Node = Replica<Packed>;
pub(super) type DiskOf<M> = Image<<M as Machine>::Cell, <M as Machine>::Entry>;

/// What the network loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Partition {
    /// The messages to this node. So a leader's entries are replicated, but it never learns that.
    Deaf(NodeId),
    Isolated(NodeId),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Group {
    replicas: BTreeMap<NodeId, Arc<Node>>,
    /// Empty in a world without restarts.
    disks: BTreeMap<NodeId, Arc<DiskOf<Node>>>,
    /// The messages for the served resource, with their senders. Empty between acts.
    pub(super) outbox: VecDeque<(NodeId, commit::Message<Packed>)>,
    pub(super) partition: Option<Partition>,
}

impl Group {
    /// Replicas that have registered with each other, and have not started.
    pub(super) fn new(spec: &SharedSpec) -> Self {
        let mut group = Self::default();
        for me in NODES {
            let mut disk = Image::default();
            for record in raft_member(spec, me).registered_records() {
                disk.apply(record).expect("each record fits the disk");
            }
            group.disks.insert(me, Arc::new(disk));
            group.recover(spec, me, hosted_config(spec, me));
        }
        if spec.incidents == 0 || spec.is_served {
            group.disks.clear();
        }
        group
    }

    pub(super) fn recover(&mut self, spec: &SharedSpec, me: NodeId, config: HostedConfig) {
        let mut member = on_raft::Member::new(raft_member(spec, me), COORDINATOR, Arc::new(config));
        if spec.has_short_log {
            member.max_pending_steps = 1;
            member.compact_after_bytes = 1;
        }
        let mut replica = Node::recover(member, &*self.disks[&me]).expect("a replica recovers");
        if let Some(limit) = spec.limit {
            replica.limit_prepared(RESOURCES[0].into(), limit);
        }
        if let Some(limit) = spec.concurrency {
            replica.limit_concurrent_prepares(RESOURCES[0].into(), limit);
        }
        self.replicas.insert(me, Arc::new(replica));
    }

    /// The leader of the latest term, if any replica leads.
    pub(super) fn leader(&self) -> Option<NodeId> {
        let rafts = self.replicas.values().map(|replica| replica.on_raft().raft());
        rafts.filter(|raft| raft.is_leader()).max_by_key(|raft| raft.term()).map(raft::Raft::id)
    }

    pub(super) fn has_snapshot(&self) -> bool {
        self.replicas.values().any(|replica| replica.on_raft().raft().snapshot().is_some())
    }

    pub(super) fn leads(&self, node: NodeId) -> bool {
        self.replicas[&node].on_raft().machine().is_some()
    }

    /// The index that the next entry of `node` gets.
    pub(super) fn next_index(&self, node: NodeId) -> raft::Index {
        raft::Index(self.replicas[&node].on_raft().raft().last().index.0 + 1)
    }

    pub(super) fn commit_index(&self, node: NodeId) -> raft::Index {
        self.replicas[&node].on_raft().raft().commit()
    }

    /// Steps `node`, and delivers messages until none is left. Each forwarded request arrives twice.
    pub(super) fn step_at(&mut self, now: Time, node: NodeId, input: InputOf<Node>) -> Vec<(NodeId, Notice)> {
        let mut notices = Vec::new();
        let mut inputs = VecDeque::from([(node, input)]);
        while let Some((from, input)) = inputs.pop_front() {
            let mut cx = Recorder::new(now, &[]);
            if let Some(replica) = self.replicas.get_mut(&from) {
                Arc::make_mut(replica).step(input, &mut cx);
            }
            for effect in cx.effects {
                match effect {
                    Effect::Send { to, .. } if !self.is_connected(from, to) => {}
                    Effect::Send { to: SERVED, message: Stored::Main(message), .. } => {
                        self.outbox.push_back((from, message));
                    }
                    Effect::Send { to, message, .. } => {
                        if is_forwarded(&message) {
                            inputs.push_back((to, Input::Message { from, message: message.clone() }));
                        }
                        inputs.push_back((to, Input::Message { from, message }));
                    }
                    Effect::Notify { notice, .. } => notices.push((from, notice)),
                    Effect::Persist(record) => {
                        if let Some(disk) = self.disks.get_mut(&from) {
                            Arc::make_mut(disk).apply(record).expect("each record fits the disk");
                        }
                    }
                    Effect::Load { log, from: first, upto } => {
                        let entries = self.disks[&from].range(log, first..=upto).cloned().collect();
                        inputs.push_back((from, Input::Loaded { log, from: first, entries }));
                    }
                    // Timers are acts of the world.
                    _ => {}
                }
            }
        }
        notices
    }

    pub(super) fn is_connected(&self, from: NodeId, to: NodeId) -> bool {
        match self.partition.filter(|_| from != to) {
            None => true,
            Some(Partition::Deaf(node)) => to != node,
            Some(Partition::Isolated(node)) => to != node && from != node,
        }
    }
}

pub(super) const fn raft_timer(timer: raft::Timer) -> InputOf<Node> {
    Input::Timer(Timer::Group(hidden::on_raft::Timer::Raft(timer)))
}

const fn is_forwarded(message: &Message<Packed>) -> bool {
    matches!(message, Stored::Adapter(PeerMessage::Ask(..)))
}

fn raft_member(spec: &SharedSpec, me: NodeId) -> raft::Member {
    let mut raft = raft::Config::new(ClusterId(1), NODES);
    raft.pre_vote = false;
    raft.check_quorum = false;
    if spec.has_short_log {
        raft.trailing_entries = 0;
    }
    raft::Member { me, config: Arc::new(raft) }
}

pub(super) fn hosted_config(spec: &SharedSpec, me: NodeId) -> HostedConfig {
    let mut shared = Vec::from(RESOURCES.map(String::from));
    let nodes = BTreeMap::from_iter(shared.pop_if(|_| spec.is_served).map(|name| (name, SERVED)));
    let mode = if spec.is_served { Mode::PresumedCommit } else { Mode::PresumedAbort };
    let config = commit::Config::new(ClusterId(1), nodes.values().copied().chain([COORDINATOR]));
    // Each tick scans. Time passes only by an incident.
    let timeout = Duration::from_secs(1);
    HostedConfig {
        coordinator: COORDINATOR,
        config,
        shared,
        roster: Roster { nodes, mode, has_parallel_prepares: spec.is_served },
        limits: CallLimits { max_calls: 8, scan_interval: Duration::ZERO, vote_timeout: timeout },
        random: me.0,
        leader_timeout: timeout,
        drain_timeout: timeout,
        max_question_bytes: usize::MAX,
    }
}
