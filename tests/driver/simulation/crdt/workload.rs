//! Clients add and remove items under random faults, while a subscriber on each node follows the state.
//!
//! No disk rots, because a damaged replica needs an operator. Health is judged only after the faults, because it shows no hung disk.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::crdt::MapOp;
use quorate::driver::crdt::{Error, Update};
use quorate::id::NodeId;
use quorate::testing::simulation::{Boot, Fault, Sim, SimNode, SimNodes, Simulation};

use super::{Counts, Item, Replica, counts, setup_of};

const CLIENTS: usize = 3;
/// Counts all other items. Each change updates it too, so a state with a part of a change has a wrong total.
const TOTAL: Item = 0;
/// Clients remove items beyond about this number.
const STOCK: u64 = 30;
/// One in this many calls makes as many changes at once, which exceeds the smallest limits.
const BURST: u64 = 8;
const CLIENT_PAUSE: Duration = Duration::from_secs(3);
const SUBSCRIBER_PAUSE: Duration = Duration::from_secs(3);
const RECOVERY: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn acknowledged_changes_count_once_on_all_replicas() {
    let paths = ["added", "removed", "busy", "interrupted", "changed keys", "missed keys", "replaced state"];
    Simulation::new(0..24).must_reach(paths).run(async |sim| {
        crate::sites::draw_links(sim);
        let nodes = sim.nodes(sim.vary("nodes", 3, &[2, 4]), start);
        let all = nodes.all();
        let workload = Workload { sim, nodes, ledger: RefCell::default(), is_over: Cell::new(false) };
        let role = async |number: usize| match all.get(number) {
            Some(node) => workload.run_subscriber(node).await,
            None => workload.run().await,
        };
        sim.concurrently(all.len() + 1, role).await;
    });
}

fn start(boot: &Boot) -> Result<Replica, Box<dyn std::error::Error>> {
    let sim = boot.sim();
    let mut setup = setup_of(boot);
    boot.vary_limits(&mut setup.options.limits);
    setup.set_max_pending_keys(sim.vary("max_pending_keys", setup.max_pending_keys(), &[2, 5]));
    let config = &mut setup.config;
    config.set_max_recent_deltas(sim.vary("max_recent_deltas", config.max_recent_deltas(), &[0, 3]));
    config.set_max_unwritten(max_unwritten(sim).unwrap_or(config.max_unwritten()));
    config.set_max_log_entries(sim.vary("max_log_entries", config.max_log_entries(), &[3, 20]));
    config.set_collect_after_events(sim.vary(
        "collect_after_events",
        config.collect_after_events(),
        &[1, 16],
    ));
    config.prune_after_epochs = sim.vary("prune_after_epochs", config.prune_after_epochs, &[1, 2]);
    config.fan_out = sim.vary("fan_out", config.fan_out, &[1]);
    Ok(setup.open(boot.directory())?)
}

/// `None` for the default.
fn max_unwritten(sim: Sim) -> Option<usize> {
    sim.vary("max_unwritten", None, &[Some(1), Some(3)])
}

struct Workload {
    sim: Sim,
    nodes: SimNodes<Replica>,
    ledger: RefCell<Ledger>,
    is_over: Cell<bool>,
}

impl Workload {
    async fn run(&self) {
        let sim = self.sim;
        sim.with_faults(sim.concurrently(CLIENTS, async |_| self.run_client().await)).await;
        // No further change helps the replicas to converge.
        self.converge().await;
        for node in self.nodes.all() {
            let change = async || node.call(async |replica| self.change(node.id(), replica, 1).await).await;
            let mut results = change().await;
            // Equal states may still be collecting garbage, and one such write fills the smallest `max_unwritten`. It ends soon.
            if max_unwritten(sim) == Some(1) && results == Ok(vec![Err(Error::Busy)]) {
                sim.sleep(POLL_INTERVAL).await;
                results = change().await;
            }
            assert_eq!(results, Ok(vec![Ok(())]), "{node:?} refuses a change after the faults");
            self.converge().await;
        }
        let before = self.converge().await;
        sim.inject(Fault::Blackout);
        sim.heal(Fault::Blackout);
        assert_eq!(self.converge().await, before, "a blackout has changed the state");
        self.is_over.set(true);
    }

    async fn run_client(&self) {
        while self.sim.faults_continue() {
            let node = self.nodes.any();
            let count = if self.sim.one_in(BURST) { BURST } else { 1 };
            _ = node.call(async |replica| self.change(node.id(), replica, count).await).await;
            self.sim.delay(CLIENT_PAUSE).await;
        }
    }

    /// Submits `count` changes at once, and judges their replies.
    async fn change(&self, node: NodeId, replica: &Replica, count: u64) -> Vec<Result<(), Error>> {
        let state = self.read(node, replica);
        let submit = |_| {
            let candidate = state.keys().nth(self.sim.random(STOCK / 2..STOCK).try_into().unwrap());
            let change = self.ledger.borrow_mut().begin(candidate.copied());
            (change, replica.change_all(change.operations()))
        };
        let mut results = Vec::new();
        for (change, reply) in (0..count).map(submit).collect::<Vec<_>>() {
            let result = reply.await;
            self.sim.count(match (result, change) {
                (Ok(()), Change::Add(_)) => "added",
                (Ok(()), Change::Remove(_)) => "removed",
                (Err(Error::Busy), _) => "busy",
                (Err(Error::Stopped), _) => "stopped",
                (Err(Error::Interrupted), _) => "interrupted",
                (Err(error), _) => panic!("{change:?} is valid, but: {error}"),
            });
            self.ledger.borrow_mut().end(node, change, result);
            self.read(node, replica);
            results.push(result);
        }
        results
    }

