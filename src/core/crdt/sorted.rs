//! A sorted map for many small entries.
//!
//! It is a tree with two levels: an index, and leaves of a few dozen entries each. Compared with a
//! `BTreeMap`, an operation touches fewer cache lines, and a map with a single entry, as in most deltas,
//! needs no allocation.

use core::borrow::Borrow;
use core::hash::{Hash, Hasher};
use core::ops::{Bound, RangeBounds};

use alloc::vec::Vec;
use smallvec::SmallVec;

/// A leaf is split when it has more entries than this. In maps above about 100,000 entries, `max_entries`
/// raises the limit.
const MAX_ENTRIES: usize = 64;
/// `get_near` compares this many keys around its guess before it falls back to a full search.
const NEAR: usize = 6;

#[derive(Clone, Debug)]
pub(super) struct SortedMap<K, V> {
    /// Sorted, and none of them empty.
    leaves: SmallVec<Leaf<K, V>, 1>,
    /// `bounds[i]` separates two leaves: it is greater than every key in leaf `i`, and at most the first key
    /// in leaf `i + 1`.
    bounds: Vec<K>,
}

/// A leaf of the map. The values are unsorted and reached through `places`, so that an insertion shifts only
/// keys and one-byte indices, and not the larger values.
#[derive(Clone, Debug)]
struct Leaf<K, V> {
    /// Ascending.
    keys: SmallVec<K, 1>,
    /// `places[i]` is the index in `values` of the value for `keys[i]`.
    places: SmallVec<u8, 16>,
    values: SmallVec<V, 1>,
}

/// The leaf and the index at which an entry is, or at which a missing key would be inserted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    leaf: usize,
    at: usize,
}

impl<K, V> Leaf<K, V> {
    #[inline]
    fn one(key: K, value: V) -> Self {
        let places = SmallVec::from([0]);
        Self { keys: SmallVec::from([key]), places, values: SmallVec::from([value]) }
    }

    fn with_capacity(entries: usize) -> Self {
        Self {
            keys: SmallVec::with_capacity(entries),
            places: SmallVec::with_capacity(entries),
            values: SmallVec::with_capacity(entries),
        }
    }

    #[inline]
    fn place(&self, at: usize) -> usize {
        self.places.get(at).map_or(usize::MAX, |place| usize::from(*place))
    }

    fn insert(&mut self, at: usize, key: K, value: V) {
        // A leaf has at most 255 entries, see `SortedMap::max_entries`.
        let place = u8::try_from(self.values.len()).unwrap_or(u8::MAX);
        self.keys.insert(at, key);
        self.places.insert(at, place);
        self.values.push(value);
    }

    #[inline]
    fn push(&mut self, key: K, value: V) {
        self.places.push(u8::try_from(self.values.len()).unwrap_or(u8::MAX));
        self.keys.push(key);
        self.values.push(value);
    }

    fn remove(&mut self, at: usize) -> (K, V) {
        let place = self.places.remove(at);
        let value = self.values.swap_remove(usize::from(place));
        // `swap_remove` has moved the last value into the freed slot, so update the index that pointed to it.
        let last = self.values.len();
        if let Some(moved) = self.places.iter_mut().find(|place| usize::from(**place) == last) {
            *moved = place;
        }
        (self.keys.remove(at), value)
    }

    /// Puts the values into the order of their keys.
    fn sort_values(&mut self) {
        for at in 0..self.values.len() {
            // The values before `at` are already sorted. If the value that we want started out there, an
            // earlier swap has moved it away, so follow the swaps to find it.
            let mut from = self.place(at);
            while from < at {
                from = self.place(from);
            }
            self.values.swap(at, from);
        }
        self.places.iter_mut().zip(0..).for_each(|(place, at)| *place = at);
    }

    /// Splits off the entries from `at` on.
    fn split_off(&mut self, at: usize) -> Self {
        self.sort_values();
        Self {
            keys: self.keys.drain(at..).collect(),
            places: self.places.drain(at..).zip(0..).map(|(_, place)| place).collect(),
            values: self.values.drain(at..).collect(),
        }
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self { leaves: SmallVec::new(), bounds: Vec::new() }
    }
}

