//! A cluster whose messages and disks take no time. So a run can state when each effect must happen.

use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, LogId, NodeId, RequestId};
use quorate::internal::replicated::{Publisher, Vitals};
use quorate::machine::Machine;
use quorate::raft::{self, EntryPayload, MemberChange, Status, StoreId};
use quorate::replicated::{Config, Error, Member, Message, Timer};
use quorate::testing::{Cluster, Envelope, Node};
use quorate::time::{Delay, Time};
use quorate_check::simulate::to_u32;

use super::{Command, Entry, Notice, Raft, RaftMessage, Replica, Request, ms};
use crate::generated::dice::Dice;
use crate::generated::inputs::record;

/// The roles at the beginning.
pub(super) const LEADER: NodeId = NodeId(1);
pub(super) const SECOND: NodeId = NodeId(2);
pub(super) const THIRD: NodeId = NodeId(3);

pub(super) const HEARTBEAT: Duration = ms(100);
/// The longest election timeout.
pub(super) const ELECTION: Duration = ms(300);
/// The interval of the clock.
pub(super) const INTERVAL: Duration = ms(300);
pub(super) const DISK_TIMEOUT: Duration = ms(1000);
/// What each entry counts for a compaction and for the quota, besides its command.
pub(super) const ENTRY_BYTES: u64 = 32;
/// A group that takes more steps than this loops for ever.
const MAX_STEPS: u64 = 200_000;

/// Whether a message to this node is lost.
type Losses = Box<dyn Fn(NodeId, &Message) -> bool>;

pub(super) struct Group {
    pub(super) cluster: Cluster<Replica>,
    losses: Losses,
    last_id: u64,
    steps: u64,
}

pub(super) enum Event {
    Arrival(Envelope<Message>),
    Expiry(NodeId, Timer),
}

impl Group {
    /// `count` voters at rest, of which [`LEADER`] leads.
    pub(super) fn new(dice: &mut Dice, count: u64, configure: &dyn Fn(&mut Config)) -> Self {
        let mut group = Self::unelected(dice, count, &|_, config| configure(config));
        group.cluster.fire(LEADER, Timer::Raft(raft::Timer::Election));
        group.run_for(INTERVAL);
        assert_eq!(group.leader(), Some(LEADER), "the first candidate leads");
        group
    }

    /// `count` new voters, before their first election.
    pub(super) fn unelected(dice: &mut Dice, count: u64, configure: &dyn Fn(NodeId, &mut Config)) -> Self {
        let mut config = Config::new(raft::Config::new(ClusterId(1), (1..=count).map(NodeId)));
        config.raft.election_timeout = Delay::between(ms(200), ELECTION);
        config.raft.heartbeat_interval = HEARTBEAT;
        config.raft.disk_timeout = DISK_TIMEOUT;
        config.raft.max_command_bytes = 1000;
        config.raft.max_chunk_bytes = 512;
        config.clock_interval = INTERVAL;
        config.retry_interval = HEARTBEAT;
        config.request_timeout = ms(3000);
        config.max_version = 0;

        let cluster = Cluster::new(to_u32(dice.below(1 << 32)));
        let mut group = Self { cluster, losses: Box::new(|_, _| false), last_id: 0, steps: 0 };
        for node in (1..=count).map(NodeId) {
            let mut own = config.clone();
            configure(node, &mut own);
            group.start(node, own);
        }
        group.run_for(Duration::ZERO);
        group
    }

    /// Starts a node with an empty disk.
    pub(super) fn start(&mut self, me: NodeId, config: Config) {
        let mut node = Node::new(me, Member { me, config: config.into() });
        node.recovers_each_prefix = false;
        self.cluster.add_node(node);
    }

    /// Starts a node that waits to be added, and returns the change that adds it.
    pub(super) fn start_joiner(&mut self, node: NodeId, configure: &dyn Fn(&mut Config)) -> MemberChange {
        let mut config = self.replica(LEADER).config().clone();
        config.raft.voters.clear();
        configure(&mut config);
        self.start(node, config);
        MemberChange::Add { node, store: self.store_id(node), address: Vec::new().into() }
    }

    pub(super) fn restart_with(&mut self, node: NodeId, configure: &dyn Fn(&mut Config)) {
        configure(Arc::make_mut(&mut self.cluster.node_mut(node).config.config));
        self.cluster.restart(node);
    }

    /// Loses the selected messages from now on, in place of any others.
    pub(super) fn lose(&mut self, is_lost: impl Fn(NodeId, &Message) -> bool + 'static) {
        self.losses = Box::new(is_lost);
    }

    pub(super) fn heal(&mut self) {
        self.lose(|_, _| false);
        self.cluster.network.heal();
    }
}

/// Views.
impl Group {
    pub(super) fn replica(&self, node: NodeId) -> &Replica {
        self.cluster.machine(node)
    }

    pub(super) fn raft(&self, node: NodeId) -> &Raft {
        self.replica(node).raft()
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.cluster.find(|replica| replica.leadership().is_some())
    }

    pub(super) fn store_id(&self, node: NodeId) -> StoreId {
        StoreId(self.replica(node).origin().expect("a started node has a store").store)
    }

    /// The status of `member`, as `at` knows it.
    pub(super) fn status_of(&self, member: NodeId, at: NodeId) -> Option<Status> {
        self.raft(at).membership().get(member).map(|member| member.status)
    }

    pub(super) fn vitals(&self, node: NodeId) -> Vitals {
        Publisher::first_vitals(self.replica(node), self.cluster.now)
    }

    pub(super) fn saved(&self, node: NodeId) -> u64 {
        self.replica(node).status().snapshots_saved
    }

