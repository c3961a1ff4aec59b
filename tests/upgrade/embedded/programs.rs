//! The application of each family, and the half of a node that is the same in both releases.

use std::mem;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::quorate::commit::{self, Coordinator, Participant, TxId, Vote, coordinator, participant};
use super::quorate::durable::{Identity, Image, Recover};
use super::quorate::either::{self, Either};
use super::quorate::id::{ClusterId, NodeId, RequestId};
use super::quorate::node::WireNode;
use super::quorate::replicated::{self, Replica, StateMachine};
use super::quorate::time::Time;
use super::quorate::{leaderless, raft, rpc, wire};
use crate::cluster::{Act, Boot, Group, NODES, Node, Packets, World};
use crate::history::{Item, OLD_LEVEL, Outcome, Release, is_refused};

const CLUSTER: ClusterId = ClusterId(1);
/// The id of each request that has no value.
const OTHER: RequestId = RequestId(0);

pub trait Data: Serialize + DeserializeOwned + Clone + 'static {}
impl<T: Serialize + DeserializeOwned + Clone + 'static> Data for T {}

/// The application of a machine. A request for a value has that value as its id.
pub trait Program: Recover<Message: Data, Cell: Data, Entry: Data> + Sized + 'static {
    fn configure(boot: &Boot) -> Self::Config;

    fn on_act(me: u64, act: Act, world: &mut World) -> Vec<Self::Request>;

    fn on_notice(me: u64, notice: Self::Notice, world: &mut World) -> Option<Self::Request>;

    fn on_start(_me: u64, _world: &World) -> Vec<Self::Request> {
        Vec::new()
    }

    fn group(&self) -> Option<Group> {
        None
    }
}

pub struct Running<P: Program> {
    pub me: u64,
    pub node: WireNode<P>,
    pub disk: Image<P::Cell, P::Entry>,
    /// The application's requests wait for the next tick, so a crash can lose them.
    pub requests: Vec<P::Request>,
}

pub fn start<P: Program>(boot: &Boot, world: &mut World) -> Box<dyn Node> {
    let disk = boot.disk.as_ref().map_or_else(Image::default, |bytes| wire::decode(bytes).unwrap());
    let options = super::options(Identity { cluster: CLUSTER, node: NodeId(boot.me) }, boot.seed);
    let node = WireNode::recover(options, P::configure(boot), &disk, 0).unwrap();
    Box::new(Running::<P> { me: boot.me, node, disk, requests: P::on_start(boot.me, world) })
}

impl<P: Program> Node for Running<P> {
    fn act(&mut self, act: Act, world: &mut World) {
        self.requests.extend(P::on_act(self.me, act, world));
    }

    fn serve(&mut self, packets: Packets, world: &mut World) -> Packets {
        for request in mem::take(&mut self.requests) {
            self.node.request(request, Time(world.now));
        }
        super::serve(self, packets, world)
    }

    fn group(&self) -> Option<Group> {
        self.node.machine().group()
    }

    fn disk(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        wire::encode(&self.disk, usize::MAX, &mut bytes).unwrap();
        bytes
    }
}

#[derive(Default)]
pub struct Journal(Vec<Item>);

impl StateMachine for Journal {
    type Command = Item;
    type Response = Item;
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Vec<Item>;

    fn apply(&mut self, _: raft::Index, item: Item) -> Item {
        self.0.push(item.clone());
        item
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.iter().map(Item::checked).collect()
    }

    fn snapshot(&self) -> Vec<Item> {
        self.0.clone()
    }

    fn restore(&mut self, item: Item) {
        self.0.push(item);
    }
}

pub type Service = Replica<Journal>;

impl Program for Service {
    fn configure(boot: &Boot) -> Self::Config {
        let mut config = replicated::Config::new(raft::Config::new(CLUSTER, NODES.map(NodeId)));
        if boot.release == Release::Held {
            config.max_level = OLD_LEVEL.into();
        }
        // With a log this short, the releases also exchange snapshots.
        config.compact_after_bytes = 512;
        config.raft.trailing_entries = 0;
        replicated::Member { me: NodeId(boot.me), config: config.into() }
    }

