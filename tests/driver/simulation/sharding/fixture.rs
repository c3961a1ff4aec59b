//! A cluster for scripted scenarios. Its methods block in virtual time.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate::driver::sharding::{Error, Hindrance, Node, Progress, Setup, Sharded};
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::replicated::Cause;
use quorate::sharding::Layout;
use quorate::testing::simulation::{Boot, Fault, Sim, SimNode, SimNodes, SimTask, Simulation};
use quorate::wire;

use super::history::{History, Method};
use super::journals::{ALARM, Journals, Name, WEIGHT, append, key};

pub const PATIENCE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub type Started<S = Journals> = Result<Node<S>, Box<dyn std::error::Error>>;

/// The layout file: the disk's id, the founders, the outdated addresses, the layout, the identity, and its seal.
pub type Saved = (u64, Vec<NodeId>, Vec<(NodeId, String)>, Layout, Option<u64>, bool);
pub const SAVED_PATH: &str = "/data/layout";
pub const SAVED_FORMAT: &[u8] = b"quorate sharding node 2";

#[track_caller]
pub fn scenario(script: fn(Sim)) {
    crate::scenario(0..2).repeat_first(0).run(async move |sim| script(sim));
}

/// As `scenario`, for a script that takes long, and depends little on the seed.
#[track_caller]
pub fn long_scenario(script: fn(Sim)) {
    Simulation::new(0..1).default_limits().repeat_first(0).run(async move |sim| script(sim));
}

fn sim() -> Sim {
    Sim::current().unwrap()
}

pub fn sleep(duration: Duration) {
    sim().block_on(sim().sleep(duration));
}

#[track_caller]
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = sim().now() + PATIENCE;
    while !condition() {
        assert!(sim().now() < deadline, "timed out until {what}");
        sleep(POLL_INTERVAL);
    }
}

/// No request times out, no node is replaced, and a few journals are enough for a split.
pub fn patient(setup: impl Into<Setup>) -> Setup {
    let mut setup = setup.into();
    setup.service.config.request_timeout = PATIENCE;
    setup.timing.request_timeout = PATIENCE;
    setup.timing.down_after = PATIENCE;
    setup.timing.chunk_bytes = 64;
    setup.goals.tolerance_percent = 20;
    setup.goals.min_shard_weight = 2 * WEIGHT;
    setup
}

/// A joining node knows only its predecessor. After a restart, it must remember the others.
pub fn setup_of(boot: &Boot) -> Setup {
    if !boot.is_joining() {
        return patient(boot.service_setup());
    }
    let known = boot.members().into_iter().rev().take(if boot.is_first() { 2 } else { 1 });
    patient(Setup::new(boot.cluster(), boot.me(), known).joining())
}

pub fn launch<S: Sharded>(boot: &Boot, setup: Setup) -> Started<S> {
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    Ok(setup.start(boot.directory())?)
}

pub struct Fixture<S = Journals>(pub SimNodes<Node<S>>);

impl Fixture {
    pub fn new(founders: usize, tune: fn(&mut Setup)) -> Self {
        Self::with_program(founders, move |boot| {
            let mut setup = setup_of(boot);
            tune(&mut setup);
            launch(boot, setup)
        })
    }
}

impl<S: Sharded> Fixture<S> {
    pub fn with_program(
        founders: usize,
        program: impl Fn(&Boot) -> Started<S> + Send + Sync + 'static,
    ) -> Self {
        let nodes = sim().nodes(founders, program);
        for node in nodes.all().into_iter().map(Member) {
            node.run(Node::ready).unwrap();
            node.sealed_identity();
        }
        Self(nodes)
    }

    /// Founders that wait for a restore.
    pub fn restoring(founders: usize, cluster: ClusterId) -> Self {
        Self(sim().nodes(founders, move |boot| {
            launch(boot, patient(Setup::new(cluster, boot.me(), boot.members())).restoring())
        }))
    }

    pub fn any(&self) -> Member<S> {
        Member(self.0.any())
    }

    pub fn node(&self, id: u64) -> Member<S> {
        Member(self.0.get(NodeId(id)))
    }

    pub fn join(&self) -> Member<S> {
        let node = Member(self.0.add());
        node.run(Node::ready).unwrap();
        node
    }

    /// Cuts the power, so the others meet silence and no refusal.
    pub fn kill(&self, id: u64) {
        sim().inject(Fault::PowerCut(self.node(id).0.host()));
    }

    pub fn start(&self, id: u64) {
        let node = self.node(id).0;
        sim().heal(Fault::PowerCut(node.host()));
        sim().block_on(node.started());
    }
}

/// Whether `node` has a replica of data, or a vote in the map.
pub fn is_used(layout: &Layout, node: NodeId) -> bool {
    layout.voters().contains(&node) || layout.groups().any(|(_, group)| group.members.contains(&node))
}

