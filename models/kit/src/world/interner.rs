//! Shares equal nodes, messages and histories by their fingerprints, and notices unequal ones with one fingerprint.
//!
//! A search takes two values with one fingerprint for the same. A hand-written `Hash` that omits a field is legal, but would hide
//! states. So each value that enters or leaves a computed step is compared with the one that its worker has under that
//! fingerprint. After the search, the tables of the workers are compared with each other.

use std::any::Any;
use std::sync::Arc;

use crate::cache::{Cache, Shared, typed};
use crate::ghost_state::GhostState;
use crate::network::InFlight;
use crate::node::Frozen;
use crate::spec::{MessageOf, Spec};

pub(crate) const NODES_HASH: &str = "unequal machines and disks have different hashes";
pub(crate) const INPUTS_HASH: &str = "unequal messages, requests and timers have different hashes";
pub(crate) const HISTORIES_HASH: &str = "unequal histories have different hashes";

/// The number of entries in each generation of a worker's caches.
pub(super) const CACHE_CAPACITY: usize = 1 << 15;

/// The values that one worker has met recently.
#[derive(Default)]
pub(super) struct Interner {
    nodes: Table,
    messages: Table,
    histories: Table,
    /// Whether two unequal requests or timers had one fingerprint.
    pub(super) has_confused_causes: bool,
}

impl Interner {
    pub(super) fn node<S: Spec>(&mut self, node: Arc<Frozen<S>>) -> Arc<Frozen<S>> {
        self.nodes.share(node.fingerprint(), node)
    }

    pub(super) fn message<S: Spec>(
        &mut self,
        flying: Arc<InFlight<MessageOf<S>>>,
    ) -> Arc<InFlight<MessageOf<S>>> {
        self.messages.share(flying.fingerprint_with_origin(), flying)
    }

    pub(super) fn history<S: Spec>(
        &mut self,
        history: Arc<GhostState<S::History>>,
    ) -> Arc<GhostState<S::History>> {
        self.histories.share(history.fingerprint(), history)
    }

    /// The property that is violated if these workers have met unequal values with one fingerprint.
    pub(super) fn collision<S: Spec>(workers: &[&Self]) -> Option<&'static str> {
        let collides = |table: fn(&Self) -> &Table, is_equal: IsEqual| {
            let tables: Vec<_> = workers.iter().map(|worker| table(worker)).collect();
            has_collision(&tables, is_equal)
        };
        // A node contains its pending messages, so a message is the more exact cause.
        if workers.iter().any(|worker| worker.has_confused_causes)
            || collides(|worker| &worker.messages, is_equal::<InFlight<MessageOf<S>>>)
        {
            Some(INPUTS_HASH)
        } else if collides(|worker| &worker.nodes, is_equal::<Frozen<S>>) {
            Some(NODES_HASH)
        } else {
            collides(|worker| &worker.histories, is_equal::<GhostState<S::History>>).then_some(HISTORIES_HASH)
        }
    }
}

/// Values of one type, by their fingerprints.
#[derive(Default)]
struct Table {
    values: Cache<u64, Shared>,
    has_collision: bool,
}

impl Table {
    /// The known value that equals `value`, or else `value` itself.
    fn share<T: Any + Eq + Send + Sync>(&mut self, fingerprint: u64, value: Arc<T>) -> Arc<T> {
        let known = self.values.get_or_insert_with(fingerprint, CACHE_CAPACITY, || value.clone());
        let known: Arc<T> = typed(known);
        if Arc::ptr_eq(&known, &value) || known == value {
            return known;
        }
        self.has_collision = true;
        value
    }
}

type IsEqual = fn(&Shared, &Shared) -> bool;

fn is_equal<T: Any + Eq>(one: &Shared, other: &Shared) -> bool {
    Arc::ptr_eq(one, other) || one.downcast_ref::<T>() == other.downcast_ref::<T>()
}

/// Whether unequal values had one fingerprint, within one table or in two of them.
fn has_collision(tables: &[&Table], is_equal: IsEqual) -> bool {
    let differs_from_earlier = |at: usize| {
        tables[at].values.entries().any(|(fingerprint, value)| {
            let earlier = tables[..at].iter().find_map(|table| table.values.peek(fingerprint));
            earlier.is_some_and(|earlier| !is_equal(earlier, value))
        })
    };
    tables.iter().any(|table| table.has_collision) || (1..tables.len()).any(differs_from_earlier)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unequal_values_of_two_workers_collide() {
        let table_with = |value: u8| {
            let mut table = Table::default();
            table.share(7, Arc::new(value));
            table
        };
        assert!(!has_collision(&[&table_with(1), &Table::default(), &table_with(1)], is_equal::<u8>));
        assert!(has_collision(&[&table_with(1), &Table::default(), &table_with(2)], is_equal::<u8>));
    }
}
