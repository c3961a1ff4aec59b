//! One Raft node with its ledger. The test controls the disk, the timers and the messages.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use quorate::durable::Record;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::InputOf;
use quorate::raft::{
    Cell, Config, Entry, EntryPayload, HARD_STATE, Index, LOG, Member, Message, Notice, Progress, Raft,
    Request, Role, Term, Timer,
};
use quorate::testing::{self, DiskOf, Network, Random};
use quorate::time::Time;

use crate::messages::vote_reply;

pub type Command = u32;
pub type Disk = DiskOf<Raft<Command>>;
pub type Input = InputOf<Raft<Command>>;

/// The stored state of a node: its term, its vote in that term, and the term of each log entry.
pub type StoredState<'a> = (u64, Option<u64>, &'a [u64]);

/// The role of a node, without the data of the role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    New,
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// A node of a cluster. [`Queries`] adds methods to it.
pub type RaftNode = testing::Node<Raft<Command>>;

/// A node without a cluster: the test sends it messages and takes those that it sends.
pub struct Node {
    node: RaftNode,
    /// The messages that the node has sent, in order.
    pub sent: Network<Message<Command>>,
    requests: u64,
}

impl Deref for Node {
    type Target = RaftNode;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.node
    }
}

/// Node `me` of a cluster of `size` nodes.
pub fn member(me: u64, size: u64, configure: impl FnOnce(&mut Config)) -> Member {
    let mut config = Config::new(ClusterId(7), (1..=size).map(NodeId));
    configure(&mut config);
    Member { me: NodeId(me), config: Arc::new(config) }
}

/// The disk of a new node in a registered cluster: the voters know each other's stores.
pub fn registered_disk(member: &Member) -> Disk {
    let mut disk = Disk::default();
    for record in member.registered_records() {
        disk.apply(record).expect("a cell fits");
    }
    disk
}

/// The disk of a node with this stored state. Each log entry holds its own index as its command.
pub fn used_disk(member: &Member, (term, vote, log): StoredState<'_>) -> Disk {
    let mut disk = registered_disk(member);
    let hard_state = Cell::HardState { term: Term(term), vote: vote.map(NodeId) };
    disk.apply(Record::Put { cell: HARD_STATE, value: hard_state }).expect("a cell fits");
    for (index, term) in (1..).zip(log) {
        let payload = EntryPayload::Command(Command::try_from(index).expect("the log is short"));
        let entry = Entry { term: Term(*term), payload };
        disk.apply(Record::append(LOG, index, entry)).expect("entries follow each other");
    }
    disk
}

/// A node that has not started yet. Its requests to load entries wait for the test.
pub fn stopped_node(member: Member, disk: Disk, applied: u64) -> RaftNode {
    let mut node = RaftNode::with_disk(member.me, member, disk, applied).with_check(Raft::check);
    node.loads_wait = true;
    node
}

impl Node {
    /// A new node in a registered cluster.
    pub fn new(member: Member) -> Self {
        let disk = registered_disk(&member);
        Self::start(member, disk, 0, Time::ZERO, 1)
    }

    /// A node that restarts with this stored state.
    pub fn restarted(member: Member, past: StoredState<'_>) -> Self {
        let disk = used_disk(&member, past);
        Self::start(member, disk, 0, Time::ZERO, 1)
    }

    /// Starts a node from `disk`.
    pub fn start(member: Member, disk: Disk, applied: u64, now: Time, seed: u32) -> Self {
        let mut node = stopped_node(member, disk, applied);
        (node.now, node.random) = (now, Random::Seeded(seed));
        let mut node = Self { node, sent: Network::new(), requests: 0 };
        node.step(Input::Start);
        node
    }

    /// Steps the node, and carries out the effects that its ledger releases.
    pub fn step(&mut self, input: Input) {
        self.node.feed(input);
        self.settle();
    }

    /// Expires `timer`, which must be set.
    pub fn expire(&mut self, timer: Timer) {
        self.step(Input::Timer(timer));
    }

    /// Carries out the effects that the ledger releases. A working disk makes all records durable.
    pub fn settle(&mut self) {
        self.node.carry_out(&mut self.sent, |_, _| None);
    }

    /// Makes the oldest records durable, `at_most` of them. Returns whether there were any.
    pub fn sync(&mut self, at_most: usize) -> bool {
        let batch = self.ledger.begin_batch(at_most);
        batch.map(|batch| self.complete(batch)).is_some()
    }

    /// Makes all records durable. From now on, each new record is durable at once.
    pub fn resume_disk(&mut self) {
        self.disk_works = true;
        self.settle();
    }

    pub fn receive(&mut self, from: u64, message: Message<Command>) {
        self.step(Input::Message { from: NodeId(from), message });
    }

    /// Expires the election timer until the node asks for votes. A follower first forgets its leader.
    pub fn election_timeout(&mut self) {
        self.expire(Timer::Election);
        // The first timeout may only have cleared the follower's leader.
        if *self.machine.role() == (Role::Follower { leader: None }) {
            self.expire(Timer::Election);
        }
    }

