//! A test bench with a group of replicas and two participants. The test controls all messages and timers.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use quorate::commit::{self, Mode, Outcome, TxId, Vote, coordinator, participant};
use quorate::commit_on_raft::{CoordinatorOnRaft, MessageOnRaft, ParticipantGroupClient};
use quorate::durable::Image;
use quorate::either::{self, Either};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::on_raft::{self, Group, Member};
use quorate::raft;
use quorate::testing::{self, Application, Cluster, Random};
use quorate_core::internal::hidden;
use quorate_core::internal::hidden::on_raft::Timer;

pub type Node = Either<CoordinatorOnRaft<u8>, ParticipantGroupClient<u8>>;
pub type Disk = testing::DiskOf<Node>;
pub type ReplicaNotice = on_raft::Notice<coordinator::Request<u8>, coordinator::Notice>;

pub const GROUP: NodeId = NodeId(100);
pub const ALICE: NodeId = NodeId(11);
pub const BOB: NodeId = NodeId(12);

/// The participants' applications, with the outcomes that each carried out. They survive crashes.
#[derive(Default)]
pub struct Applications(pub BTreeMap<NodeId, BTreeMap<TxId, Outcome>>);

pub struct Bench {
    cluster: Cluster<Node, Applications>,
    pub configure: fn(&mut Member<commit::Member>),
    requests: u64,
}

impl Deref for Bench {
    type Target = Cluster<Node, Applications>;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

impl DerefMut for Bench {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cluster
    }
}

fn raft_member(id: NodeId) -> raft::Member {
    let mut config = raft::Config::new(ClusterId(1), [1, 2, 3].map(NodeId));
    config.pre_vote = false;
    raft::Member { me: id, config: Arc::new(config) }
}

/// The disk of a new node. The replicas already know each other's stores.
fn registered(id: NodeId) -> Disk {
    if id.0 > 3 {
        return Disk::default();
    }
    let mut disk: Image<raft::Cell, raft::Entry<_>> = Image::default();
    for record in raft_member(id).registered_records() {
        disk.apply(record).expect("a cell fits");
    }
    let disk = disk
        .filter_map(|cell| Some(Either::Left(cell.clone())), |entry| Some(Either::Left(Clone::clone(entry))));
    disk.expect("each has its place")
}

impl Bench {
    pub fn new() -> Self {
        Self::with(|_| {})
    }

    /// A new group of three replicas, and two new participants.
    pub fn with(configure: fn(&mut Member<commit::Member>)) -> Self {
        let cluster = Cluster::with_application(Random::Fixed(0), Applications::default());
        let mut bench = Self { cluster, configure, requests: 0 };
        for id in [NodeId(1), NodeId(2), NodeId(3), ALICE, BOB] {
            let node = testing::Node::with_disk(id, bench.config(id), registered(id), 0);
            bench.add_node(node.with_check(|node| node.left().map_or(Ok(()), CoordinatorOnRaft::check)));
        }
        bench
    }

    fn config(&self, id: NodeId) -> <Node as Machine>::Config {
        let members = Arc::new(commit::Config::new(ClusterId(1), [GROUP, ALICE, BOB]));
        if id.0 <= 3 {
            let mut member =
                Member::new(raft_member(id), GROUP, commit::Member { me: GROUP, config: members });
            (self.configure)(&mut member);
            Either::Left(member)
        } else {
            let group = Group { machine_id: GROUP, replicas: Arc::new([1, 2, 3].map(NodeId).to_vec()) };
            Either::Right((commit::Member { me: id, config: members }, group))
        }
    }

    /// Crashes and restarts a node. Only memory is lost: on this bench, every record is durable at once.
    pub fn crash(&mut self, id: NodeId) {
        self.node_mut(id).config = self.config(id);
        self.restart(id);
    }

    /// Expires the retry timers three times, and delivers all messages. That is enough for a participant in doubt to
    /// inquire at all nodes and get an answer.
    pub fn retry_and_deliver(&mut self) {
        for _ in 0..3 {
            self.expire_retry_timers();
            self.deliver_all();
        }
    }

    pub fn expire(&mut self, id: u64, timer: raft::Timer) {
        self.fire(NodeId(id), Either::Left(Timer::Raft(timer)));
    }

