//! Any machine on Raft, with the requests of its operators.
//!
//! A run is a series of episodes. Each begins in an idle group, so most of them know their exact results.

mod episodes;
mod notebook;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::durable::{JOURNAL, Record, Recover};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::on_raft::stored_image;
use quorate::ledger;
use quorate::machine::{Input, InputOf, Machine, Origin};
use quorate::on_raft::{self, ChangeOf, Managed, Member, Message, MessageOf, OnRaft, Request};
use quorate::raft::{self, Raft};
use quorate::time::{Delay, Time};

use super::process::{Output, Process, SECOND, TICK};
use crate::generated::dice::Dice;
use crate::generated::inputs::record;
use notebook::{LEVEL_CELL, Notebook, Order, RECALL, Reply, Task};

pub(super) use episodes::{CLIENTS, OPERATIONS};

const MACHINE: NodeId = NodeId(100);
const CLIENT: NodeId = NodeId(50);
const FIRST: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const COMMAND_BYTES: usize = 100;
const MESSAGE_BYTES: usize = 4096;
/// The entries that Raft must accept beyond the pending steps.
const SPARE_ENTRIES: usize = 16;

type Node = Managed<OnRaft<Notebook>>;
type Notice = on_raft::Notice<Order, Reply>;

/// Timeouts that suit [`TICK`].
pub(super) fn raft_config(voters: &[NodeId]) -> raft::Config {
    let mut config = raft::Config::new(ClusterId(7), voters.iter().copied());
    config.heartbeat_interval = 2 * TICK;
    config.election_timeout = Delay::between(5 * TICK, SECOND);
    config
}

struct Group {
    dice: Dice,
    now: Time,
    limits: Limits,
    /// The configuration of each member for its next start.
    members: BTreeMap<NodeId, Member<(NodeId, bool)>>,
    replicas: BTreeMap<NodeId, Process<Node>>,
    network: VecDeque<(NodeId, NodeId, Option<Origin>, MessageOf<Notebook>)>,
    isolated: Option<NodeId>,
    orders: u32,
    /// The orders without a reply, each with its replica and the acknowledged length at its time.
    pending: BTreeMap<u32, (NodeId, u64)>,
    /// The order that has written each line, as far as a reply has shown it.
    history: BTreeMap<u64, u32>,
    /// The notices since the group was idle.
    notices: Vec<(NodeId, Notice)>,
    echoes: Vec<u32>,
    /// The level that all members support.
    level: u8,
    /// The last level that each replica has notified since its start.
    notified: BTreeMap<NodeId, u8>,
}

#[derive(Clone, Copy, Debug)]
struct Limits {
    steps: usize,
    bytes: usize,
    entries: usize,
    append_entries: usize,
    compacts: bool,
    has_message_limit: bool,
}

impl Group {
    fn new(mut dice: Dice) -> Self {
        let steps = dice.pick(&[1, 2, 4, 4]);
        let limits = Limits {
            steps,
            bytes: dice.pick(&[40, 100, 200, 9999]),
            entries: steps + dice.pick(&[0, 2, 99]),
            append_entries: dice.pick(&[1, 8]),
            compacts: dice.one_in(2),
            has_message_limit: dice.one_in(2),
        };
        let mut group = Self {
            dice,
            now: Time::ZERO,
            limits,
            members: BTreeMap::new(),
            replicas: BTreeMap::new(),
            network: VecDeque::new(),
            isolated: None,
            orders: RECALL,
            pending: BTreeMap::new(),
            history: BTreeMap::new(),
            notices: Vec::new(),
            echoes: Vec::new(),
            level: 0,
            notified: BTreeMap::new(),
        };
        for me in FIRST {
            let max_level = group.dice.pick(&[0, 1, 1, 2, 9]);
            group.add(me, &FIRST, max_level);
        }
        group.level = group.supported_level();
        group
    }

    fn add(&mut self, me: NodeId, voters: &[NodeId], max_level: u8) {
        let mut config = raft_config(voters);
        config.max_command_bytes = COMMAND_BYTES;
        config.max_uncommitted_bytes = self.limits.bytes;
        config.max_uncommitted_entries = self.limits.entries + SPARE_ENTRIES;
        config.max_append_entries = self.limits.append_entries;
        config.max_chunk_bytes = 512;
        config.trailing_entries = 2;
        let mut member = Member::new(raft::Member { me, config: config.into() }, MACHINE, (MACHINE, true));
        member.max_pending_steps = self.limits.steps;
        member.max_level = max_level;
        if self.limits.compacts {
            member.compact_after_bytes = 300;
        }
        if self.limits.has_message_limit {
            Node::fit_to_messages(&mut member, MESSAGE_BYTES).expect("the limits fit");
        }
        assert_eq!(Node::configured_node(&member), Some(me));
        self.members.insert(me, member);
        self.restart(me);
    }

