//! Sharded services on sockets and disks, with a state machine as a user would write it. Timeouts and most faults are in
//! `tests/driver/simulation/sharding`.

mod failures;
mod identity;
mod operators;
mod requests;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::driver::service::Location;
use quorate::driver::sharding::{Error, Progress, Setup};
use quorate::driver::{Pending, sharding};
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure, Partitioning, Table};
use quorate::time::Delay;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_secs(120);

type Node = sharding::Node<Counters>;
/// The name of a counter. Names spread over the whole order of keys.
type Name = u8;

#[derive(Default)]
struct Counters(Table<u64>);

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Command {
    /// Adds 1 to each counter, and returns their sum.
    Count(Vec<Name>),
}

fn key(name: Name) -> Key {
    Key::ordered([name, 1])
}

impl StateMachine for Counters {
    type Command = Command;
    type Response = u64;
    type Query = Name;
    type Answer = u64;
    type Snapshot = Table<u64>;

    fn apply(&mut self, _: Index, command: Command) -> u64 {
        let count = |key| {
            let value = self.0.get(&key).map_or(1, |value| value + 1);
            self.0.insert(key, value);
            value
        };
        Self::command_keys(&command).into_iter().map(count).sum()
    }

    fn query(&self, name: Name) -> u64 {
        self.0.get(&key(name)).copied().unwrap_or(0)
    }

    fn snapshot(&self) -> Table<u64> {
        self.0.clone()
    }

    fn restore(&mut self, (key, value): (Key, u64)) {
        self.import(key, value);
    }
}

impl Keyed for Counters {
    type Value = u64;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys(Command::Count(names): &Command) -> Vec<Key> {
        names.iter().copied().map(key).collect()
    }

    fn query_keys(name: &Name) -> Vec<Key> {
        vec![key(*name)]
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
        let Measure { keys, middle, .. } = self.0.measure(range);
        Measure::new(keys, keys * 1000, middle)
    }
}

fn count(name: Name) -> Command {
    Command::Count(vec![name])
}

#[track_caller]
fn wait<T>(pending: Pending<T, Error>) -> Result<T, Error> {
    pending.wait_timeout(PATIENCE).expect("the request should have ended")
}

#[track_caller]
fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < PATIENCE, "timed out until {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

#[track_caller]
fn rest(node: &Node) -> Progress {
    match node.rest().wait_timeout(PATIENCE) {
        Ok(progress) => progress.unwrap(),
        Err(_) => panic!("no rest: {:?}\n{:#?}", node.progress().wait(), node.layout()),
    }
}

fn owner(node: &Node, name: Name) -> GroupId {
    node.layout().shard(&key(name)).unwrap().group
}

/// The ports and directories of nodes 1 to 6, and those that run. With the feature `tokio`, even nodes run on it.
struct Fixture {
    founders: u64,
    tune: fn(&mut Setup),
    listeners: BTreeMap<u64, TcpListener>,
    nodes: Arc<Mutex<BTreeMap<u64, Node>>>,
    files: TempDir,
    #[cfg(feature = "tokio")]
    runtime: tokio::runtime::Handle,
}

impl Fixture {
    fn new(founders: u64, tune: fn(&mut Setup)) -> Self {
        let listeners = (1..=6).map(|id| (id, TcpListener::bind("127.0.0.1:0").unwrap())).collect();
        let fixture = Self {
            founders,
            tune,
            listeners,
            nodes: Arc::default(),
            files: tempfile::tempdir().unwrap(),
            #[cfg(feature = "tokio")]
            runtime: tokio_runtime(),
        };
        let founders: Vec<_> = (1..=founders).collect();
        founders.iter().for_each(|id| drop(fixture.create(*id, fixture.setup(*id, &founders))));
        founders.iter().for_each(|id| wait(fixture.node(*id).ready()).unwrap());
        fixture
    }

    fn setup(&self, me: u64, others: &[u64]) -> Setup {
        let location =
            |id| Location::new(self.listeners[id].local_addr().unwrap().into(), format!("clients-{id}"));
        let nodes = others.iter().chain([&me]).map(|id| (NodeId(*id), location(id)));
        let mut setup = Setup::new(ClusterId(1), NodeId(me), nodes);
        setup.service.options.listener = Some(self.listeners[&me].try_clone().unwrap());
        #[cfg(feature = "tokio")]
        if me.is_multiple_of(2) {
            setup.service.options.runtime = quorate::driver::Runtime::Tokio(self.runtime.clone());
        }
        let (config, timing) = (&mut setup.service.config, &mut setup.timing);
        config.raft.election_timeout = Delay::between(Duration::from_millis(400), Duration::from_millis(800));
        (config.raft.heartbeat_interval, config.request_timeout) = (Duration::from_millis(100), PATIENCE);
        (timing.request_timeout, timing.down_after) = (PATIENCE, PATIENCE);
        timing.heartbeat_interval = Duration::from_millis(100);
        timing.set_report_interval(Duration::from_millis(200));
        timing.chunk_bytes = 64;
        (setup.goals.tolerance_percent, setup.goals.min_shard_weight) = (20, 2000);
        (self.tune)(&mut setup);
        setup
    }

