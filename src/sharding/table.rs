//! A ready state for keyed machines.

use alloc::sync::Arc;
use core::ops::Range;

use serde::Serialize;

use super::tree::{Entries, Tree};
use super::{Key, KeyRange, Measure};

/// The number of entries from which [`Table::measure`] estimates the bytes of a range.
const SAMPLES: usize = 32;

/// An ordered map with the methods that [`Keyed`](super::Keyed) needs.
///
/// A clone takes constant time and shares all memory, so it serves as the snapshot. A later change copies one path of a
/// B-tree, and no value except the one that it changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Table<V>(Tree<Key, Arc<V>>);

impl<V> Default for Table<V> {
    fn default() -> Self {
        Self(Tree::default())
    }
}

impl<V: Clone> Table<V> {
    /// The number of keys.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no key.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of `key`.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&V> {
        self.0.get(key).map(|value| &**value)
    }

    /// The value of `key`, to change it.
    pub fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        self.0.get_mut(key).map(Arc::make_mut)
    }

    /// Sets the value of `key`, and returns the previous one.
    pub fn insert(&mut self, key: Key, value: V) -> Option<V> {
        self.0.insert(key, Arc::new(value)).map(Arc::unwrap_or_clone)
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &Key) -> Option<V> {
        self.0.remove(key).map(Arc::unwrap_or_clone)
    }

    /// The entry with `rank` keys below it.
    #[must_use]
    pub fn nth(&self, rank: usize) -> Option<(&Key, &V)> {
        self.0.nth(rank).map(|(key, value)| (key, &**value))
    }

    /// All entries, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &V)> {
        self.0.iter().map(|(key, value)| (key, &**value))
    }

    /// The entries of `range`, in ascending order.
    pub fn range<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = (&'a Key, &'a V)> + use<'a, V> {
        let ranks = self.ranks(range);
        self.0.skip(ranks.start).take(ranks.len()).map(|(key, value)| (key, &**value))
    }

    /// For [`Keyed::export`](super::Keyed::export).
    pub fn export<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = (Key, V)> + use<'a, V> {
        self.range(range).map(|(key, value)| (key.clone(), value.clone()))
    }

    /// For [`Keyed::drop_range`](super::Keyed::drop_range).
    pub fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        (0..limit).map_while(|_| self.0.pop_from(&range.start, |key| range.ends_after(key))).count()
    }

    /// For [`Keyed::measure`](super::Keyed::measure). The count and the middle key are exact. The bytes are estimated from 32
    /// evenly spaced entries, so a few large values among many small ones may be missed.
    #[must_use]
    pub fn measure(&self, range: &KeyRange) -> Measure
    where
        V: Serialize,
    {
        let ranks = self.ranks(range);
        let (keys, samples) = (ranks.len(), ranks.len().min(SAMPLES));
        let sampled = (0..samples)
            .filter_map(|n| self.nth(ranks.start + keys / samples * n + keys % samples * n / samples));
        let bytes = sampled.map(|(key, value)| {
            let size = postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default());
            (key.as_bytes().len() + size.unwrap_or(0)) as u64
        });
        let bytes = bytes.sum::<u64>().saturating_mul(keys as u64) / samples.max(1) as u64;
        let middle = self.nth(ranks.start + keys / 2).filter(|_| keys > 1);
        Measure::new(keys as u64, bytes, middle.map(|(key, _)| key.clone()))
    }

    fn ranks(&self, range: &KeyRange) -> Range<usize> {
        self.0.rank(&range.start)..range.end.as_ref().map_or(self.len(), |end| self.0.rank(end))
    }
}

/// The entries of a [`Table`], in ascending order.
#[derive(Clone, Debug)]
pub struct TableEntries<V>(Entries<Key, Arc<V>>);

impl<V: Clone> IntoIterator for Table<V> {
    type Item = (Key, V);
    type IntoIter = TableEntries<V>;

    fn into_iter(self) -> TableEntries<V> {
        TableEntries(self.0.entries())
    }
}

impl<V: Clone> Iterator for TableEntries<V> {
    type Item = (Key, V);

    fn next(&mut self) -> Option<(Key, V)> {
        self.0.next().map(|(key, value)| (key, Arc::unwrap_or_clone(value)))
    }
}
