//! Clients write and read under random faults, while shards split, merge and move, and nodes join and are lost.
//!
//! No disk rots, and no group loses a majority of its disks: `disasters.rs` does that. After the faults, each observer must see
//! a sound cluster with all its margins.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use quorate::driver::sharding::{Error, Hindrance, Setup};
use quorate::replicated::Cause;
use quorate::sharding::{Key, Layout, MAP};
use quorate::testing::simulation::{Boot, FaultMix, Sim, SimNode, SimNodes, Simulation};

use super::fixture::gauge;
use super::history::{History, Method};
use super::journals::{Name, Node, WEIGHT, key};

const CLIENTS: usize = 4;
const NAMES: [Name; 6] = [20, 60, 100, 140, 180, 220];
const METHODS: [Method; 8] = {
    use Method::{Read, ReadCaughtUp, ReadHere, Write, WriteHere};
    [Write, Write, Write, WriteHere, Read, Read, ReadHere, ReadCaughtUp]
};
/// The requests of one client at once. The largest burst exceeds the smallest `max_pending_requests`.
const BURSTS: [usize; 5] = [1, 1, 1, 2, 8];
const CLIENT_PAUSE: Duration = Duration::from_secs(2);
const OPERATOR_PAUSE: Duration = Duration::from_secs(4);
const FAULT_PERIOD: Duration = Duration::from_secs(20);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn each_key_is_linearizable() {
    let paths = [
        "unknown, and applied",
        "unknown, and not applied",
        "too many requests",
        "redirected",
        "split",
        "merge",
        "move",
        "a node joins",
        "a node is lost",
        "sharding: an attempt meets a move",
        "sharding: a late answer",
        "sharding: another cluster is rejected",
        "sharding: a replica is deleted",
    ];
    Simulation::new(0..12).must_reach(paths).run(async |sim| {
        crate::sites::draw_links(sim);
        let workload = Workload::found(sim).await;
        let work = sim.concurrently(CLIENTS + 2, async |role| match role {
            0 => workload.change_nodes().await,
            1 => workload.arrange_shards().await,
            _ => workload.run_client().await,
        });
        sim.with_fault_mix(FaultMix::default().lasting(FAULT_PERIOD), work).await;
        workload.check_recovery().await;
        workload.check_observers().await;
        workload.check_history().await;
    });
}

/// What happens to the nodes in one run.
#[derive(Clone, Copy, PartialEq)]
enum Plot {
    Steady,
    /// A node joins.
    Growth,
    /// A node joins, and a founder is lost.
    Replacement,
    /// A second cluster takes addresses of the first. No node joins, since it would adopt the cluster that answers first.
    Twin,
}

impl Plot {
    fn of(sim: Sim) -> Self {
        match sim.seed() % 4 {
            0 => Self::Steady,
            1 => Self::Growth,
            2 => Self::Replacement,
            _ => Self::Twin,
        }
    }

    /// Five founders give the map more voters than its minimum.
    fn founders(sim: Sim) -> usize {
        if matches!(sim.seed() % 12, 4 | 6) { 5 } else { 3 }
    }

    /// With fewer replicas than nodes, requests travel between nodes.
    fn replicas(sim: Sim) -> usize {
        if Self::of(sim) == Self::Replacement { 3 } else { sim.vary("goals.replicas", 2, &[1, 3]) }
    }
}

fn start(boot: &Boot) -> Result<Node, Box<dyn std::error::Error>> {
    let sim = boot.sim();
    let mut setup = Setup::from(boot.service_setup());
    setup.goals.replicas = Plot::replicas(sim);
    setup.goals.min_shard_weight =
        sim.vary("goals.min_shard_weight", setup.goals.min_shard_weight, &[WEIGHT]);
    let timing = &mut setup.timing;
    let seconds = |name, default, others: [u64; 2]| sim.vary(name, default, &others.map(Duration::from_secs));
    timing.request_timeout = seconds("timing.request_timeout", timing.request_timeout, [1, 3]);
    timing.down_after = seconds("timing.down_after", timing.down_after, [2, 4]);
    timing.stuck_after = seconds("timing.stuck_after", timing.stuck_after, [3, 5]);
    timing.chunk_bytes = sim.vary("timing.chunk_bytes", timing.chunk_bytes, &[1, 64]);
    timing.copy_bytes_per_second =
        sim.vary("timing.copy_bytes_per_second", timing.copy_bytes_per_second, &[500]);
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    Ok(setup.start(boot.directory())?)
}

