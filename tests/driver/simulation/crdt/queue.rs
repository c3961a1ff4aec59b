//! A list serves as a queue under random faults, while it is packed, compacted and pruned.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use quorate::crdt::DotStore;
use quorate::driver::crdt::SyncedCrdt;
use quorate::testing::simulation::{Boot, Simulation};

use super::setup_of;
use crate::indexed::{IndexOp, IndexedList};

type Queue = SyncedCrdt<IndexedList<u64>>;

/// So many items pass through the queue in one change: enough to be packed, and for a bridge.
const BATCH: usize = 20;
/// The queue is cut to this length, behind its first item.
const LENGTH: usize = 4;
const CLIENT_PAUSE: Duration = Duration::from_secs(4);
const RECOVERY: Duration = Duration::from_secs(90);

fn start(boot: &Boot) -> Result<Queue, Box<dyn std::error::Error>> {
    let sim = boot.sim();
    let mut setup = setup_of(boot);
    let config = &mut setup.config;
    config.set_collect_after_events(32);
    config.set_max_recent_deltas(sim.vary("max_recent_deltas", config.max_recent_deltas(), &[0, 3]));
    config.set_max_log_entries(sim.vary("max_log_entries", config.max_log_entries(), &[3, 20]));
    config.prune_after_epochs = sim.vary("prune_after_epochs", config.prune_after_epochs, &[1, 2]);
    Ok(setup.open(boot.directory())?)
}

/// Of the batch, only the last item remains. The indices are valid whatever arrives before the change.
fn batch(list: &IndexedList<u64>, value: u64) -> Vec<IndexOp<u64>> {
    if list.is_empty() {
        return vec![IndexOp::Push(value)];
    }
    let trail = (0..BATCH).flat_map(|_| [IndexOp::Insert(1, value), IndexOp::Remove(2)]);
    let oldest = (LENGTH..list.len()).filter_map(|index| list.id(index)).map(IndexOp::RemoveItem);
    [IndexOp::Insert(1, value)].into_iter().chain(trail).chain(oldest).collect()
}

/// The pairs of items, in the order in which some replica has shown them.
#[derive(Default)]
struct Orders(RefCell<BTreeSet<(u64, u64)>>);

impl Orders {
    /// Returns the items, and the number of entries.
    fn check(&self, list: &IndexedList<u64>) -> (Vec<u64>, usize) {
        let mut orders = self.0.borrow_mut();
        for (index, second) in list.iter().enumerate() {
            for first in list.range(..index) {
                orders.insert((*first, *second));
                assert!(!orders.contains(&(*second, *first)), "{first} and {second} have swapped");
            }
        }
        let mut dots = Vec::new();
        list.dots(&mut dots);
        (list.iter().copied().collect(), dots.len())
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_queue_retains_its_order_and_becomes_small() {
    Simulation::new(0..6).must_reach(["batch"]).run(async |sim| {
        let nodes = sim.nodes(3, start);
        let orders = Orders::default();
        let last = Cell::new(0);
        let change = async |queue: &Queue| {
            last.set(last.get() + 1);
            if queue.change_all(queue.read(|list| batch(list, last.get()))).await.is_ok() {
                sim.count("batch");
            }
            queue.read(|list| orders.check(list));
        };
        let client = async |_| {
            while sim.faults_continue() {
                _ = nodes.any().call(&change).await;
                sim.delay(CLIENT_PAUSE).await;
            }
        };
        sim.with_faults(sim.concurrently(2, client)).await;
        sim.sleep(RECOVERY).await;

        let mut states = Vec::new();
        for node in nodes.all() {
            node.started().await;
            states.push(node.call(async |queue| queue.read(|list| orders.check(list))).await.unwrap());
        }
        states.dedup();
        assert!(matches!(&states[..], [(items, entries)] if *entries <= BATCH * items.len()), "{states:?}");
    });
}
