//! Three replicas in an embedder's event loop, in virtual time. Links, disks and the state machine have a finite rate.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::durable::{Image, Record, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Machine, Origin, RecordOf};
use quorate::node::{JobDoneOf, StoreJob, TypedAction, TypedNode};
use quorate::raft::{self, Index};
use quorate::replicated::{
    Config, Error, Member, Message, Notice, Operation, Replica, Request, StateMachine,
};
use quorate::time::{Delay, Time};

pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// A connection drops further messages, as the driver does.
const QUEUE_MESSAGES: usize = 4096;
/// What a transport adds to each message.
const HEADER_BYTES: u32 = 40;

/// What each act costs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Costs {
    pub(crate) round_trip: Duration,
    pub(crate) sent_byte: Duration,
    pub(crate) sync: Duration,
    pub(crate) stored_byte: Duration,
    pub(crate) apply: Duration,
}

/// The end of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    pub(crate) id: RequestId,
    pub(crate) ended: Time,
    /// The position of the command among all that have run.
    pub(crate) result: Result<u32, Error>,
}

pub(crate) struct Cluster {
    pub(crate) now: Time,
    pub(crate) costs: Costs,
    pub(crate) answers: Vec<Answer>,
    servers: BTreeMap<NodeId, Server>,
    /// When each waiting message leaves: by sender, receiver and urgency.
    connections: BTreeMap<(NodeId, NodeId, bool), VecDeque<Time>>,
    last_id: RequestId,
}

struct Server {
    node: TypedNode<Replica<Tally>>,
    disk: Image<raft::Cell, raft::Entry<Operation>>,
    /// The inputs by the time of their arrival.
    inputs: BTreeMap<Time, Vec<Arrival>>,
    /// The server's own time. It is ahead of the cluster's while the state machine works.
    clock: Time,
    /// The commands whose cost is in `clock`.
    paid: u32,
}

enum Arrival {
    Write(RequestId, String),
    Message(NodeId, Option<Origin>, Message),
    Synced(JobDoneOf<Replica<Tally>>),
}

impl Cluster {
    /// A cluster with a leader, in which each node has written once.
    pub(crate) fn new(costs: Costs) -> Self {
        let mut config = Config::new(raft::Config::new(ClusterId(1), NODES));
        // The manual asks for an election timeout of twice the round trip, and for steps that are much shorter.
        let shortest = config.raft.election_timeout.min.max(2 * costs.round_trip);
        config.raft.election_timeout = Delay::between(shortest, 2 * shortest);
        config.raft.heartbeat_interval = shortest / 3;
        if !costs.apply.is_zero() {
            config.max_calls_per_step = 1;
        }
        let mut cluster = Self {
            now: Time::ZERO,
            costs,
            answers: Vec::new(),
            servers: NODES.map(|me| (me, Server::new(me, &config))).into(),
            connections: BTreeMap::new(),
            last_id: RequestId(0),
        };
        cluster.run_for(Duration::from_secs(10));
        for node in NODES {
            cluster.write(node, 0);
        }
        cluster.run_for(Duration::from_secs(10));
        let successes = cluster.answers.drain(..).filter(|answer| answer.result.is_ok());
        assert_eq!(successes.count(), NODES.len(), "an idle cluster serves");
        cluster
    }

    pub(crate) fn write(&mut self, node: NodeId, bytes: usize) -> RequestId {
        self.last_id.0 += 1;
        self.schedule(node, self.now, Arrival::Write(self.last_id, "x".repeat(bytes)));
        self.last_id
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        let end = self.now.after(duration);
        while let Some((due, node)) = self.servers.iter().map(|(node, server)| (server.due(), *node)).min()
            && due <= end
        {
            self.server(node).take_inputs(due);
            self.run_round(node);
        }
        self.now = end;
    }

