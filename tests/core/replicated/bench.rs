//! Three replicas of a list, with a leader.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft::{self, Index};
use quorate::replicated::{
    ActiveLevel, CommandNumber, Config, Error, Member, Notice, Replica, Request, SessionId, StateMachine,
};
use quorate::testing::{Cluster, Node};
use serde::{Deserialize, Serialize};

pub const ID: RequestId = RequestId(7);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Item {
    Text(String),
    /// Needs version 1.
    New,
    /// Puts an undecodable item into the list.
    Spoil,
    /// Leaves the list as a page with this byte and length.
    Page(u8, usize),
    /// Leaves the list after this log time, counted from the next advance on.
    Lease {
        left: Duration,
        is_started: bool,
    },
    #[serde(skip_deserializing)]
    Undecodable,
}

pub fn item() -> Item {
    Item::Text("item".to_owned())
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct List {
    pub items: Vec<Item>,
    pub version: u32,
    pub level: ActiveLevel,
    /// An argument. Unless it is 0, it spoils the pages.
    pub salt: u8,
}

impl StateMachine for List {
    type Command = Item;
    type Response = usize;
    type Query = ();
    type Answer = usize;
    type Snapshot = Vec<Item>;

    const VERSION: u32 = 1;

    fn apply(&mut self, _: Index, item: Item) -> usize {
        self.items.push(if item == Item::Spoil { Item::Undecodable } else { item });
        self.items.len()
    }

    fn query(&self, (): ()) -> usize {
        self.items.len()
    }

    fn snapshot(&self) -> Vec<Item> {
        self.items.clone()
    }

    fn restore(&mut self, item: Item) {
        self.items.push(item);
    }

    fn empty(&self) -> Self {
        Self { salt: self.salt, ..Self::default() }
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        let &Item::Page(byte, length) = self.items.last()? else { return None };
        self.items.pop();
        Some(vec![byte ^ self.salt; length])
    }

    fn advance(&mut self, _: Index, elapsed: Duration) {
        self.items.retain_mut(|item| {
            let Item::Lease { left, is_started } = item else { return true };
            if std::mem::replace(is_started, true) {
                *left = left.saturating_sub(elapsed);
            }
            !left.is_zero()
        });
    }

    fn next_deadline(&self) -> Option<Duration> {
        let deadline = |item: &Item| match *item {
            Item::Lease { left, is_started } => Some(if is_started { left } else { Duration::ZERO }),
            _ => None,
        };
        self.items.iter().filter_map(deadline).min()
    }

    fn set_version(&mut self, version: u32) {
        self.version = version;
    }

    fn set_level(&mut self, active: ActiveLevel) {
        self.level = active;
    }

    fn version_of(item: &Item) -> u32 {
        (*item == Item::New).into()
    }
}

pub struct Bench {
    pub cluster: Cluster<Replica<List>>,
    /// The roles at the beginning.
    pub leader: NodeId,
    pub follower: NodeId,
    pub other: NodeId,
}

impl Bench {
    pub fn new(configure: impl FnOnce(&mut Config)) -> Self {
        Self::seeded(1, configure)
    }

    pub fn seeded(seed: u32, configure: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(raft::Config::new(ClusterId(1), [1, 2, 3].map(NodeId)));
        config.max_version = 0;
        configure(&mut config);
        Self::started(seed, &config)
    }

    /// Not generic, so that it is compiled once instead of for each test.
    fn started(seed: u32, config: &Config) -> Self {
        let mut nodes = [1, 2, 3].map(NodeId);
        let mut cluster = Cluster::<Replica<List>>::new(seed);
        for me in nodes {
            let member = Member { me, config: Arc::new(config.clone()) };
            cluster.add_node(Node::new(me, member).with_check(Replica::check));
        }
        cluster.advance(Duration::from_secs(2));
        nodes.sort_by_key(|node| cluster.machine(*node).raft().is_leader());
        let [other, follower, leader] = nodes;
        Self { cluster, leader, follower, other }
    }

    pub fn leader_now(&self) -> NodeId {
        self.cluster.find(|node| node.leadership().is_some()).unwrap()
    }

    pub fn wait(&mut self, seconds: u64) {
        self.cluster.advance(Duration::from_secs(seconds));
    }

    pub fn submit(&mut self, node: NodeId) {
        self.cluster.request(node, Request::Write { id: ID, command: item(), number: None });
    }

    /// Lets time pass until `node` answers a request.
    pub fn answer(&mut self, node: NodeId) -> Notice<usize, usize> {
        self.cluster.deliver_all();
        for _ in 0..100 {
            if let Some(notice) = self.cluster.node_mut(node).take_notice(|notice| notice.request().is_some())
            {
                return notice;
            }
            self.cluster.advance(Duration::from_millis(100));
        }
        panic!("{node} does not answer");
    }

    pub fn result(&mut self, node: NodeId) -> Result<usize, Error> {
        match self.answer(node) {
            Notice::Applied { response: value, .. } | Notice::Answered { answer: value, .. } => Ok(value),
            Notice::Failed { error, .. } => Err(error),
            other => panic!("{other:?}"),
        }
    }

    pub fn write(&mut self, node: NodeId, command: Item) -> Result<usize, Error> {
        self.cluster.request(node, Request::Write { id: ID, command, number: None });
        self.result(node)
    }

    pub fn read(&mut self, node: NodeId) -> Result<usize, Error> {
        self.cluster.request(node, Request::Read { id: ID, query: () });
        self.result(node)
    }

    pub fn open(&mut self, node: NodeId) -> SessionId {
        self.cluster.request(node, Request::OpenSession { id: ID });
        match self.answer(node) {
            Notice::SessionOpened { session, .. } => session,
            other => panic!("{other:?}"),
        }
    }

    pub fn numbered(
        &mut self,
        node: NodeId,
        session: SessionId,
        number: u64,
        acknowledged: u64,
    ) -> Result<usize, Error> {
        let number = Some(CommandNumber { session, number, acknowledged });
        self.cluster.request(node, Request::Write { id: ID, command: item(), number });
        self.result(node)
    }
}

/// A state machine without queries that a [`Cluster`] can run.
pub trait Plain:
    StateMachine<Command: Clone + Debug, Response: Debug, Query = (), Answer: Clone + Debug>
{
}
impl<S: StateMachine<Command: Clone + Debug, Response: Debug, Query = (), Answer: Clone + Debug>> Plain
    for S
{
}

/// A cluster that has applied `items`, with snapshots after this many bytes.
pub fn filled(items: &[Item], compact_after_bytes: u64) -> Bench {
    let mut bench = Bench::new(|config| config.compact_after_bytes = compact_after_bytes);
    for item in items {
        bench.write(bench.leader, item.clone()).unwrap();
    }
    bench.read(bench.follower).unwrap();
    bench
}

/// A leader with a snapshot that covers pages, and with a log after it. Its last two items are not committed.
pub fn leader_with_every_part() -> (Bench, Vec<Item>) {
    let text = |length| Item::Text("x".repeat(length));
    let mut items = vec![Item::Page(1, 3), text(1), Item::Page(2, 5), text(2000), Item::Page(3, 1), text(2)];
    let mut bench = filled(&items, 2000);
    for number in 0..2 {
        let request = Request::Write { id: RequestId(100 + number), command: item(), number: None };
        bench.cluster.request(bench.leader, request);
        items.push(item());
    }
    let status = bench.cluster.machine(bench.leader).status();
    assert!(Index(0) < status.snapshot && status.snapshot < status.applied.index, "{status:?}");
    (bench, items)
}
