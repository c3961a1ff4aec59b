//! Joins that report which keys they change, so that an application redraws or notifies only these.

use alloc::vec::Vec;

use super::kernel::History;
use super::{Crdt, Delta, DotStore, Join, JoinError, Patch, Scope};

/// A type whose parts have keys: the keys of a map, the elements of a set, the items of a list, or the fields of a record.
pub trait Keys: DotStore {
    /// Names a part.
    type Key;

    /// The keys below which [`DotStore::join`] would insert or remove an entry: each once, in ascending order.
    fn changed_keys(&self, other: &Self, join: &Join<'_>) -> Vec<Self::Key>;
}

impl<S: DotStore> Crdt<S> {
    /// The keys that `delta` will change in a part of the state, such as `|board| &board.cards`. Call it before the
    /// [join](Self::join). The rules are those of [`join_reporting`](Self::join_reporting).
    pub fn keys_changed_by<P: Keys>(&self, delta: &Delta<S>, part: impl Fn(&S) -> &P) -> Vec<P::Key> {
        self.changed(part(&self.store), part(&delta.store), &delta.history, Scope::Delta)
    }

    fn changed<P: Keys>(&self, mine: &P, other: &P, theirs: &History, scope: Scope) -> Vec<P::Key> {
        if self.seen().is_superset(&theirs.seen) {
            return Vec::new();
        }
        mine.changed_keys(other, &Join::new(Some(&self.history), theirs, scope))
    }
}

impl<S: Keys> Crdt<S> {
    /// As [`join`](Self::join), and returns the keys that were inserted, changed or removed, in ascending order.
    ///
    /// No changed key is missing, and a repeated delta reports none. A reported key may read as before: its value was written again,
    /// or the change lost against a concurrent one, or a tombstone was collected.
    pub fn join_reporting(&mut self, delta: &Delta<S>) -> Vec<S::Key> {
        let keys = self.keys_changed_by(delta, |store| store);
        self.join(delta);
        keys
    }

    /// As [`merge`](Self::merge), and [returns the changed keys](Self::join_reporting).
    ///
    /// # Errors
    /// As for `merge`.
    pub fn merge_reporting(&mut self, other: &Self) -> Result<Vec<S::Key>, JoinError> {
        let keys = self.changed(&self.store, &other.store, &other.history, Scope::States);
        self.merge(other).map(|_| keys)
    }

    /// As [`join_patch`](Self::join_patch), and [returns the changed keys](Self::join_reporting).
    ///
    /// # Errors
    /// As for `join_patch`.
    pub fn join_patch_reporting(&mut self, patch: &Patch<S>) -> Result<Vec<S::Key>, JoinError> {
        patch.check(self)?;
        self.merge_reporting(&patch.rest)
    }
}