    fn read(&self, node: NodeId, replica: &Replica) -> Counts {
        let state = counts(replica);
        self.ledger.borrow_mut().check(node, &state);
        state
    }

    async fn run_subscriber(&self, node: &SimNode<Replica>) {
        while !self.is_over.get() {
            node.started().await;
            _ = node.call(async |replica| self.follow(node.id(), replica).await).await;
            self.sim.delay(SUBSCRIBER_PAUSE).await;
        }
    }

    /// Maintains a view by reading only what the updates name. It must equal the state after each update, and without one.
    async fn follow(&self, node: NodeId, replica: &Replica) {
        let updates = replica.subscribe();
        let mut view = self.read(node, replica);
        while !self.is_over.get() {
            self.sim.delay(SUBSCRIBER_PAUSE).await;
            let update = self.sim.timeout(SUBSCRIBER_PAUSE, updates.recv_async()).await;
            let state = self.read(node, replica);
            match update.as_ref().and_then(Option::as_ref) {
                Some(Update::Changed(items)) => {
                    self.sim.count("changed keys");
                    assert!(items.is_sorted_by(|first, second| first < second), "{items:?} do not ascend");
                    view.retain(|item, _| !items.contains(item));
                    view.extend(state.iter().filter(|(item, _)| items.contains(item)));
                }
                Some(gap @ (Update::Missed { .. } | Update::Replaced)) => {
                    self.sim.count(if *gap == Update::Replaced { "replaced state" } else { "missed keys" });
                    view.clone_from(&state);
                }
                Some(other) => panic!("{node} reports {other:?}, but no backup was restored"),
                None => {}
            }
            assert_eq!(view, state, "the subscription at {node} has a silent gap before {update:?}");
            if update == Some(None) {
                return;
            }
        }
    }

    /// Waits until all nodes are healthy and have one state.
    async fn converge(&self) -> Counts {
        let deadline = self.sim.now() + RECOVERY;
        loop {
            self.sim.sleep(POLL_INTERVAL).await;
            let mut states = Vec::new();
            for node in self.nodes.all() {
                node.started().await;
                let state = node.call(async |replica| (is_healthy(replica), self.read(node.id(), replica)));
                states.push(state.await.unwrap_or_default());
            }
            states.dedup();
            if let [(true, state)] = &states[..] {
                return state.clone();
            }
            assert!(self.sim.now() < deadline, "the replicas are unhealthy, or do not converge: {states:?}");
        }
    }
}

fn is_healthy(replica: &Replica) -> bool {
    let health = replica.health();
    health.is_running() && health.peers.iter().all(|peer| peer.is_connected)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Add(Item),
    Remove(Item),
}

impl Change {
    const fn operations(self) -> [MapOp<Item, i64>; 2] {
        match self {
            Self::Add(item) => [MapOp::Update(item, 1), MapOp::Update(TOTAL, 1)],
            Self::Remove(item) => [MapOp::Remove(item), MapOp::Update(TOTAL, -1)],
        }
    }
}

/// What the callers were told. Each item is added once, and removed at most once.
#[derive(Default)]
struct Ledger {
    last_item: Item,
    /// The changes that were submitted, and not refused.
    possible: BTreeSet<Change>,
    shown: BTreeMap<NodeId, Shown>,
}

/// What one node has acknowledged, or shown to a reader. All of it is durable there.
#[derive(Default)]
struct Shown {
    present: BTreeSet<Item>,
    removed: BTreeSet<Item>,
}

impl Ledger {
    /// Removes `candidate` unless another client may have done so, and otherwise adds a new item.
    fn begin(&mut self, candidate: Option<Item>) -> Change {
        let removal = candidate.map(Change::Remove).filter(|removal| !self.possible.contains(removal));
        self.last_item += 1;
        let change = removal.unwrap_or(Change::Add(self.last_item));
        self.possible.insert(change);
        change
    }

    fn end(&mut self, node: NodeId, change: Change, result: Result<(), Error>) {
        let shown = self.shown.entry(node).or_default();
        match (result, change) {
            (Ok(()), Change::Add(item)) => _ = shown.present.insert(item),
            (Ok(()), Change::Remove(item)) => _ = shown.removed.insert(item),
            (Err(Error::Interrupted), _) => {}
            (Err(_), _) => _ = self.possible.remove(&change),
        }
    }

    fn check(&mut self, node: NodeId, state: &Counts) {
        let shown = self.shown.entry(node).or_default();
        let mut present = BTreeSet::new();
        for (item, count) in state.range(TOTAL + 1..) {
            assert_eq!(*count, 1, "item {item} does not count once at {node}");
            assert!(self.possible.contains(&Change::Add(*item)), "{node} has the refused item {item}");
            assert!(!shown.removed.contains(item), "the removed item {item} is back at {node}");
            present.insert(*item);
        }
        for item in shown.present.difference(&present) {
            assert!(
                self.possible.contains(&Change::Remove(*item)),
                "{node} lacks item {item}, which nobody removed"
            );
            shown.removed.insert(*item);
        }
        let total = state.get(&TOTAL).copied().unwrap_or(0);
        assert_eq!(total, present.len() as i128, "{node} has a part of a change, or counts one twice");
        shown.present = present;
    }
}