    fn on_act(me: u64, act: Act, world: &mut World) -> Vec<Self::Request> {
        vec![match act {
            Act::Submit => {
                let value = world.history.begin();
                replicated::Request::Write { id: RequestId(value), command: Item::new(value), number: None }
            }
            Act::HandOver(to) => replicated::Request::TransferLeadership { id: OTHER, to: NodeId(to) },
            Act::Audit => {
                world.effects.insert(me, Vec::new());
                replicated::Request::Read { id: OTHER, query: () }
            }
        }]
    }

    fn on_notice(me: u64, notice: Self::Notice, world: &mut World) -> Option<Self::Request> {
        use replicated::{Error, Notice};
        match notice {
            Notice::Applied { id, response } => {
                assert_eq!(response.checked(), id.0);
                world.history.finish(id.0, Outcome::Done);
            }
            Notice::Failed { id, error: Error::NotApplied(_) } if id != OTHER => {
                world.history.finish(id.0, Outcome::NoEffect);
            }
            Notice::Answered { answer, .. } => _ = world.effects.insert(me, answer),
            Notice::Halted(_) | Notice::Diverged { .. } | Notice::SnapshotFailed => {
                panic!("{me}: {notice:?}")
            }
            _ => {}
        }
        None
    }

    fn group(&self) -> Option<Group> {
        let status = self.status();
        Some(Group { level: status.level, leader: status.leader.map(|node| node.0) })
    }
}

pub type Commit = Either<Coordinator<u64>, Participant<u64>>;

const COORDINATOR: u64 = 1;

impl Program for Commit {
    fn configure(boot: &Boot) -> Self::Config {
        let config = commit::Config::new(CLUSTER, NODES.map(NodeId));
        let member = commit::Member { me: NodeId(boot.me), config: config.into() };
        if boot.me == COORDINATOR { Either::Left(member) } else { Either::Right(member) }
    }

    fn on_act(me: u64, act: Act, world: &mut World) -> Vec<Self::Request> {
        let (Act::Submit, COORDINATOR) = (act, me) else { return Vec::new() };
        let value = world.history.begin();
        let branches = vec![(NodeId(2), value), (NodeId(3), value)];
        let mode = commit::Mode::PresumedAbort;
        vec![Either::Left(coordinator::Request::Begin { id: RequestId(value), mode, branches })]
    }

    fn on_notice(me: u64, notice: Self::Notice, world: &mut World) -> Option<Self::Request> {
        match notice {
            either::Notice::Right(notice) => return participate(me, notice, world).map(Either::Right),
            either::Notice::Left(coordinator::Notice::Begun { id, tx }) => {
                assert_eq!(world.transactions.insert(tx.number, id.0), None, "{tx} is reused");
            }
            either::Notice::Left(coordinator::Notice::Decided { tx, outcome }) => {
                let has_committed = outcome == commit::Outcome::Commit;
                let outcome = if has_committed { Outcome::Done } else { Outcome::NoEffect };
                world.history.finish(world.transactions[&tx.number], outcome);
            }
            _ => {}
        }
        None
    }

    /// A participant of the last release does not record its prepares, so its application has to ask.
    fn on_start(me: u64, world: &World) -> Vec<Self::Request> {
        let numbers = world.prepared.keys().filter(|(node, _)| *node == me).map(|(_, number)| *number);
        let prepared = numbers.map(|number| TxId { coordinator: NodeId(COORDINATOR), number });
        prepared.map(|tx| Either::Right(participant::Request::QueryOutcome { tx })).collect()
    }
}