struct Workload {
    sim: Sim,
    nodes: SimNodes<Node>,
    twin: Option<SimNodes<Node>>,
    history: History,
    /// No shard may ever start at one of these keys.
    refused_splits: Mutex<BTreeSet<Key>>,
}

impl Workload {
    async fn found(sim: Sim) -> Self {
        let nodes = sim.nodes(Plot::founders(sim), start);
        let twin = (Plot::of(sim) == Plot::Twin).then(|| nodes.twin());
        for node in twin.iter().chain([&nodes]).flat_map(SimNodes::all) {
            assert_eq!(node.call(async |node| node.ready().await).await, Ok(Ok(())));
        }
        let is_balancing = sim.vary("balancing", true, &[false]);
        nodes.retry(async |node| node.set_balancing(is_balancing).await).await;
        Self { sim, nodes, twin, history: History::new(sim), refused_splits: Mutex::default() }
    }

    async fn run_client(&self) {
        while self.sim.faults_continue() {
            let node = self.nodes.any();
            let request = async |_| match self
                .history
                .call(&node, self.sim.pick(&METHODS), self.sim.pick(&NAMES))
                .await
            {
                Ok(Ok(())) => self.sim.count("answered"),
                Ok(Err(Error::NotApplied(Cause::Full))) => self.sim.count("too many requests"),
                Ok(Err(Error::Moved(_))) => self.sim.count("redirected"),
                _ => {}
            };
            self.sim.concurrently(self.sim.pick(&BURSTS), request).await;
            self.sim.delay(CLIENT_PAUSE).await;
        }
    }

    async fn arrange_shards(&self) {
        for turn in (0_u32..).take_while(|_| self.sim.faults_continue()) {
            _ = self.nodes.any().call(async |node| self.arrange(node, turn).await).await;
            self.sim.delay(OPERATOR_PAUSE).await;
        }
    }

    /// Makes one request of an operator.
    async fn arrange(&self, node: &Node, turn: u32) -> Result<(), Error> {
        let layout = node.layout();
        self.check_boundaries(&layout);
        let name = self.sim.pick(&NAMES);
        let Some(shard) = layout.shard(&key(name)) else { return Ok(()) };
        let act = self.sim.pick(&["split", "merge", "move", "move"]);
        match act {
            // Neither the planner nor another turn splits at this key.
            "split" => {
                self.split(node, Key::ordered([&[name + 1][..], &turn.to_be_bytes()].concat())).await?;
            }
            "merge" => node.merge(shard.range.start.clone()).await?,
            _ => {
                node.move_shard(
                    key(name),
                    self.sim.pick(&Vec::from_iter(layout.groups().map(|(group, _)| group))),
                )
                .await?;
            }
        }
        self.sim.count(act);
        Ok(())
    }

    async fn split(&self, node: &Node, at: Key) -> Result<(), Error> {
        let result = node.split(at.clone()).await;
        if !matches!(result, Ok(()) | Err(Error::Unknown(_))) {
            self.refused_splits.lock().unwrap().insert(at);
        }
        result
    }

    async fn change_nodes(&self) {
        let plot = Plot::of(self.sim);
        if !matches!(plot, Plot::Growth | Plot::Replacement) {
            return;
        }
        let founder = self.nodes.any();
        self.sim.delay(FAULT_PERIOD / 2).await;
        _ = self.nodes.add();
        self.sim.count("a node joins");
        if plot == Plot::Replacement {
            self.sim.delay(FAULT_PERIOD / 2).await;
            founder.destroy();
            self.sim.count("a node is lost");
            self.nodes.retry(async |node| node.remove(founder.id()).await).await;
        }
    }
}

/// The claims.
impl Workload {
    /// The cluster comes to rest, and each node is healthy and serves each key.
    async fn check_recovery(&self) {
        let size = self.nodes.all().len();
        for node in self.nodes.all() {
            self.eventually(async || node.call(async |node| check_health(node, size).await).await.unwrap())
                .await;
            for name in NAMES {
                self.eventually(async || self.write(&node, name).await).await;
            }
        }
    }