    /// Has the leader send heartbeats, and tail probes to followers that owe a reply.
    pub fn heartbeat(&mut self) {
        self.expire(Timer::Heartbeat);
        self.expire(Timer::Probe);
    }

    /// Advances the time until the next timer is due, and expires it.
    pub fn wait(&mut self) {
        self.now = self.ledger.next_due().expect("a timer is set");
        self.expire_timers();
    }

    /// Expires every timer that is due.
    pub fn expire_timers(&mut self) {
        while let Some(timer) = self.due_timer() {
            self.expire(timer);
        }
    }

    pub fn propose(&mut self, commands: &[Command]) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.step(Input::Request(Request::Propose { id, commands: commands.iter().copied().collect() }));
        id
    }

    /// The messages that the node has sent since the last call, with their receivers.
    pub fn take_sent(&mut self) -> Vec<(u64, Message<Command>)> {
        self.sent.drain(..).map(|(_, to, message)| (to.0, message)).collect()
    }

    /// Becomes leader with the votes of the smallest majority. Drops the messages of the election.
    pub fn lead(&mut self) {
        self.election_timeout();
        let (me, config) = (self.machine.id(), self.machine.config().clone());
        let peers = config.voters.iter().filter(|voter| **voter != me).take(config.quorum() - 1);
        if self.role() == RoleKind::PreCandidate {
            let term = Term(self.term() + 1);
            peers
                .clone()
                .for_each(|peer| self.receive(peer.0, Message::PreVoteReply { term, granted: true }));
        }
        let term = self.machine.term();
        // A node alone leads once its disk has its vote. The disk may be off, so the test sends this reply.
        self.receive(me.0, vote_reply(term.0, true));
        peers.for_each(|peer| self.receive(peer.0, vote_reply(term.0, true)));
        assert!(self.machine.is_leader(), "{me} is elected");
        self.sent.clear();
    }
}

/// Queries of a node's state.
pub trait Queries {
    fn role(&self) -> RoleKind;
    fn term(&self) -> u64;
    fn leader(&self) -> Option<u64>;
    fn commit(&self) -> u64;
    /// The term of each log entry.
    fn log_terms(&self) -> Vec<u64>;
    /// What a leader knows about the log of node `peer`.
    fn progress(&self, peer: u64) -> &Progress;
    /// The index and the term of each committed entry that the application has received, in order.
    fn committed(&self) -> Vec<(u64, u64)>;
    /// The commands that the application has received, in order.
    fn applied(&self) -> Vec<Command>;
    fn has_accepted(&self, request: RequestId) -> bool;
    /// Reads entries from the node's disk.
    fn read(&self, from: u64, upto: u64) -> Vec<Entry<Command>>;
}

impl Queries for RaftNode {
    fn role(&self) -> RoleKind {
        match self.machine.role() {
            Role::Follower { .. } => RoleKind::Follower,
            Role::PreCandidate { .. } => RoleKind::PreCandidate,
            Role::Candidate { .. } => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
            _ => RoleKind::New,
        }
    }

    fn term(&self) -> u64 {
        self.machine.term().0
    }

    fn leader(&self) -> Option<u64> {
        self.machine.leader().map(|leader| leader.0)
    }

    fn commit(&self) -> u64 {
        self.machine.commit().0
    }

    fn log_terms(&self) -> Vec<u64> {
        let terms = (1..=self.machine.last().index.0).filter_map(|index| self.machine.term_at(Index(index)));
        terms.map(|term| term.0).collect()
    }

    fn progress(&self, peer: u64) -> &Progress {
        let Role::Leader(leader) = self.machine.role() else { panic!("{} does not lead", self.machine.id()) };
        &leader.progress[self.machine.config().slot_of(NodeId(peer)).expect("a voter")]
    }

    fn committed(&self) -> Vec<(u64, u64)> {
        delivered(self).map(|(index, entry)| (index, entry.term.0)).collect()
    }

    fn applied(&self) -> Vec<Command> {
        delivered(self).filter_map(|(_, entry)| entry.command().copied()).collect()
    }

    fn has_accepted(&self, request: RequestId) -> bool {
        self.notices().iter().any(|notice| matches!(notice, Notice::Accepted { id, .. } if *id == request))
    }

    fn read(&self, from: u64, upto: u64) -> Vec<Entry<Command>> {
        self.disk.range(LOG, from..=upto).cloned().collect()
    }
}

/// The committed entries that the application has received, with their indices, in order.
fn delivered(node: &RaftNode) -> impl Iterator<Item = (u64, &Entry<Command>)> {
    let runs = node.notices().iter().filter_map(|notice| match notice {
        Notice::Committed { first, entries } => Some((first.0..).zip(entries.iter())),
        _ => None,
    });
    runs.flatten()
}
