//! Replicas of a list, and of a map of counters.

use std::sync::Arc;
use std::time::Duration;

use super::quorate::crdt::{List, ListOp, PnCounter, RecordMap, RecordMapOp};
use super::quorate::driver::crdt::{Setup, Syncable, SyncedCrdt};
use super::quorate::id::NodeId;
use super::quorate::time::Delay;
use super::shared::{CLUSTER, members, stop};
use crate::cluster::{Boot, Fallible, Node};
use crate::history::{Item, Outcome, is_refused};

pub trait Model: Syncable {
    /// The changes for `value`, and their outcome if all succeed.
    fn changes(value: u64) -> (Vec<Self::Op>, Outcome);
    fn effects(&self) -> Vec<u64>;
}

impl Model for List<Item> {
    fn changes(value: u64) -> (Vec<Self::Op>, Outcome) {
        (vec![ListOp::Push(Item::new(value))], Outcome::Done)
    }

    fn effects(&self) -> Vec<u64> {
        self.iter().map(Item::checked).collect()
    }
}

/// Each value has a counter, which says how often the value has taken effect.
impl Model for RecordMap<u64, PnCounter> {
    fn changes(value: u64) -> (Vec<Self::Op>, Outcome) {
        let insert = RecordMapOp::Insert(value, vec![3, -2]);
        match is_refused(value) {
            true => (vec![insert, RecordMapOp::Remove(value)], Outcome::NoEffect),
            false => (vec![insert], Outcome::Done),
        }
    }

    fn effects(&self) -> Vec<u64> {
        let count = |counter: &PnCounter| usize::try_from(counter.value()).expect("no count is negative");
        self.iter().flat_map(|(value, counter)| vec![*value; count(counter)]).collect()
    }
}

pub fn list(boot: &Boot) -> Fallible<Arc<SyncedCrdt<List<Item>>>> {
    start(boot)
}

pub fn counters(boot: &Boot) -> Fallible<Arc<SyncedCrdt<RecordMap<u64, PnCounter>>>> {
    start(boot)
}

fn start<S: Model>(boot: &Boot) -> Fallible<Arc<SyncedCrdt<S>>> {
    let mut setup = Setup::new(CLUSTER, NodeId(boot.me), members(boot));
    setup.config.sync_interval = Delay::exactly(Duration::from_millis(100));
    // A low limit, so that the replicas also prune.
    setup.config.prune_after_epochs = 2;
    super::tune_crdts(&mut setup.config);
    Ok(Arc::new(setup.open(&boot.directory)?))
}

impl<S: Model> Node for SyncedCrdt<S> {
    fn submit(&self, value: u64) -> Outcome {
        let (changes, outcome) = S::changes(value);
        let result = changes.into_iter().try_for_each(|op| self.change(op).wait());
        result.map_or(Outcome::Unknown, |()| outcome)
    }

    fn effects(&self, _: u64) -> Fallible<Vec<u64>> {
        assert!(self.take_lost().is_none(), "the replica has dropped changes");
        Ok(self.read(|state| S::effects(state)))
    }

    fn stop(&self, is_graceful: bool) {
        stop!(self, is_graceful);
    }
}
