//! The state machines and clusters of the scripted tests.

use std::ops::Range;
use std::time::Duration;

use quorate::driver::link::{Link, MemoryNetwork};
use quorate::driver::service::{Health, Served, Service, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::testing::simulation::{Sim, SimNode, SimNodes};

pub const SECOND: Duration = Duration::from_secs(1);
pub const MILLISECOND: Duration = Duration::from_millis(1);
/// A cluster has a leader after this time.
pub const ELECTION: Duration = Duration::from_secs(2);

#[track_caller]
pub fn scripted(test: impl AsyncFn(Sim) + Send + Sync + 'static) {
    crate::scenario(0..2).run(test);
}

/// Nodes whose settings `change` adjusts.
pub fn cluster<S: Served>(sim: Sim, count: usize, change: fn(&mut Setup)) -> SimNodes<Service<S>> {
    sim.nodes(count, move |boot| {
        let mut setup = boot.service_setup();
        change(&mut setup);
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(setup.start(boot.directory())?)
    })
}

/// Waits for an election among three nodes. The leader comes first.
pub async fn elected<S: Served>(sim: Sim, nodes: &SimNodes<Service<S>>) -> [SimNode<Service<S>>; 3] {
    sim.sleep(ELECTION).await;
    let leader = health(&nodes.any()).await.status.leader.unwrap();
    let mut all = nodes.all();
    all.sort_by_key(|node| node.id() != leader);
    all.try_into().unwrap()
}

pub async fn health<S: Served>(node: &SimNode<Service<S>>) -> Health {
    node.call(async |service| service.health()).await.unwrap()
}

/// Node `me` of `count`, to run in the process of the test. The test owns its handle, and nothing restarts it.
pub fn linked(me: u64, count: u64, link: impl Link) -> Setup {
    let nodes = (1..=count).map(|id| (NodeId(id), format!("n{id}:1")));
    Setup::new(ClusterId(1), NodeId(me), nodes).with_link(link)
}

/// As [`linked`], for the first node, which reaches no other.
pub fn only_one_of(count: u64) -> Setup {
    linked(1, count, MemoryNetwork::new().link(NodeId(1)))
}

pub fn create<S: Served>(setup: Setup) -> Service<S> {
    let directory = format!("/{}", setup.options.identity.node);
    setup.create(&directory).unwrap();
    setup.start(&directory).unwrap()
}

/// Blocks, as a long computation does.
pub fn compute(duration: Duration) {
    let sim = Sim::current().unwrap();
    sim.block_on(sim.sleep(duration));
}

/// To add this amount takes [`SLOW_TIME`].
pub const SLOW: u64 = 1 << 40;
pub const SLOW_TIME: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, amount: u64) -> u64 {
        if amount == SLOW {
            compute(SLOW_TIME);
        }
        self.0 += amount;
        self.0
    }
    fn query(&self, (): ()) -> u64 {
        self.0
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }
    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

/// A snapshot of [`PARTS`] parts. To copy one takes a millisecond, and to restore the middle one takes [`HANG`]. A query counts the
/// restored parts.
#[derive(Default)]
pub struct Bulky(u32);

pub const PARTS: u32 = 200;
pub const HANG: Duration = Duration::from_secs(7);

impl Bulky {
    const LOG_BYTES: u16 = 4000;

    /// Snapshots get many chunks, and follow a [large command](Self::large_command).
    pub fn configure(setup: &mut Setup) {
        setup.config.raft.max_chunk_bytes = 256;
        setup.config.raft.trailing_entries = 0;
        setup.config.compact_after_bytes = Self::LOG_BYTES.into();
    }

    pub fn large_command() -> String {
        "x".repeat(Self::LOG_BYTES.into())
    }
}

impl StateMachine for Bulky {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = u32;
    type Snapshot = std::iter::Map<Range<u32>, fn(u32) -> [u8; 32]>;

    fn apply(&mut self, _: Index, _: String) {}
    fn query(&self, (): ()) -> u32 {
        self.0
    }
    fn snapshot(&self) -> Self::Snapshot {
        (0..PARTS).map(|_| {
            compute(MILLISECOND);
            [0; 32]
        })
    }
    fn restore(&mut self, _: [u8; 32]) {
        self.0 += 1;
        if self.0 == PARTS / 2 {
            compute(HANG);
        }
    }
}