/// The metric `quorate_sharding_NAME`.
pub fn gauge<S: Sharded>(node: &Node<S>, name: &str) -> u64 {
    let text = node.to_prometheus();
    let line = text.lines().find(|line| line.starts_with(&format!("quorate_sharding_{name}{{"))).unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

/// One node, across its restarts.
pub struct Member<S = Journals>(pub SimNode<Node<S>>);

impl<S: Sharded> Member<S> {
    /// Runs `call` in the process of the node.
    #[track_caller]
    pub fn with<T: Debug>(&self, call: impl FnOnce(&Node<S>) -> T) -> T {
        sim().block_on(self.0.call(async |node| call(node))).unwrap()
    }

    /// Makes a request, and waits for its result.
    #[track_caller]
    pub fn run<F: Future<Output: Debug>>(&self, request: impl FnOnce(&Node<S>) -> F) -> F::Output {
        self.with(|node| sim().block_on(sim().timeout(PATIENCE, request(node))))
            .expect("the request should end")
    }

    pub fn layout(&self) -> Arc<Layout> {
        self.with(Node::layout)
    }

    #[track_caller]
    pub fn rest(&self) -> Progress {
        self.run(Node::rest).unwrap()
    }

    /// Waits until the progress and the layout satisfy `condition`.
    #[track_caller]
    pub fn await_progress(&self, what: &str, condition: impl Fn(&Progress, &Layout) -> bool) -> Progress {
        let deadline = sim().now() + PATIENCE;
        loop {
            match self.run(Node::progress) {
                Ok(progress) if condition(&progress, &self.layout()) => return progress,
                other => {
                    assert!(sim().now() < deadline, "timed out until {what}: {other:?}\n{:?}", self.layout());
                }
            }
            sleep(10 * POLL_INTERVAL);
        }
    }

    #[track_caller]
    pub fn await_hindrance(&self, hindrance: &Hindrance) -> Progress {
        self.await_progress(&hindrance.to_string(), |progress, _| progress.hindrances.contains(hindrance))
    }

    pub fn back_up(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.with(|node| node.backup_to(&mut bytes)).unwrap();
        bytes
    }

    pub fn stop_balancing(&self) {
        self.run(|node| node.set_balancing(false)).unwrap();
    }

    pub fn saved(&self) -> Option<Saved> {
        wire::decode_with_checksum(&self.0.read_file(SAVED_PATH).unwrap(), SAVED_FORMAT).ok()
    }

    pub fn sealed_identity(&self) -> u64 {
        eventually("the seal is saved", || self.saved().is_some_and(|(.., is_sealed)| is_sealed));
        let (.., identity, _) = self.saved().unwrap();
        identity.unwrap()
    }
}

impl Member {
    #[track_caller]
    pub fn append(&self, name: Name) -> Result<usize, Error> {
        self.run(|node| node.write(append(name)))
    }

    /// Appends at once to all of these journals.
    pub fn fill(&self, names: impl Iterator<Item = Name>) {
        let replies: Vec<_> = self.with(|node| names.map(|name| node.write(append(name))).collect());
        replies.into_iter().for_each(|reply| _ = reply.wait().unwrap());
    }

    #[track_caller]
    pub fn length(&self, name: Name) -> Result<usize, Error> {
        self.run(|node| node.read(name)).map(|journal| journal.len())
    }

    pub fn owner(&self, name: Name) -> GroupId {
        self.layout().shard(&key(name)).unwrap().group
    }

    /// The weight of all replicas on node `id`.
    pub fn weight_of(&self, id: u64) -> u64 {
        let layout = self.layout();
        let groups = layout.groups().filter(|(_, group)| group.members.contains(&NodeId(id)));
        groups.map(|(_, group)| group.weight).sum()
    }
}

/// Clients that write through all nodes in the background.
pub struct Load {
    history: Arc<History>,
    is_over: Arc<AtomicBool>,
    clients: SimTask<Vec<usize>>,
}

impl Load {
    const CLIENTS: usize = 3;
    const PAUSE: Duration = Duration::from_millis(300);

    pub fn names() -> impl ExactSizeIterator<Item = Name> + Clone {
        (0..ALARM).step_by(8)
    }

    /// Every journal exists before this returns, so the sizes of the shards are final.
    pub fn start(fixture: &Fixture) -> Self {
        let history = Arc::new(History::new(sim()));
        let node = fixture.node(1);
        for name in Self::names() {
            assert_eq!(sim().block_on(history.call(&node.0, Method::Write, name)), Ok(Ok(())));
        }
        eventually("the sizes are reported", || {
            node.layout().shards().map(|shard| shard.keys).sum::<u64>() == Self::names().len() as u64
        });
        let is_over = Arc::new(AtomicBool::new(false));
        let client = {
            let nodes = fixture.0.clone();
            let history = Arc::clone(&history);
            let is_over = Arc::clone(&is_over);
            async move |_: usize| Self::client(&nodes, &history, &is_over).await
        };
        let clients = sim().spawn(async move { sim().block_on(sim().concurrently(Self::CLIENTS, client)) });
        Self { history, is_over, clients }
    }

    /// Returns the number of acknowledged writes.
    async fn client(nodes: &SimNodes<Node<Journals>>, history: &History, is_over: &AtomicBool) -> usize {
        let mut written = 0;
        for name in Self::names().cycle().take_while(|_| !is_over.load(Relaxed)) {
            match history.call(&nodes.any(), Method::Write, name).await {
                Ok(Ok(())) => written += 1,
                // Only the end of the node that holds a request may fail it.
                Err(_) | Ok(Err(Error::NotApplied(Cause::Stopped))) => {}
                Ok(Err(error)) => panic!("journal {name}: {error}"),
            }
            sim().sleep(Self::PAUSE).await;
        }
        written
    }

    pub fn verify(self, node: &Member) {
        self.is_over.store(true, Relaxed);
        let written: usize = sim().block_on(self.clients).unwrap().iter().sum();
        assert!(written > 0, "the clients have written nothing");
        for name in Self::names() {
            self.history.check(name, &node.run(|node| node.read(name)).unwrap());
        }
    }
}