    fn run_round(&mut self, me: NodeId) {
        let costs = self.costs;
        loop {
            let server = self.server(me);
            let now = server.pay(costs.apply);
            match server.node.poll(now) {
                Some(TypedAction::Send { to, origin, message }) => self.send(me, to, origin, message, now),
                Some(TypedAction::Store(StoreJob::Write(job))) => {
                    let bytes: u32 = job.records().iter().map(appended_bytes).sum();
                    let done =
                        StoreJob::Write(job).run(&mut server.disk).expect("a replica writes valid records");
                    self.schedule(
                        me,
                        now.after(costs.sync + costs.stored_byte * bytes),
                        Arrival::Synced(done),
                    );
                }
                Some(TypedAction::Store(job)) => {
                    server.node.done(job.run(&mut server.disk).expect("only a write can fail"), now);
                }
                Some(TypedAction::Notify(Notice::Applied { id, response })) => {
                    self.answers.push(Answer { id, ended: now, result: Ok(response) });
                }
                Some(TypedAction::Notify(Notice::Failed { id, error })) => {
                    self.answers.push(Answer { id, ended: now, result: Err(error) });
                }
                Some(TypedAction::Notify(_) | TypedAction::Warn(_)) => {}
                None => break,
            }
        }
        self.server(me).pay(costs.apply);
    }

    fn send(&mut self, from: NodeId, to: NodeId, origin: Option<Origin>, message: Message, now: Time) {
        let waiting = self.connections.entry((from, to, Replica::<Tally>::is_urgent(&message))).or_default();
        waiting.drain(..waiting.partition_point(|departure| *departure <= now));
        if waiting.len() < QUEUE_MESSAGES {
            let turn = waiting.back().copied().unwrap_or(now);
            let departure = turn.after(self.costs.sent_byte * (HEADER_BYTES + encoded_bytes(&message)));
            waiting.push_back(departure);
            self.schedule(
                to,
                departure.after(self.costs.round_trip / 2),
                Arrival::Message(from, origin, message),
            );
        }
    }

    fn schedule(&mut self, node: NodeId, time: Time, arrival: Arrival) {
        self.server(node).inputs.entry(time).or_default().push(arrival);
    }

    fn server(&mut self, node: NodeId) -> &mut Server {
        self.servers.get_mut(&node).expect("the members never change")
    }
}

impl Server {
    fn new(me: NodeId, config: &Config) -> Self {
        let disk = Image::default();
        let member = Member { me, config: config.clone().into() };
        let replica = Replica::recover(member, &disk, 0).expect("the configuration is valid");
        let seed = me.0;
        Self {
            node: TypedNode::new(me, replica, seed),
            disk,
            inputs: BTreeMap::new(),
            clock: Time::ZERO,
            paid: 0,
        }
    }

    /// When its next round begins.
    fn due(&self) -> Time {
        let arrival = self.inputs.keys().next().copied();
        arrival.into_iter().chain(self.node.deadline()).min().unwrap_or(self.clock).max(self.clock)
    }

    fn take_inputs(&mut self, now: Time) {
        self.clock = now;
        while let Some(first) = self.inputs.first_entry().filter(|first| *first.key() <= now) {
            for arrival in first.remove() {
                match arrival {
                    Arrival::Write(id, command) => {
                        self.node.request(Request::Write { id, command, number: None }, now);
                    }
                    Arrival::Message(from, origin, message) => {
                        _ = self.node.receive(from, origin, message, now);
                    }
                    Arrival::Synced(done) => self.node.done(done, now),
                }
            }
        }
    }

    /// Advances the clock by the cost of the commands that have run since the last call.
    fn pay(&mut self, apply: Duration) -> Time {
        let applied = self.node.machine().state().0;
        self.clock = self.clock.after(apply * (applied - self.paid));
        self.paid = applied;
        self.clock
    }
}

fn appended_bytes(record: &RecordOf<Replica<Tally>>) -> u32 {
    if let Record::Append { entries, .. } = record { entries.iter().map(encoded_bytes).sum() } else { 0 }
}

fn encoded_bytes(value: &impl serde::Serialize) -> u32 {
    let bytes = postcard::serialized_size(value).expect("messages and entries can be encoded");
    u32::try_from(bytes).expect("a message is shorter than 4 GiB")
}

/// Counts its commands.
#[derive(Default)]
struct Tally(u32);

impl StateMachine for Tally {
    type Command = String;
    type Response = u32;
    type Query = ();
    type Answer = ();
    type Snapshot = [u32; 1];

    fn apply(&mut self, _: Index, _: String) -> u32 {
        self.0 += 1;
        self.0
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [u32; 1] {
        [self.0]
    }

    fn restore(&mut self, count: u32) {
        self.0 = count;
    }
}