    /// Expires the timers for heartbeats, for resending and for inquiries, where they are set.
    pub fn expire_retry_timers(&mut self) {
        let timers = [
            Either::Left(Timer::Raft(raft::Timer::Heartbeat)),
            Either::Left(Timer::Raft(raft::Timer::Probe)),
            Either::Left(Timer::Inner(hidden::coordinator::Timer::Resend)),
            Either::Right(hidden::participant::Timer::Inquiry),
        ];
        for id in self.ids() {
            for timer in timers {
                self.expire_if_set(id, timer, 1);
            }
        }
    }

    /// Delivers the messages for which `wanted` returns true, oldest first. The others stay in flight.
    pub fn deliver_only(&mut self, wanted: impl Fn(NodeId, NodeId, &MessageOnRaft<u8>) -> bool) {
        while self.deliver_first(&wanted) {}
    }

    /// Makes node `id` the leader, and delivers all messages.
    pub fn elect(&mut self, id: u64) {
        self.campaign(id);
        assert!(self.replica(id).machine().is_some(), "node {id} leads, and the coordinator lives there");
    }

    /// Has node `id` ask for votes, and delivers all messages. First, all other reachable replicas forget their leader.
    pub fn campaign(&mut self, id: u64) {
        let reached =
            |bench: &Self, id| bench.nodes.contains_key(&id) && !bench.network.cut_off.contains(&id);
        for other in (1..=3).filter(|other| *other != id) {
            while reached(self, NodeId(other)) && self.replica(other).raft().leader().is_some() {
                self.expire(other, raft::Timer::Election);
            }
        }
        if self.replica(id).raft().leader().is_some() {
            self.expire(id, raft::Timer::Election);
        }
        self.expire(id, raft::Timer::Election);
        self.deliver_all();
    }

    pub fn replica(&self, id: u64) -> &CoordinatorOnRaft<u8> {
        self.machine(NodeId(id)).left().expect("a replica")
    }

    /// Takes all new notices of a replica.
    pub fn notices(&mut self, id: u64) -> Vec<ReplicaNotice> {
        let replica = |notice| match notice {
            either::Notice::Left(notice) => Some(notice),
            _ => None,
        };
        self.take_notices(NodeId(id)).into_iter().filter_map(replica).collect()
    }

    /// Requests a transaction of Alice and Bob at replica `id`.
    pub fn begin(&mut self, id: u64, mode: Mode) -> RequestId {
        self.requests += 1;
        let id_of_request = RequestId(self.requests);
        let branches = vec![(ALICE, 1), (BOB, 1)];
        let begin = coordinator::Request::Begin { id: id_of_request, mode, branches };
        self.request(NodeId(id), Either::Left(begin));
        id_of_request
    }

    /// The outcome of each transaction that a participant's application carried out.
    pub fn outcomes_at(&self, id: NodeId) -> BTreeMap<TxId, Outcome> {
        self.application.0.get(&id).cloned().unwrap_or_default()
    }

    /// The outcomes that Alice's and Bob's applications carried out.
    pub fn outcomes(&self) -> [Vec<Outcome>; 2] {
        [ALICE, BOB].map(|id| self.outcomes_at(id).into_values().collect())
    }
}

impl Application<Node> for Applications {
    /// Votes yes, and records the outcomes.
    fn on_notice(
        &mut self,
        node: &testing::Node<Node>,
        notice: &<Node as Machine>::Notice,
    ) -> Option<<Node as Machine>::Request> {
        let (tx, outcome) = match notice {
            either::Notice::Right(participant::Notice::Prepare { tx, .. }) => {
                return Some(Either::Right(participant::Request::Vote { tx: *tx, vote: Vote::Yes }));
            }
            either::Notice::Right(participant::Notice::Commit { tx, .. }) => (*tx, Outcome::Commit),
            either::Notice::Right(participant::Notice::Abort { tx, .. }) => (*tx, Outcome::Abort),
            either::Notice::Misdirected => panic!("nothing is misdirected"),
            _ => return None,
        };
        let before = self.0.entry(node.id()).or_default().insert(tx, outcome);
        assert!(
            before.is_none_or(|before| before == outcome),
            "{tx} was {before:?} and is to be {outcome:?}"
        );
        Some(Either::Right(participant::Request::Done { tx }))
    }
}