fn participate(me: u64, notice: participant::Notice<u64>, world: &mut World) -> Option<participant::Request> {
    use participant::{Notice, Refusal, Request};
    match notice {
        Notice::Prepare { tx, work } if me == 3 && is_refused(work) => {
            Some(Request::Vote { tx, vote: Vote::No })
        }
        Notice::Prepare { tx, work } => {
            world.prepared.insert((me, tx.number), work);
            Some(Request::Vote { tx, vote: Vote::Yes })
        }
        Notice::Commit { tx, work, .. } => {
            let booked = world.prepared.remove(&(me, tx.number)).map(|_| work);
            world.effects.entry(me).or_default().extend(booked);
            assert!(!is_refused(work), "{tx} has committed despite a no vote");
            Some(Request::Done { tx })
        }
        Notice::Abort { tx, .. } => {
            world.prepared.remove(&(me, tx.number));
            Some(Request::Done { tx })
        }
        Notice::Refused { tx, reason: Refusal::NoVoteWanted | Refusal::AlreadyFinished } => {
            world.prepared.remove(&(me, tx.number));
            None
        }
        _ => None,
    }
}

pub type Register = leaderless::Registers<u64, u64>;

impl Program for Register {
    fn configure(boot: &Boot) -> Self::Config {
        let config = leaderless::Config::new(CLUSTER, NODES.map(NodeId));
        leaderless::Launch::new(NodeId(boot.me), config, boot.seed)
    }

    /// Each value has a register of its own. One node reads them all, because each read asks a majority.
    fn on_act(me: u64, act: Act, world: &mut World) -> Vec<Self::Request> {
        match act {
            Act::Submit => {
                let value = world.history.begin();
                vec![leaderless::Request::Put { id: RequestId(value), key: value, value }]
            }
            Act::Audit if me == 2 => {
                world.effects.insert(me, Vec::new());
                let keys = 1..=world.history.last();
                keys.map(|key| leaderless::Request::Get { id: RequestId(key), key }).collect()
            }
            _ => Vec::new(),
        }
    }

    fn on_notice(me: u64, notice: Self::Notice, world: &mut World) -> Option<Self::Request> {
        use leaderless::{Error, Notice, Request};
        match notice {
            Notice::Written { id, result: Ok(()) } => world.history.finish(id.0, Outcome::Done),
            Notice::Written { result: Err(Error::InDoubt), .. } | Notice::Status(_) => {}
            Notice::Written { id, result: Err(_) } => world.history.finish(id.0, Outcome::NoEffect),
            Notice::Read { result: Ok(value), .. } => world.effects.entry(me).or_default().extend(value),
            Notice::Read { id, result: Err(_) } => return Some(Request::Get { id, key: id.0 }),
            other => panic!("{me}: {other:?}"),
        }
        None
    }
}

pub type Calls = rpc::RpcNode<u64>;

impl Program for Calls {
    fn configure(boot: &Boot) -> Self::Config {
        rpc::Incarnation::new(rpc::Config::default(), boot.seed)
    }

    fn on_act(me: u64, act: Act, world: &mut World) -> Vec<Self::Request> {
        let Act::Submit = act else { return Vec::new() };
        let value = world.history.begin();
        let deadline = Time(world.now).after(Duration::from_secs(5));
        vec![rpc::Request::Call { id: RequestId(value), to: NodeId(me % 3 + 1), deadline, request: value }]
    }

    fn on_notice(me: u64, notice: Self::Notice, world: &mut World) -> Option<Self::Request> {
        use rpc::{CallError, Notice, Request};
        match notice {
            Notice::Called { from, call, request, .. } => {
                // All handlers share one list, under an id that no node has.
                world.effects.entry(0).or_default().push(request);
                return Some(Request::Reply { to: from, call, result: Ok(request) });
            }
            Notice::Ended { id, result: Ok(answer) } => {
                assert_eq!(answer, id.0);
                world.history.finish(id.0, Outcome::Done);
            }
            Notice::Ended { id, result: Err(CallError::NotRun(_)) } => {
                world.history.finish(id.0, Outcome::NoEffect);
            }
            Notice::Rejected { from } => panic!("{me} has rejected a message of {from}"),
            _ => {}
        }
        None
    }
}