    fn directory(&self, id: u64) -> std::path::PathBuf {
        self.files.path().join(id.to_string())
    }

    fn create(&self, id: u64, setup: Setup) -> Node {
        setup.create(self.directory(id)).unwrap();
        self.run(id, setup)
    }

    fn run(&self, id: u64, setup: Setup) -> Node {
        let node = setup.start(self.directory(id)).unwrap();
        self.nodes.lock().unwrap().insert(id, node.clone());
        node
    }

    fn join(&self, id: u64, through: u64) -> Node {
        let node = self.create(id, self.setup(id, &[through]).joining());
        wait(node.ready()).unwrap();
        node
    }

    /// A node that has joined must remember the others.
    fn start(&self, id: u64) -> Node {
        let founders: Vec<_> = (1..=self.founders).filter(|_| id <= self.founders).collect();
        self.run(id, self.setup(id, &founders))
    }

    /// The port stays bound, so the others meet silence and no refusal.
    fn kill(&self, id: u64) {
        let node = self.nodes.lock().unwrap().remove(&id).unwrap();
        node.shutdown_now();
        node.join().unwrap();
    }

    fn node(&self, id: u64) -> Node {
        self.nodes.lock().unwrap()[&id].clone()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let nodes = std::mem::take(&mut *self.nodes.lock().unwrap());
        nodes.values().for_each(Node::shutdown_now);
        nodes.values().for_each(|node| drop(node.join()));
    }
}

#[cfg(feature = "tokio")]
fn tokio_runtime() -> tokio::runtime::Handle {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let handle = runtime.handle().clone();
    thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    handle
}

/// Clients that count through all running nodes in turn. Each has its own counters, so it knows every response in advance.
struct Load {
    is_over: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Tallies>>,
}

/// The value of each counter.
type Tallies = BTreeMap<Name, u64>;

impl Load {
    const CLIENTS: u8 = 3;

    fn names() -> impl Iterator<Item = Name> + Clone {
        (0..Name::MAX).step_by(4)
    }

    /// Every counter exists before this returns, so the sizes of the shards are final.
    fn start(fixture: &Fixture) -> Self {
        let firsts: Vec<_> = Self::names().map(|name| fixture.node(1).write(count(name))).collect();
        firsts.into_iter().for_each(|reply| assert_eq!(reply.wait(), Ok(1)));
        eventually("the sizes are reported", || {
            fixture.node(1).layout().shards().map(|shard| shard.keys).sum::<u64>()
                == Self::names().count() as u64
        });
        let is_over = Arc::new(AtomicBool::new(false));
        let client = |number| {
            let (nodes, is_over) = (Arc::clone(&fixture.nodes), Arc::clone(&is_over));
            thread::spawn(move || Self::client(number, &nodes, &is_over))
        };
        Self { clients: (0..Self::CLIENTS).map(client).collect(), is_over }
    }

    fn client(number: u8, nodes: &Mutex<BTreeMap<u64, Node>>, is_over: &AtomicBool) -> Tallies {
        let names = Self::names().filter(|name| name % Self::CLIENTS == number);
        let mut tallies: Tallies = names.clone().map(|name| (name, 1)).collect();
        for (turn, name) in names.cycle().enumerate().take_while(|_| !is_over.load(Relaxed)) {
            let nodes: Vec<_> = nodes.lock().unwrap().values().cloned().collect();
            let Some(node) = nodes.get(turn % nodes.len().max(1)) else { break };
            let tally = tallies.get_mut(&name).unwrap();
            *tally += 1;
            assert_eq!(node.write(count(name)).wait(), Ok(*tally), "counter {name} at {node:?}");
            thread::sleep(Duration::from_millis(40));
        }
        tallies
    }

    fn verify(mut self, node: &Node) {
        self.is_over.store(true, Relaxed);
        let tallies: Tallies = self.clients.drain(..).flat_map(|client| client.join().unwrap()).collect();
        assert!(tallies.values().any(|tally| *tally > 1), "the clients have written nothing");
        for (name, tally) in tallies {
            assert_eq!(node.read(name).wait(), Ok(tally), "counter {name}");
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_over.store(true, Relaxed);
    }
}
