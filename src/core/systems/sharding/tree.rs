//! An ordered map whose clones share their memory: a sorted [`Sequence`] of keys and values.

use core::fmt;
use core::hash::{Hash, Hasher};

use crate::sequence::{Sequence, Snapshot};

/// A copy-on-write ordered map. Cloning takes constant time, and a later change copies only the tree nodes on
/// the path to the changed entry.
#[derive(Clone)]
pub(super) struct Tree<K, V>(Sequence<(K, V), K>);

/// The entries of a tree in ascending order.
pub(super) type Entries<K, V> = Snapshot<(K, V), K>;

impl<K, V> Tree<K, V> {
    /// Creates an empty tree that sums `weigh` over its entries. A change through [`get_mut`](Self::get_mut)
    /// must not change the weight of the entry, because the sums are not updated.
    pub(super) fn weighing(weigh: fn(&(K, V)) -> u64) -> Self {
        Self(Sequence::weighing(weigh))
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn nth(&self, rank: usize) -> Option<&(K, V)> {
        self.0.get(rank)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.0.all()
    }

    /// The entries from position `rank` on.
    pub(super) fn skip(&self, rank: usize) -> impl Iterator<Item = &(K, V)> + use<'_, K, V> {
        self.0.iter(rank..self.len())
    }

    pub(super) fn entries(&self) -> Entries<K, V> {
        self.0.snapshot()
    }
}

impl<K: Ord + Clone, V: Clone> Tree<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.nth(self.rank(key)).filter(|(it, _)| it == key).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(self.rank(key)).filter(|(it, _)| it == key).map(|(_, value)| value)
    }

    /// The number of keys below `key`.
    pub(super) fn rank(&self, key: &K) -> usize {
        self.0.rank(|it| it < key)
    }

    /// The total weight of the entries below `key`, or of all entries if `key` is `None`.
    pub(super) fn weight_below(&self, key: Option<&K>) -> u64 {
        self.0.weight_before(key.map_or(self.len(), |key| self.rank(key)))
    }

    /// The entries from `key` on.
    pub(super) fn starting_at<'a>(&'a self, key: &K) -> impl Iterator<Item = &'a (K, V)> + use<'a, K, V> {
        self.skip(self.rank(key))
    }

    /// The last entry below `key`.
    pub(super) fn below(&self, key: &K) -> Option<&(K, V)> {
        self.nth(self.rank(key).checked_sub(1)?)
    }

    /// The last entry at or below `key`.
    pub(super) fn floor(&self, key: &K) -> Option<&(K, V)> {
        let rank = self.rank(key);
        self.nth(rank).filter(|(it, _)| it == key).or_else(|| self.nth(rank.checked_sub(1)?))
    }

    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let rank = self.rank(&key);
        if self.nth(rank).is_some_and(|(it, _)| *it == key) {
            return Some(self.0.replace(rank, (key, value)).1);
        }
        self.0.insert(rank, (key, value));
        None
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        self.pop_from(key, |found| found == key)
    }

    /// Removes the first entry from `start` on, if `is_wanted` accepts its key.
    pub(super) fn pop_from(&mut self, start: &K, is_wanted: impl FnOnce(&K) -> bool) -> Option<V> {
        let rank = self.rank(start);
        let (key, _) = self.nth(rank)?;
        is_wanted(key).then(|| self.0.remove(rank).1)
    }
}

impl<K, V> Default for Tree<K, V> {
    fn default() -> Self {
        Self::weighing(|_| 0)
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for Tree<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for Tree<K, V> {}

impl<K: Hash, V: Hash> Hash for Tree<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.iter().for_each(|entry| entry.hash(state));
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Tree<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(key, value)| (key, value))).finish()
    }
}
