//! Each family as a set of numbers, behind `RunningNode` and `Retryable`.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::crdt::{Crdt, MapOp, OrMap, PnCounter};
use quorate::driver::coordination::KeyspaceNode;
use quorate::driver::events::EventNode;
use quorate::driver::running::RunningNode;
use quorate::driver::sagas::{Saga, Step};
use quorate::driver::transactions::{BranchId, Resource, ResourceError, Vote};
use quorate::driver::{NodeError, StartError, crdt, leaderless, rpc, sagas, service, sharding, transactions};
use quorate::events::{ExpectedVersion, NewEvent};
use quorate::prelude::{ClusterId, Index, NodeId, StateMachine};
use quorate::retryable::Retryable;
use quorate::sharding::{Key, KeyRange, Keyed, Measure, Table};
use quorate::testing::simulation::{Boot, Daemon, Sim, SimNode};

pub const SECOND: Duration = Duration::from_secs(1);
pub const CLUSTER: ClusterId = ClusterId(1);
/// The state machine of services and shards hangs for 90 s when it adds this number.
pub const HANGING: u8 = 253;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Family {
    Service,
    Keyspace,
    Events,
    Shards,
    Sagas,
    Transactions,
    Leaderless,
    Crdt,
    Calls,
}

impl Family {
    const ALL: [Self; 9] = [
        Self::Service,
        Self::Keyspace,
        Self::Events,
        Self::Shards,
        Self::Sagas,
        Self::Transactions,
        Self::Leaderless,
        Self::Crdt,
        Self::Calls,
    ];

    /// Runs `test` for each family, in a simulation of its own.
    pub fn each(test: impl AsyncFn(Sim, Self) + Copy + Send + Sync + 'static) {
        for family in Self::ALL {
            println!("{family:?}");
            crate::scenario(0..2).run(async move |sim| test(sim, family).await);
        }
    }

    pub fn has_store(self) -> bool {
        self != Self::Calls
    }

    /// Starts a cluster, and waits until it is ready.
    pub async fn cluster(self, sim: Sim, count: usize) -> Vec<SimNode<Program>> {
        let outside = Outside::default();
        let nodes = sim.nodes(count, move |boot| {
            let site = Site { outside: outside.clone(), ..Site::new(boot) };
            if boot.is_first() {
                self.create(&site)?;
            }
            Ok(self.start(&site)?)
        });
        for node in nodes.all() {
            until_ready(sim, &node).await;
        }
        nodes.all()
    }

    pub fn create(self, site: &Site) -> Result<(), StartError> {
        let directory = &site.directory;
        match self {
            Self::Service | Self::Keyspace | Self::Events => site.service().create(directory),
            Self::Shards => site.shards().create(directory),
            Self::Sagas => site.sagas().create(directory),
            Self::Transactions => site.transactions().create(directory),
            Self::Leaderless => site.leaderless().create(directory),
            Self::Crdt => site.crdt().create(directory, &Crdt::<Stock>::default()),
            Self::Calls => Ok(()),
        }
    }

