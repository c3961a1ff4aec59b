//! Three shipped replicas with instant disks, on a network that delivers each message at once or loses it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate::commit::{self, Mode};
use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId};
use quorate::internal::commit::{CallLimits, Roster, Stored};
use quorate::internal::commit_on_raft::{HostedConfig, Message, Notice, PeerMessage, Replica, Timer};
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, Machine};
use quorate::time::Time;
use quorate::{on_raft, raft};

pub(super) const RESOURCES: [&str; 2] = ["a", "b"];
pub(super) const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const COORDINATOR: NodeId = NodeId(100);

pub(super) type Node = Replica<()>;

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
    pub(super) partition: Option<Partition>,
}

impl Group {
    /// Replicas that have registered with each other, and have not started. `limit` bounds the branches of the first resource,
    /// and `concurrency` its running prepares.
    pub(super) fn new(limit: Option<usize>, concurrency: Option<usize>) -> Self {
        let recover = |me| {
            let member = member(me);
            let mut disk = Image::default();
            for record in member.raft.registered_records() {
                disk.apply(record).ok()?;
            }
            let mut replica = Node::recover(member, &disk).ok()?;
            if let Some(limit) = limit {
                replica.limit_prepared(RESOURCES[0].into(), limit);
            }
            if let Some(limit) = concurrency {
                replica.limit_concurrent_prepares(RESOURCES[0].into(), limit);
            }
            Some((me, Arc::new(replica)))
        };
        Self { replicas: NODES.into_iter().filter_map(recover).collect(), partition: None }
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
    pub(super) fn step(&mut self, node: NodeId, input: InputOf<Node>) -> Vec<(NodeId, Notice)> {
        self.step_at(Time::ZERO, node, input)
    }

    /// Like [`Self::step`], for a caller that lets time pass.
    pub(super) fn step_at(&mut self, now: Time, node: NodeId, input: InputOf<Node>) -> Vec<(NodeId, Notice)> {
        let mut notices = Vec::new();
        let mut inputs = VecDeque::from([(node, input)]);
        while let Some((from, input)) = inputs.pop_front() {
            let mut effects = Effects(Vec::new(), now);
            if let Some(replica) = self.replicas.get_mut(&from) {
                Arc::make_mut(replica).step(input, &mut effects);
            }
            for effect in effects.0 {
                match effect {
                    Effect::Send { to, message, .. } if self.is_connected(from, to) => {
                        if is_forwarded(&message) {
                            inputs.push_back((to, Input::Message { from, message: message.clone() }));
                        }
                        inputs.push_back((to, Input::Message { from, message }));
                    }
                    Effect::Notify { notice, .. } => notices.push((from, notice)),
                    // No replica restarts, so none reads its disk. Timers are acts of the world.
                    _ => {}
                }
            }
        }
        notices
    }

    fn is_connected(&self, from: NodeId, to: NodeId) -> bool {
        match self.partition.filter(|_| from != to) {
            None => true,
            Some(Partition::Deaf(node)) => to != node,
            Some(Partition::Isolated(node)) => to != node && from != node,
        }
    }
}

pub(super) const fn raft_timer(timer: raft::Timer) -> InputOf<Node> {
    Input::Timer(Timer::Group(on_raft::Timer::Raft(timer)))
}

const fn is_forwarded(message: &Message<()>) -> bool {
    matches!(message, Stored::Adapter(PeerMessage::Ask(..)))
}

fn member(me: NodeId) -> on_raft::Member<Arc<HostedConfig>> {
    let mut raft = raft::Config::new(ClusterId(1), NODES);
    raft.pre_vote = false;
    raft.check_quorum = false;
    let mut config = commit::Config::new(ClusterId(1), [COORDINATOR]);
    config.record_prepares = true;
    // Time stands still: each tick scans, and no caller stops waiting.
    let never = Duration::from_secs(1);
    let hosted_config = HostedConfig {
        coordinator: COORDINATOR,
        config,
        shared: RESOURCES.map(String::from).into(),
        roster: Roster { nodes: BTreeMap::new(), mode: Mode::PresumedAbort, has_parallel_prepares: false },
        limits: CallLimits { max_calls: 8, scan_interval: Duration::ZERO, vote_timeout: never },
        random: me.0,
        leader_timeout: never,
        drain_timeout: never,
        max_question_bytes: usize::MAX,
    };
    on_raft::Member::new(raft::Member { me, config: Arc::new(raft) }, COORDINATOR, Arc::new(hosted_config))
}

struct Effects(Vec<EffectOf<Node>>, Time);

impl Context<Node> for Effects {
    fn now(&self) -> Time {
        self.1
    }

    fn choose(&mut self, _upto: u32) -> u32 {
        0
    }

    fn emit(&mut self, effect: EffectOf<Node>) {
        self.0.push(effect);
    }
}
