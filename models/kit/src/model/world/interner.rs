//! Interns nodes, messages and histories by fingerprint (64-bit hash), and detects hash collisions.
//!
//! A search treats two values with the same fingerprint as equal. A hand-written `Hash` that omits a field is
//! legal Rust, but would make the search skip states. So whenever a worker thread computes a step, it
//! compares the step's inputs and results with the values that it already has under the same fingerprints.
//! After the search, the workers' tables are also compared with each other.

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

/// The number of entries in each of the two generations of a worker's caches (see `cache.rs`).
pub(super) const CACHE_CAPACITY: usize = 1 << 15;

/// The values that one worker thread has seen recently.
pub(super) struct Interner {
    /// The number of entries in each generation of each table.
    pub(super) capacity: usize,
    nodes: Table,
    messages: Table,
    histories: Table,
    /// Whether two unequal requests or timers had the same fingerprint.
    pub(super) has_confused_causes: bool,
}

impl Default for Interner {
    fn default() -> Self {
        Self {
            capacity: CACHE_CAPACITY,
            nodes: Table::default(),
            messages: Table::default(),
            histories: Table::default(),
            has_confused_causes: false,
        }
    }
}

impl Interner {
    pub(super) fn node<S: Spec>(&mut self, node: Arc<Frozen<S>>) -> Arc<Frozen<S>> {
        self.nodes.share(node.fingerprint(), node, self.capacity)
    }

    pub(super) fn message<S: Spec>(
        &mut self,
        flying: Arc<InFlight<MessageOf<S>>>,
    ) -> Arc<InFlight<MessageOf<S>>> {
        self.messages.share(flying.fingerprint_with_origin(), flying, self.capacity)
    }

    pub(super) fn history<S: Spec>(
        &mut self,
        history: Arc<GhostState<S::History>>,
    ) -> Arc<GhostState<S::History>> {
        self.histories.share(history.fingerprint(), history, self.capacity)
    }

    /// If these workers have seen unequal values with the same fingerprint, returns the name of the property
    /// to report as violated.
    pub(super) fn collision<S: Spec>(workers: &[&Self]) -> Option<&'static str> {
        let collides = |table: fn(&Self) -> &Table, is_equal: IsEqual| {
            let tables: Vec<_> = workers.iter().map(|worker| table(worker)).collect();
            has_collision(&tables, is_equal)
        };
        // Check the inputs first. A node contains the messages that it has yet to send, so a bad `Hash` for
        // messages makes nodes collide too, and blaming the node would mislead.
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
    /// Returns the interned copy of `value`, interning it if it is new. If a different value already has this
    /// fingerprint, records the collision and returns `value` itself.
    fn share<T: Any + Eq + Send + Sync>(
        &mut self,
        fingerprint: u64,
        value: Arc<T>,
        capacity: usize,
    ) -> Arc<T> {
        let known = self.values.get_or_insert_with(fingerprint, capacity, || value.clone());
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

/// Whether unequal values had the same fingerprint, either within one table or across two tables.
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
            table.share(7, Arc::new(value), CACHE_CAPACITY);
            table
        };
        assert!(!has_collision(&[&table_with(1), &Table::default(), &table_with(1)], is_equal::<u8>));
        assert!(has_collision(&[&table_with(1), &Table::default(), &table_with(2)], is_equal::<u8>));
    }
}