    pub fn start(self, site: &Site) -> Result<Program, StartError> {
        let directory = &site.directory;
        let outside = site.outside.clone();
        Ok(match self {
            Self::Service => Program::new(
                site.service().start::<Numbers>(directory)?,
                async |node, number| node.write(number).await,
                async |node, number| node.read(number).await.unwrap(),
            ),
            Self::Keyspace => Program::new(
                KeyspaceNode::start(site.service(), directory)?,
                async |node, number| node.put([number], "").await,
                async |node, number| node.get([number]).await.unwrap().is_some(),
            ),
            Self::Events => Program::new(
                EventNode::start(site.service(), directory)?,
                async |node, number| {
                    node.append(&number.to_string(), ExpectedVersion::Any, [NewEvent::new("added", "")]).await
                },
                async |node, number| node.stream_version(&number.to_string()).await.unwrap().0 > 0,
            ),
            Self::Shards => Program::new(
                site.shards().start::<Numbers>(directory)?,
                async |node, number| node.write(number).await,
                async |node, number| node.read(number).await.unwrap(),
            ),
            Self::Sagas => Program::new(
                site.sagas().start(directory)?,
                async |node, number| node.start(&saga(), &number.to_string(), &number).await,
                async |node, number| node.get(&number.to_string()).await.is_ok(),
            ),
            Self::Transactions => Program::new(
                site.transactions().start(directory)?,
                async |node, number| node.run([("one", number.into()), ("other", number.into())]).await,
                async move |_, number| outside.contains(number),
            ),
            Self::Leaderless => Program::new(
                site.leaderless().start::<u8, ()>(directory)?,
                async |node, number| node.put(&number, &()).await,
                async |node, number| node.get(&number).await.unwrap().is_some(),
            ),
            Self::Crdt => Program::new(
                site.crdt().start_in::<Stock>(directory)?,
                async |node, number| node.change(MapOp::Update(number.into(), 1)).await,
                async |node, number| node.read(|stock| stock.get(&usize::from(number)).is_some()),
            ),
            Self::Calls => Program::new(
                site.calls().start()?,
                async |node, number| node.call(NodeId(1), ADD, &number, 5 * SECOND).await,
                async move |_, number| outside.contains(number),
            ),
        })
    }
}

pub async fn until_ready(sim: Sim, node: &SimNode<Program>) {
    let ready = async {
        while node.call(async |program| program.node.is_ready()).await != Ok(true) {
            sim.sleep(SECOND / 5).await;
        }
    };
    sim.timeout(30 * SECOND, ready).await.expect("the node becomes ready");
}

pub trait Failure: Retryable + Debug {}

impl<E: Retryable + Debug> Failure for E {}

pub type Outcome = Result<(), Box<dyn Failure>>;
type Request<T> = Box<dyn Fn(u8) -> Pin<Box<dyn Future<Output = T>>> + Send + Sync>;

/// A node of any family.
pub struct Program {
    pub node: Box<dyn RunningNode>,
    pub add: Request<Outcome>,
    pub contains: Request<bool>,
}

impl Program {
    fn new<N: RunningNode + Clone + 'static, T, E: Failure + 'static>(
        node: N,
        add: impl AsyncFn(&N, u8) -> Result<T, E> + Send + Sync + 'static,
        contains: impl AsyncFn(&N, u8) -> bool + Send + Sync + 'static,
    ) -> Self {
        let add = async move |node: &N, number| -> Outcome {
            add(node, number).await.map(drop).map_err(|error| Box::new(error) as _)
        };
        Self {
            add: request(node.clone(), add),
            contains: request(node.clone(), contains),
            node: Box::new(node),
        }
    }
}

fn request<N: RunningNode + 'static, T>(
    node: N,
    call: impl AsyncFn(&N, u8) -> T + Send + Sync + 'static,
) -> Request<T> {
    let shared = Arc::new((node, call));
    Box::new(move |number| {
        let shared = Arc::clone(&shared);
        Box::pin(async move {
            let (node, call) = &*shared;
            call(node, number).await
        })
    })
}

impl Daemon for Program {
    fn stop(&self) {
        self.node.shutdown_gracefully();
    }

    async fn ended(&self) -> Result<(), NodeError> {
        self.node.join_async().await
    }
}

/// Where a node runs. With one member, it uses the setups without a socket.
#[derive(Clone)]
pub struct Site {
    pub directory: PathBuf,
    me: NodeId,
    members: Vec<(NodeId, String)>,
    outside: Outside,
}

impl Site {
    pub fn new(boot: &Boot) -> Self {
        Self {
            directory: boot.directory().into(),
            me: boot.me(),
            members: boot.members(),
            outside: Outside::default(),
        }
    }

    fn service(&self) -> service::Setup {
        match self.members.len() {
            1 => service::Setup::single(CLUSTER),
            _ => service::Setup::new(CLUSTER, self.me, self.members.clone()),
        }
    }