impl<K, V> SortedMap<K, V> {
    /// A map with one entry.
    #[inline]
    pub(super) fn one(key: K, value: V) -> Self {
        Self { leaves: SmallVec::from([Leaf::one(key, value)]), bounds: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.leaves.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.leaves.iter().map(|leaf| leaf.keys.len()).sum()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.leaves.iter().flat_map(|leaf| {
            let values = leaf.places.iter().filter_map(|place| leaf.values.get(usize::from(*place)));
            leaf.keys.iter().zip(values)
        })
    }

    /// Visits all entries, in the order of their keys.
    #[inline]
    pub(super) fn for_each(&self, mut visit: impl FnMut(&K, &V)) {
        for leaf in &self.leaves {
            for (key, place) in leaf.keys.iter().zip(&leaf.places) {
                if let Some(value) = leaf.values.get(usize::from(*place)) {
                    visit(key, value);
                }
            }
        }
    }

    /// Visits all entries, in the order of their keys.
    pub(super) fn for_each_mut(&mut self, mut visit: impl FnMut(&K, &mut V)) {
        for leaf in &mut self.leaves {
            for (key, place) in leaf.keys.iter().zip(&leaf.places) {
                if let Some(value) = leaf.values.get_mut(usize::from(*place)) {
                    visit(key, value);
                }
            }
        }
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        self.leaves.into_iter().flat_map(|mut leaf| {
            leaf.sort_values();
            leaf.keys.into_iter().zip(leaf.values)
        })
    }

    /// The value at `position`, which must come from a successful `find`.
    #[inline]
    pub(super) fn at_mut(&mut self, position: Position) -> Option<&mut V> {
        let leaf = self.leaves.get_mut(position.leaf)?;
        let place = leaf.place(position.at);
        leaf.values.get_mut(place)
    }

    /// Removes the entry at a position.
    pub(super) fn remove(&mut self, Position { leaf: number, at }: Position) -> Option<(K, V)> {
        let leaf = self.leaves.get_mut(number).filter(|leaf| at < leaf.keys.len())?;
        let removed = leaf.remove(at);
        let left = leaf.keys.len();
        if left == 0 {
            self.leaves.remove(number);
            if !self.bounds.is_empty() {
                self.bounds.remove(number.saturating_sub(1));
            }
        } else if self.leaves.get(number + 1).is_some_and(|next| left + next.keys.len() <= MAX_ENTRIES / 2) {
            let mut next = self.leaves.remove(number + 1);
            self.bounds.remove(number);
            next.sort_values();
            if let Some(leaf) = self.leaves.get_mut(number) {
                let entries = next.keys.into_iter().zip(next.values);
                entries.for_each(|(key, value)| leaf.push(key, value));
            }
        }
        Some(removed)
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// The position of a key, or where it belongs.
    #[inline]
    pub(super) fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let leaf = self.bounds.partition_point(|bound| bound.borrow() <= key);
        let found = self.leaves.get(leaf).map_or(Err(0), |found| search(&found.keys, key));
        found.map(|at| Position { leaf, at }).map_err(|at| Position { leaf, at })
    }

    /// Like [`find`](Self::find), but skips the search if `key` is the greatest key or beyond it.
    #[inline]
    pub(super) fn find_from_end(&self, key: &K) -> Result<Position, Position> {
        let leaf = self.bounds.len();
        match self.leaves.last().and_then(|last| last.keys.split_last()) {
            Some((last, earlier)) if last == key => Ok(Position { leaf, at: earlier.len() }),
            Some((last, earlier)) if last < key => Err(Position { leaf, at: earlier.len() + 1 }),
            _ => self.find(key),
        }
    }

    #[inline]
    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Position { leaf, at } = self.find(key).ok()?;
        let leaf = self.leaves.get(leaf)?;
        leaf.values.get(leaf.place(at))
    }

    /// Like [`get`](Self::get), but faster if `key` is close to the key of the previous call with the same
    /// `guess`, whether or not it is in the map.
    #[inline]
    pub(super) fn get_near(&self, key: &K, guess: &mut Position) -> Option<&V> {
        let start = guess.at.saturating_sub(1);
        let keys = self.leaves.get(guess.leaf).and_then(|leaf| leaf.keys.get(start..)).unwrap_or_default();
        match keys.iter().take(NEAR).position(|other| other >= key) {
            Some(skipped) if skipped > 0 || keys.first() == Some(key) => guess.at = start + skipped,
            _ => *guess = self.find(key).unwrap_or_else(|next| next),
        }
        let leaf = self.leaves.get(guess.leaf).filter(|leaf| leaf.keys.get(guess.at) == Some(key))?;
        leaf.values.get(leaf.place(guess.at))
    }

    /// The entries whose keys are in a range. A reversed range has none.
    pub(super) fn range<Q: Ord + ?Sized>(&self, keys: impl RangeBounds<Q>) -> impl Iterator<Item = (&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Position { leaf, mut at } = match keys.start_bound() {
            Bound::Unbounded => Position { leaf: 0, at: 0 },
            Bound::Included(key) => self.find(key).unwrap_or_else(|next| next),
            Bound::Excluded(key) => {
                self.find(key).map_or_else(|next| next, |found| Position { at: found.at + 1, ..found })
            }
        };
        let entries = self.leaves.iter().skip(leaf).flat_map(move |leaf| {
            let entry = move |at| Some((leaf.keys.get(at)?, leaf.values.get(leaf.place(at))?));
            (core::mem::take(&mut at)..leaf.keys.len()).filter_map(entry)
        });
        entries.take_while(move |(key, _)| keys.contains::<Q>((*key).borrow()))
    }
}

