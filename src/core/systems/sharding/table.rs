//! `Table`, an ordered map that a `Keyed` state machine can use as its state.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::hash::{Hash, Hasher};
use core::ops::Range;

use super::tree::{Entries, Tree};
use super::{Key, KeyRange, Measure};
use crate::replicated::Data;

/// The maximum length of `Table::unweighed`. We cannot compute a value's new size in `get_mut`, because the
/// caller changes it afterwards, so we do that once this many other keys have been changed.
const UNWEIGHED_MAX: usize = 16;

/// An ordered map with the methods that [`Keyed`](super::Keyed) needs.
///
/// A clone takes constant time and shares all memory, so it serves as the snapshot. A later change copies one path of a
/// B-tree, and no value except the one that it changes.
#[derive(Clone, Debug)]
pub struct Table<V> {
    tree: Tree<Key, Weighed<V>>,
    /// The keys of the latest calls to `get_mut`, oldest first. The sizes that `tree` records for them may be
    /// outdated.
    unweighed: VecDeque<Key>,
}

#[derive(Clone, Debug)]
struct Weighed<V> {
    value: Arc<V>,
    bytes: u64,
}

impl<V> Weighed<V> {
    fn into_value(self) -> V
    where
        V: Clone,
    {
        Arc::unwrap_or_clone(self.value)
    }
}

fn bytes_of<V: Data>(key: &Key, value: &V) -> u64 {
    let size = postcard::serialized_size(value).ok();
    // Postcard cannot encode every type, for example one with `serde(flatten)`. Fall back to the size in
    // CBOR.
    #[cfg(feature = "cbor")]
    let size = size.or_else(|| Some(crate::wire::Encoding::SelfDescribing.encode(value).ok()?.len()));
    (key.as_bytes().len() + size.unwrap_or(0)) as u64
}

impl<V> Default for Table<V> {
    fn default() -> Self {
        Self { tree: Tree::weighing(|(_, it): &(Key, Weighed<V>)| it.bytes), unweighed: VecDeque::new() }
    }
}

impl<V: PartialEq> PartialEq for Table<V> {
    fn eq(&self, other: &Self) -> bool {
        let (ours, theirs) = (self.tree.iter(), other.tree.iter());
        ours.map(|(key, it)| (key, &it.value)).eq(theirs.map(|(key, it)| (key, &it.value)))
    }
}

impl<V: Eq> Eq for Table<V> {}

impl<V: Hash> Hash for Table<V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.tree.len().hash(state);
        self.tree.iter().for_each(|(key, it)| (key, &it.value).hash(state));
    }
}

impl<V: Clone> Table<V> {
    /// The number of keys.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.tree.len()
    }

    /// Whether there is no key.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of `key`.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&V> {
        self.tree.get(key).map(|it| &*it.value)
    }

    /// The value of `key`, to change it. The table weighs it again once 16 other values have changed this way.
    pub fn get_mut(&mut self, key: &Key) -> Option<&mut V>
    where
        V: Data,
    {
        self.unweighed.retain(|it| it != key);
        if self.unweighed.len() == UNWEIGHED_MAX
            && let Some(oldest) = self.unweighed.pop_front()
            && let Some(it) = self.tree.get(&oldest)
        {
            let bytes = bytes_of(&oldest, &*it.value);
            if bytes != it.bytes {
                let value = Arc::clone(&it.value);
                self.tree.insert(oldest, Weighed { value, bytes });
            }
        }
        let entry = self.tree.get_mut(key)?;
        self.unweighed.push_back(key.clone());
        Some(Arc::make_mut(&mut entry.value))
    }

    /// Sets the value of `key`, and returns the previous one. It weighs the value, by one pass of serde over it.
    pub fn insert(&mut self, key: Key, value: V) -> Option<V>
    where
        V: Data,
    {
        let bytes = bytes_of(&key, &value);
        self.tree.insert(key, Weighed { value: Arc::new(value), bytes }).map(Weighed::into_value)
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &Key) -> Option<V> {
        self.tree.remove(key).map(Weighed::into_value)
    }

    /// The entry with `rank` keys below it.
    #[must_use]
    pub fn nth(&self, rank: usize) -> Option<(&Key, &V)> {
        self.tree.nth(rank).map(|(key, it)| (key, &*it.value))
    }

    /// All entries, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &V)> {
        self.tree.iter().map(|(key, it)| (key, &*it.value))
    }

    /// The entries of `range`, in ascending order.
    pub fn range<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = (&'a Key, &'a V)> + use<'a, V> {
        let ranks = self.ranks(range);
        self.tree.skip(ranks.start).take(ranks.len()).map(|(key, it)| (key, &*it.value))
    }

    /// For [`Keyed::export`](super::Keyed::export).
    pub fn export<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = (Key, V)> + use<'a, V> {
        self.range(range).map(|(key, value)| (key.clone(), value.clone()))
    }

    /// For [`Keyed::drop_range`](super::Keyed::drop_range).
    pub fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        (0..limit).map_while(|_| self.tree.pop_from(&range.start, |key| range.ends_after(key))).count()
    }

    /// For [`Keyed::measure`](super::Keyed::measure). It is exact, and takes logarithmic time. The bytes are those of the keys,
    /// and of the values in postcard.
    #[must_use]
    pub fn measure(&self, range: &KeyRange) -> Measure
    where
        V: Data,
    {
        let ranks = self.ranks(range);
        let (keys, below) = (ranks.len(), self.tree.weight_below(Some(&range.start)));
        let mut bytes = self.tree.weight_below(range.end.as_ref()).saturating_sub(below);
        for key in self.unweighed.iter().filter(|key| range.contains(key)) {
            bytes = self.tree.get(key).map_or(bytes, |it| bytes - it.bytes + bytes_of(key, &*it.value));
        }
        let middle = self.nth(ranks.start + keys / 2).filter(|_| keys > 1);
        Measure::new(keys as u64, bytes, middle.map(|(key, _)| key.clone()))
    }

    fn ranks(&self, range: &KeyRange) -> Range<usize> {
        self.tree.rank(&range.start)..range.end.as_ref().map_or(self.len(), |end| self.tree.rank(end))
    }
}

/// The entries of a [`Table`], in ascending order.
#[derive(Clone, Debug)]
pub struct TableEntries<V>(Entries<Key, Weighed<V>>);

impl<V: Clone> IntoIterator for Table<V> {
    type Item = (Key, V);
    type IntoIter = TableEntries<V>;

    fn into_iter(self) -> TableEntries<V> {
        TableEntries(self.tree.entries())
    }
}

impl<V: Clone> Iterator for TableEntries<V> {
    type Item = (Key, V);

    fn next(&mut self) -> Option<(Key, V)> {
        self.0.next().map(|(key, value)| (key, value.into_value()))
    }
}