    fn shards(&self) -> sharding::Setup {
        let mut setup = sharding::Setup::new(CLUSTER, self.me, self.members.clone());
        setup.goals.replicas = self.members.len();
        setup
    }

    fn sagas(&self) -> sagas::Setup {
        let setup = sagas::Setup::new().with(&saga());
        match self.members.len() {
            1 => setup,
            _ => setup.replicated(CLUSTER, self.me, self.members.clone()),
        }
    }

    fn transactions(&self) -> transactions::Setup<i64> {
        let setup = match self.members.len() {
            1 => transactions::Setup::new(),
            _ => transactions::Setup::replicated(CLUSTER, NodeId(100), self.me, self.members.clone()),
        };
        setup.shared("one", self.outside.clone()).shared("other", self.outside.clone())
    }

    fn leaderless(&self) -> leaderless::Setup {
        let mut setup = leaderless::Setup::new(CLUSTER, self.me, self.members.clone());
        // With two members, R is 1 and W is 2.
        setup.config.quorums.read = self.members.len().div_ceil(2);
        setup
    }

    fn crdt(&self) -> crdt::Setup {
        crdt::Setup::new(CLUSTER, self.me, self.members.clone())
    }

    fn calls(&self) -> rpc::Setup {
        let outside = self.outside.clone();
        let sim = Sim::current().unwrap();
        rpc::Setup::among(CLUSTER, self.me, self.members.clone()).serve(ADD, move |number, _| {
            outside.0.lock().unwrap().insert(number.into());
            sim.sleep(SECOND / 10)
        })
    }
}

/// A host on which the test starts the nodes itself.
impl Daemon for Site {
    fn stop(&self) {}

    async fn ended(&self) -> Result<(), NodeError> {
        std::future::pending().await
    }
}

type Stock = OrMap<usize, PnCounter>;

const ADD: rpc::Method<u8, ()> = rpc::Method::new("add");

fn saga() -> Saga<u8> {
    Saga::new("add").blocking_pivot("add", |_: Step<u8>| Ok(()))
}

/// The numbers in another system, which outlives the nodes.
#[derive(Clone, Default)]
struct Outside(Arc<Mutex<BTreeSet<i64>>>);

impl Outside {
    fn contains(&self, number: u8) -> bool {
        self.0.lock().unwrap().contains(&number.into())
    }
}

impl Resource<i64> for Outside {
    async fn prepare(&self, _: &BranchId, _: &i64) -> Result<Vote, ResourceError> {
        Ok(Vote::Yes)
    }

    async fn commit(&self, _: &BranchId, number: &i64) -> Result<(), ResourceError> {
        self.0.lock().unwrap().insert(*number);
        Ok(())
    }

    async fn abort(&self, _: &BranchId) -> Result<(), ResourceError> {
        Ok(())
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(Vec::new())
    }
}

#[derive(Default)]
pub struct Numbers(Table<u64>);

impl StateMachine for Numbers {
    type Command = u8;
    type Response = ();
    type Query = u8;
    type Answer = bool;
    type Snapshot = Table<u64>;

    fn apply(&mut self, _: Index, number: u8) {
        if let Some(sim) = Sim::current().filter(|_| number == HANGING) {
            sim.block_on(sim.sleep(90 * SECOND));
        }
        self.import(Key::slot([number]), 1);
    }

    fn query(&self, number: u8) -> bool {
        self.0.get(&Key::slot([number])).is_some()
    }

    fn snapshot(&self) -> Table<u64> {
        self.0.clone()
    }

    fn restore(&mut self, (key, value): (Key, u64)) {
        self.import(key, value);
    }
}

impl Keyed for Numbers {
    type Value = u64;

    fn command_keys(number: &u8) -> Vec<Key> {
        vec![Key::slot([*number])]
    }

    fn query_keys(number: &u8) -> Vec<Key> {
        Self::command_keys(number)
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, u64)> {
        self.0.export(range)
    }

    fn import(&mut self, key: Key, value: u64) {
        self.0.insert(key, value);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.0.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.0.measure(range)
    }
}