impl<K: Ord, V: PartialEq> SortedMap<K, V> {
    /// Calls `visit` for each of our entries whose value differs in `other` or is missing there, passing the
    /// other value. Returns the entries whose keys only `other` has.
    pub(super) fn zip_differences<'a>(
        &mut self,
        other: &'a Self,
        mut visit: impl FnMut(&K, &mut V, Option<&V>),
    ) -> Vec<(&'a K, &'a V)> {
        let mut only_there = Vec::new();
        let mut theirs = Cursor { keys: &[], places: &[], values: &[], later: &other.leaves };
        for leaf in &mut self.leaves {
            let (mut keys, mut places, values) = (&*leaf.keys, &*leaf.places, &mut *leaf.values);
            // Fast path: replicas that inserted their keys in the same order have identical leaves, which we
            // can compare as plain slices.
            if theirs.peek().is_some()
                && theirs.places == places
                && theirs.keys == keys
                && theirs.values == values
            {
                theirs.keys = &[];
                continue;
            }
            while let Some(key) = keys.first() {
                while theirs.peek().is_some_and(|other| other < key) {
                    only_there.extend(theirs.next());
                }
                let common = keys.iter().zip(theirs.keys).take_while(|(here, there)| here == there).count();
                // Compare the values of the common keys in one tight loop, so that the CPU can overlap their
                // cache misses.
                for ((key, here), there) in keys.iter().zip(places).zip(theirs.skip(common)) {
                    if let Some(mine) = values.get_mut(usize::from(*here))
                        && let Some(other) = theirs.values.get(usize::from(*there))
                        && mine != other
                    {
                        visit(key, mine, Some(other));
                    }
                }
                if common == 0
                    && let Some(mine) = places.first().and_then(|here| values.get_mut(usize::from(*here)))
                {
                    visit(key, mine, None);
                }
                let _ = keys.split_off(..common.max(1));
                let _ = places.split_off(..common.max(1));
            }
        }
        while theirs.peek().is_some() {
            only_there.extend(theirs.next());
        }
        only_there
    }
}

/// A read position in a map: the remaining entries of the current leaf, and the leaves after it.
struct Cursor<'a, K, V> {
    keys: &'a [K],
    places: &'a [u8],
    values: &'a [V],
    later: &'a [Leaf<K, V>],
}

impl<'a, K, V> Cursor<'a, K, V> {
    /// The next key. Enters the next leaf if this one has ended.
    #[inline]
    fn peek(&mut self) -> Option<&'a K> {
        if self.keys.is_empty() {
            let (leaf, later) = self.later.split_first()?;
            *self = Self { keys: &leaf.keys, places: &leaf.places, values: &leaf.values, later };
        }
        self.keys.first()
    }

    /// Skips `entries` entries of the current leaf, and returns their indices into `values`.
    #[inline]
    fn skip(&mut self, entries: usize) -> &'a [u8] {
        let _ = self.keys.split_off(..entries);
        self.places.split_off(..entries).unwrap_or_default()
    }

    /// Takes the next entry of this leaf.
    #[inline]
    fn next(&mut self) -> Option<(&'a K, &'a V)> {
        let (key, place) = (self.keys.split_off_first()?, self.places.split_off_first()?);
        Some((key, self.values.get(usize::from(*place))?))
    }
}

/// Finds a key in one leaf, with two linear scans: first for its block of eight keys, then within that block.
///
/// In a large map, most keys are not in the CPU cache. A binary search would wait for each cache miss in
/// turn, whereas the reads of a linear scan overlap.
#[inline]
fn search<K: Borrow<Q>, Q: Ord + ?Sized>(keys: &[K], key: &Q) -> Result<usize, usize> {
    let block = keys.iter().step_by(8).skip(1).filter(|first| (*first).borrow() <= key).count() * 8;
    let before = keys.iter().skip(block).take(8).filter(|other| (*other).borrow() < key).count();
    let at = block + before;
    if keys.get(at).map(K::borrow) == Some(key) { Ok(at) } else { Err(at) }
}

impl<K: Ord + Clone, V> SortedMap<K, V> {
    /// The size at which a leaf is split. It grows with the number of leaves, to balance the cost of
    /// inserting into a leaf against the cost of inserting into the index.
    #[inline]
    fn max_entries(&self) -> usize {
        (self.leaves.len() / 32).clamp(MAX_ENTRIES, usize::from(u8::MAX) - 1)
    }