    /// The bytes of the chunks in one log of a store.
    pub(super) fn chunk_bytes(&self, node: NodeId, log: LogId) -> u64 {
        let size = |(_, entry): (u64, &Entry)| match &entry.payload {
            EntryPayload::Chunk(chunk) => chunk.data.len() as u64,
            _ => 0,
        };
        self.cluster.disk(node).log(log).map(size).sum()
    }

    /// Takes the notices of `node`, and counts those that are `wanted`.
    pub(super) fn count_notices(&mut self, node: NodeId, wanted: &Notice) -> usize {
        self.cluster.take_notices(node).iter().filter(|notice| *notice == wanted).count()
    }
}

/// Time.
impl Group {
    /// Removes the next message, or else lets time pass up to the next timer. `None` once the time is `end`.
    pub(super) fn next_event(&mut self, end: Time) -> Option<Event> {
        while let Some(envelope) = self.cluster.network.next_arrival() {
            if !(self.losses)(envelope.1, &envelope.2) {
                return Some(Event::Arrival(envelope));
            }
        }
        let timers =
            self.cluster.nodes.values().filter_map(|node| Some((node.ledger.next_due()?, node.id())));
        let Some((due, id)) = timers.min().filter(|(due, _)| *due <= end) else {
            self.cluster.now = end;
            return None;
        };
        self.cluster.now = due;
        let node = self.cluster.node_mut(id);
        node.now = due;
        node.due_timer().map(|timer| Event::Expiry(id, timer))
    }

    pub(super) fn perform(&mut self, event: Event) {
        self.steps += 1;
        assert!(self.steps < MAX_STEPS, "the nodes must come to rest");
        match event {
            Event::Arrival(envelope) => {
                self.cluster.network.push_front(envelope);
                self.cluster.deliver_one();
            }
            Event::Expiry(node, timer) => self.cluster.fire(node, timer),
        }
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        self.run_until(duration, &mut |_| false);
        for node in self.cluster.nodes.values() {
            assert_eq!(node.machine.check(), Ok(()), "the invariants of {}", node.id());
        }
    }

    /// Takes steps until `is_done`, and returns the time that has passed. `None` if that would exceed `limit`.
    pub(super) fn run_until(
        &mut self,
        limit: Duration,
        is_done: &mut dyn FnMut(&mut Self) -> bool,
    ) -> Option<Duration> {
        let began = self.cluster.now;
        while !is_done(self) {
            let event = self.next_event(began.after(limit))?;
            self.perform(event);
        }
        Some(self.cluster.now.since(began))
    }

    /// As `run_until`, for what must happen.
    #[track_caller]
    pub(super) fn require(
        &mut self,
        what: &str,
        limit: Duration,
        is_done: &dyn Fn(&Self) -> bool,
    ) -> Duration {
        let elapsed = self.run_until(limit, &mut |group| is_done(group));
        elapsed.unwrap_or_else(|| panic!("{what} within {limit:?}"))
    }

    /// Requires that `node` reaches the state of the leader.
    #[track_caller]
    pub(super) fn await_catching_up(&mut self, node: NodeId, limit: Duration) {
        self.require("a follower catches up", limit, &|group| {
            group
                .leader()
                .is_some_and(|leader| group.replica(node).status().applied == group.raft(leader).last())
        });
    }
}

/// Requests.
impl Group {
    pub(super) fn ask(&mut self, node: NodeId, request: impl FnOnce(RequestId) -> Request) -> RequestId {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        let request = request(id);
        record(&request);
        self.cluster.request(node, request);
        id
    }

    pub(super) fn submit(&mut self, node: NodeId, command: Command) -> RequestId {
        self.ask(node, |id| Request::Write { id, command, number: None })
    }

    pub(super) fn change(&mut self, node: NodeId, changes: Vec<MemberChange>) -> RequestId {
        self.ask(node, |id| Request::ChangeMembers { id, changes })
    }

    /// Takes the answer to a request, if it has one.
    pub(super) fn answer(&mut self, node: NodeId, id: RequestId) -> Option<Result<Notice, Error>> {
        match self.cluster.node_mut(node).take_notice(|notice| notice.request() == Some(id))? {
            Notice::Failed { error, .. } => Some(Err(error)),
            notice => Some(Ok(notice)),
        }
    }

    /// Lets time pass until a request is answered.
    pub(super) fn await_answer(&mut self, node: NodeId, id: RequestId) -> Result<Notice, Error> {
        let mut answer = None;
        self.run_until(ms(5000), &mut |group| {
            answer = group.answer(node, id);
            answer.is_some()
        });
        self.run_until(Duration::ZERO, &mut |_| false);
        answer.expect("each request is answered")
    }

    pub(super) fn result(&mut self, node: NodeId, id: RequestId) -> Result<(), Error> {
        self.await_answer(node, id).map(drop)
    }

    pub(super) fn try_write(&mut self, node: NodeId, command: Command) -> Result<(), Error> {
        let id = self.submit(node, command);
        self.result(node, id)
    }

    #[track_caller]
    pub(super) fn write(&mut self, node: NodeId, command: Command) {
        assert_eq!(self.try_write(node, command), Ok(()), "a write at {node}");
    }
}

pub(super) const fn raft_message(message: &Message) -> Option<&RaftMessage> {
    match message {
        Message::Raft(message)
        | Message::Snapshot(message)
        | Message::CoveringSnapshot { message, .. }
        | Message::LeveledSnapshot { message, .. } => Some(message),
        _ => None,
    }
}

pub(super) fn has_entries(message: &Message) -> bool {
    matches!(message, Message::Raft(RaftMessage::AppendEntries { entries, .. }) if !entries.is_empty())
}

pub(super) fn has_chunk(message: &Message) -> bool {
    matches!(raft_message(message), Some(RaftMessage::InstallSnapshot { chunk, .. }) if chunk.data.is_some())
}