    fn supported_level(&self) -> u8 {
        self.members.values().map(|member| member.max_level).fold(3, u8::min)
    }

    fn restart(&mut self, me: NodeId) {
        self.pending.retain(|_, (node, _)| *node != me);
        self.notified.remove(&me);
        let disk = self.replicas.remove(&me).map(|it| it.disk).unwrap_or_default();
        let replica = Node::recover(self.members[&me].clone(), &disk, 0).expect("a replica recovers");
        let mut process = Process::new(me, replica, disk, self.dice.fork());
        if self.limits.has_message_limit {
            process.max_message_bytes = MESSAGE_BYTES;
        }
        self.replicas.insert(me, process);
        self.step(me, Input::Start);
    }

    fn replica(&self, node: NodeId) -> &OnRaft<Notebook> {
        self.replicas[&node].machine.node()
    }

    fn process(&mut self, node: NodeId) -> &mut Process<Node> {
        self.replicas.get_mut(&node).unwrap()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// The replica that runs the machine, and that all others follow.
    fn leader(&self) -> Option<NodeId> {
        let leader = *self.members.keys().find(|node| self.replica(**node).machine().is_some())?;
        self.members.keys().all(|node| self.replica(*node).raft().leader() == Some(leader)).then_some(leader)
    }

    /// A new order, which `node` must answer unless its leadership ends.
    fn new_order(&mut self, node: NodeId, task: Task) -> Order {
        self.orders += 1;
        let id = if task == Task::Recall { RECALL } else { self.orders };
        self.pending.insert(id, (node, self.history.keys().next_back().copied().unwrap_or(0)));
        Order { id, task }
    }

    fn order(&mut self, node: NodeId, task: Task) -> u32 {
        let order = self.new_order(node, task);
        let id = order.id;
        self.request(node, Request::Inner(order));
        id
    }

    fn request(&mut self, node: NodeId, request: Request<Order>) {
        record(&request);
        self.step(node, Input::Request(request));
    }

    fn step(&mut self, node: NodeId, input: InputOf<Node>) {
        let now = self.now;
        self.process(node).step(input, now);
        while let Some(output) = self.process(node).next_output(now) {
            match output {
                Output::Notice(notice) => self.on_notice(node, notice),
                Output::Message(CLIENT, Message::Inner(echo)) => self.echoes.push(echo.id),
                Output::Message(to, message) => {
                    judge_capabilities(&message);
                    self.network.push_back((node, to, self.replicas[&node].machine.origin(), message));
                }
            }
        }
        assert_eq!(self.replica(node).check(), Ok(()), "the invariants of {node}");
    }

    fn on_notice(&mut self, node: NodeId, notice: Notice) {
        match &notice {
            Notice::Inner(reply) => self.judge_reply(node, *reply),
            Notice::NotLeader { request, .. } | Notice::Full { request } => {
                self.pending.remove(&request.id).expect("each order is answered once");
            }
            // This notice is immediate, so it overtakes the replies that wait for an fsync. Only those may
            // still arrive.
            Notice::LeadershipLost { .. } => {
                let is_overtaken = |id| {
                    self.replicas[&node].pending_outputs().any(
                        |it| matches!(it, ledger::Output::Notify(Notice::Inner(reply)) if reply.id == id),
                    )
                };
                self.pending.retain(|id, (other, _)| *other != node || is_overtaken(*id));
            }
            Notice::LevelActivated { level } => {
                assert!(*level <= self.level, "level {level} needs the support of all members");
                assert!(
                    self.notified.insert(node, *level).unwrap_or(0) < *level,
                    "each level is notified once"
                );
            }
            _ => {}
        }
        self.notices.push((node, notice));
    }

    fn judge_reply(&mut self, node: NodeId, reply: Reply) {
        let Some((_, acknowledged)) = self.pending.remove(&reply.id) else {
            panic!("only an accepted order of this leadership is answered, once: {reply:?}")
        };
        assert!(reply.length >= acknowledged, "{reply:?} shows all {acknowledged} acknowledged lines");
        let committed = self.replica(node).committed();
        let line = committed
            .entry(JOURNAL, reply.length)
            .unwrap_or_else(|| panic!("{reply:?} waits for its commit"));
        let id = line.id;
        assert_eq!(*self.history.entry(reply.length).or_insert(id), id, "an acknowledged line never changes");
        let notified = self.notified.get(&node).copied().unwrap_or(0);
        assert!(reply.level <= notified, "the notice of its level precedes {reply:?}");
    }

    fn has_notice(&self, node: NodeId, wanted: &dyn Fn(&Notice) -> bool) -> bool {
        self.notices.iter().any(|(at, notice)| *at == node && wanted(notice))
    }

    fn replies(&self) -> Vec<Reply> {
        self.notices
            .iter()
            .filter_map(|(_, it)| if let Notice::Inner(reply) = it { Some(*reply) } else { None })
            .collect()
    }

    fn deliver(&mut self) -> bool {
        let Some((from, to, origin, message)) = self.network.pop_front() else { return false };
        let is_cut = self.isolated.is_some_and(|it| it == from || it == to);
        if let Some(replica) = self.replicas.get_mut(&to).filter(|it| it.is_up() && !is_cut)
            && replica.machine.admit_message(from, origin, &message)
        {
            self.step(to, Input::Message { from, message });
        }
        true
    }

    fn settle(&mut self) {
        assert!((0..10_000).any(|_| !self.deliver()), "the group comes to rest");
    }

    fn tick(&mut self) {
        self.now = self.now.after(TICK);
        let now = self.now;
        for node in Vec::from_iter(self.replicas.keys().copied()) {
            while let Some(timer) = self.process(node).take_due_timer(now) {
                self.step(node, Input::Timer(timer));
                self.settle();
            }
        }
    }

    /// Lets time pass until `is_done`, but no longer than `limit`. Returns whether it is done.
    fn wait_until(&mut self, limit: Duration, is_done: &dyn Fn(&Self) -> bool) -> bool {
        let end = self.now.after(limit);
        self.settle();
        while !is_done(self) && self.now < end {
            self.tick();
        }
        is_done(self)
    }

    fn wait(&mut self, duration: Duration) {
        self.wait_until(duration, &|_| false);
    }

    /// The faults end. Then each order is answered, and each replica has all acknowledged lines. Returns the leader.
    fn rest(&mut self) -> NodeId {
        self.isolated = None;
        for node in self.nodes() {
            if !self.replicas[&node].is_up() {
                self.restart(node);
            }
            self.process(node).crash_after = None;
        }
        let is_idle = self.wait_until(20 * SECOND, &|group| {
            let Some(leader) = group.leader().map(|leader| group.replica(leader)) else { return false };
            // Equal records do not suffice: an obsolete tail remains until the leader's empty entry replaces it.
            let is_current = |node: &NodeId| {
                let replica = group.replica(*node);
                replica.committed() == leader.committed() && replica.raft().last() == leader.raft().last()
            };
            let is_quiet = leader.pending_steps() == 0 && leader.raft().transfer_target().is_none();
            is_quiet
                && group.pending.is_empty()
                && leader.level() == group.level
                && group.members.keys().all(is_current)
        });
        assert!(is_idle, "20 s after the faults, all has ended at level {}: {:?}", self.level, self.pending);
        let node = self.dice.pick(&self.nodes());
        let committed = self.replica(node).committed();
        for (index, id) in &self.history {
            assert_eq!(committed.entry(JOURNAL, *index).map(|it| it.id), Some(*id), "line {index} survives");
        }
        assert_eq!(self.notified.get(&node).copied().unwrap_or(0), self.level, "{node} notifies the level");
        let stored = stored_image::<Notebook>(&self.replicas[&node].disk);
        assert_eq!(stored.as_ref(), Ok(committed), "the disk of an idle replica has its committed records");
        self.notices.clear();
        self.echoes.clear();
        self.leader().unwrap()
    }
}

/// A release without levels gets no message that has one, and each other message.
fn judge_capabilities(message: &MessageOf<Notebook>) {
    let has_level = match message {
        Message::Raft(raft::Message::Persisted { .. }) => true,
        Message::Raft(raft::Message::AppendEntries { entries, .. }) => {
            let mut records = entries.iter().filter_map(|it| it.command()).flat_map(|it| it.records());
            records.any(|record| matches!(record, Record::Put { cell: LEVEL_CELL, .. }))
        }
        _ => false,
    };
    let receives = |peer| Node::for_peer(message.clone(), peer).is_some();
    assert_eq!(
        receives(Raft::<ChangeOf<Notebook>>::CAPABILITIES),
        !has_level,
        "whether an old peer gets {message:?}"
    );
    assert!(receives(Node::CAPABILITIES), "a new peer gets {message:?}");
    let is_urgent = matches!(message, Message::Raft(message) if Raft::is_urgent(message));
    assert_eq!(Node::is_urgent(message), is_urgent, "Raft decides whether {message:?} is urgent");
}