    /// Inserts an entry where [`find`](Self::find) says that it belongs.
    pub(super) fn insert(&mut self, Position { leaf: number, at }: Position, key: K, value: V) {
        let max = self.max_entries();
        let Some(leaf) = self.leaves.get_mut(number) else {
            return self.leaves.push(Leaf::one(key, value));
        };
        leaf.insert(at, key, value);
        if leaf.keys.len() > max {
            // If the key was appended at the very end, split off only that entry. Inserting keys in ascending
            // order then produces full leaves instead of half-empty ones.
            let is_last = number == self.bounds.len() && at + 1 == leaf.keys.len();
            let next = leaf.split_off(if is_last { at } else { leaf.keys.len() / 2 });
            if let Some(first) = next.keys.first() {
                self.bounds.insert(number, first.clone());
                self.leaves.insert(number + 1, next);
            }
        }
    }

    /// Adds an entry. Ignores it if there is one for the key. Ascending keys need no search.
    #[inline]
    pub(super) fn add(&mut self, key: K, value: V) {
        let max = self.max_entries();
        match self.leaves.last_mut().filter(|leaf| leaf.keys.last() < Some(&key)) {
            Some(leaf) if leaf.keys.len() < max => leaf.push(key, value),
            Some(_) => {
                let mut leaf = Leaf::with_capacity(max);
                self.bounds.push(key.clone());
                leaf.push(key, value);
                self.leaves.push(leaf);
            }
            None => {
                if let Err(position) = self.find(&key) {
                    self.insert(position, key, value);
                }
            }
        }
    }
}

impl<K: Ord + Clone, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        entries.into_iter().for_each(|(key, value)| map.add(key, value));
        map
    }
}

// Two maps are equal if they have the same entries, however those are divided into leaves.
impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: PartialOrd, V: PartialOrd> PartialOrd for SortedMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        self.iter().partial_cmp(other.iter())
    }
}

impl<K: Ord, V: Ord> Ord for SortedMap<K, V> {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        self.iter().cmp(other.iter())
    }
}

impl<K: Hash, V: Hash> Hash for SortedMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.iter().for_each(|entry| entry.hash(state));
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;

    /// Numbers below `upto`, in an order without pattern.
    fn numbers(upto: u64) -> impl Iterator<Item = u64> {
        (0..upto * 3).map(move |number| (number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) % upto)
    }

    #[test]
    fn it_behaves_like_a_btree_map() {
        let (mut map, mut model) = (SortedMap::default(), BTreeMap::new());
        for (step, key) in numbers(2000).chain(0..500).chain(numbers(2000)).enumerate() {
            match map.find(&key) {
                Ok(position) if step % 3 == 0 || step > 7000 => {
                    assert_eq!(map.remove(position), model.remove_entry(&key));
                }
                Ok(position) => assert_eq!(map.at_mut(position), model.get_mut(&key)),
                Err(position) => {
                    map.insert(position, key, step);
                    assert_eq!(model.insert(key, step), None);
                }
            }
            assert_eq!(map.get(&key), model.get(&key));
            if step % 100 == 0 {
                assert!(map.iter().eq(&model) && map.len() == model.len());
                assert!(map.leaves.iter().all(|leaf| (1..=MAX_ENTRIES).contains(&leaf.keys.len())));
                assert_eq!(map.bounds.len(), map.leaves.len().saturating_sub(1));
            }
        }
    }

    #[test]
    fn differences_are_found_in_equal_and_unequal_leaves() {
        let mut mine: SortedMap<_, _> = numbers(1000).map(|key| (key * 2, 0)).collect();
        for mut theirs in [mine.clone(), mine.clone().into_entries().collect()] {
            let keys: Vec<u64> = mine.iter().map(|(key, _)| *key).collect();
            *theirs.at_mut(theirs.find(&keys[100]).unwrap()).unwrap() = 1;
            theirs.remove(theirs.find(&keys[300]).unwrap());
            theirs.add(1501, 2);
            theirs.add(5000, 3);
            let mut visited = Vec::new();
            let only_there =
                mine.zip_differences(&theirs, |key, _, value| visited.push((*key, value.copied())));
            assert_eq!(visited, [(keys[100], Some(1)), (keys[300], None)]);
            assert_eq!(only_there, [(&1501, &2), (&5000, &3)]);
        }
    }

    #[test]
    fn equality_ignores_the_leaves() {
        let ascending: SortedMap<_, _> = (0..1000u64).map(|key| (key, ())).collect();
        let descending: SortedMap<_, _> = (0..1000u64).rev().map(|key| (key, ())).collect();
        assert_ne!(ascending.leaves.len(), descending.leaves.len());
        assert_eq!(ascending, descending);
    }
}