    /// No alert remains, and the cluster survives as many failures as before.
    async fn check_observers(&self) {
        for node in self.nodes.all() {
            self.eventually(async || node.call(async |node| check_alerts(node).await).await.unwrap()).await;
            self.eventually(async || {
                node.call(async |node| self.check_margins(&node.layout())).await.unwrap()
            })
            .await;
        }
    }

    fn check_margins(&self, layout: &Layout) -> Result<(), String> {
        let has_voters = layout.voters().len() >= Plot::founders(self.sim);
        let has_replicas = layout.groups().all(|(_, group)| group.members.len() >= Plot::replicas(self.sim));
        if has_voters && has_replicas {
            Ok(())
        } else {
            Err(format!("voters or replicas are missing: {layout:?}"))
        }
    }

    async fn write(&self, node: &SimNode<Node>, name: Name) -> Result<(), String> {
        let result = self.history.call(node, Method::Write, name).await.unwrap();
        result.map_err(|error| format!("{node:?} cannot write {name}: {error}"))
    }

    async fn eventually(&self, check: impl AsyncFn() -> Result<(), String>) {
        const RECOVERY: Duration = Duration::from_secs(90);
        const PAUSE: Duration = Duration::from_millis(250);

        let deadline = self.sim.now() + RECOVERY;
        while let Err(problem) = check().await {
            assert!(self.sim.now() < deadline, "no recovery after the faults: {problem}");
            self.sim.sleep(PAUSE).await;
        }
    }

    async fn check_history(&self) {
        self.nodes.any().call(async |node| self.check_boundaries(&node.layout())).await.unwrap();
        for name in NAMES {
            self.history.check(name, &self.nodes.retry(async |node| node.read(name).await).await);
            if let Some(twin) = &self.twin {
                let journal = twin.retry(async |node| node.read(name).await).await;
                assert!(journal.is_empty(), "writes have reached another cluster: {journal:?}");
            }
        }
    }

    fn check_boundaries(&self, layout: &Layout) {
        let refused = self.refused_splits.lock().unwrap();
        let shard = layout.shards().find(|shard| refused.contains(&shard.range.start));
        assert_eq!(shard, None, "a refused split has run");
    }
}

/// Checks the alerts of the runbook at `node`, and the report for operators.
async fn check_alerts(node: &Node) -> Result<(), String> {
    let sound = [
        ("shards_unavailable", 0),
        ("nodes_down", 0),
        ("nodes_unreachable", 0),
        ("reaches_map", 1),
        ("ready", 1),
    ];
    if let Some((name, value)) = sound.into_iter().find(|(name, value)| gauge(node, name) != *value) {
        return Err(format!("{name} is not {value} at {node:?}"));
    }
    let progress = node.progress().await.map_err(|error| error.to_string())?;
    // A few journals cannot spread evenly.
    let is_quiet = progress.hindrances.iter().all(|it| matches!(it, Hindrance::Indivisible(_)));
    let is_current = node.layout().epoch() >= progress.epoch;
    if is_quiet && is_current && progress.obstacles.is_empty() {
        Ok(())
    } else {
        Err(format!("{node:?}: {progress}"))
    }
}

/// Checks that the cluster is at rest with `size` nodes, and that `node` has the replicas of the layout, all ready.
async fn check_health(node: &Node, size: usize) -> Result<(), String> {
    let progress = node.progress().await.map_err(|error| format!("{node:?} finds no map: {error}"))?;
    let layout = node.layout();
    let health = node.health();
    let is_whole = progress.down.is_empty() && progress.halted.is_empty() && layout.nodes().count() == size;
    let assigned = layout.groups().filter(|(_, group)| group.members.contains(&node.id())).map(|(id, _)| id);
    let has_replicas = assigned.eq(health.iter().map(|(group, _)| *group).filter(|group| *group != MAP));
    if progress.is_at_rest() && is_whole && has_replicas && health.iter().all(|(_, it)| it.is_ready()) {
        return Ok(());
    }
    let replicas: Vec<_> = health.iter().map(|(group, health)| format!("{group}: {health}")).collect();
    Err(format!("{progress}\n{}\n{layout:?}", replicas.join("\n")))
}
