//! Replicas of a CRDT.

mod copies;
mod editors;
mod handle;
mod limits;
mod queue;
mod records;
mod stalls;
mod subscriptions;
mod workload;

use std::collections::BTreeMap;

use quorate::crdt::{OrMap, PnCounter};
use quorate::driver::crdt::{Setup, SyncedCrdt};
use quorate::testing::simulation::Boot;

type Item = usize;
/// A count for each item. A change that takes effect twice shows in its count.
type Stock = OrMap<Item, crate::removable::Removable<PnCounter>>;
type Replica = SyncedCrdt<Stock>;
type Counts = BTreeMap<Item, i128>;

fn setup_of(boot: &Boot) -> Setup {
    Setup::new(boot.cluster(), boot.me(), boot.members())
}

fn counts(replica: &Replica) -> Counts {
    replica.read(|stock| stock.iter().map(|(item, count)| (*item, count.value())).collect())
}
