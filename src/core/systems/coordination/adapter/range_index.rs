//! An index from keys to the watchers that may be interested in them. We file each watched range under the
//! prefix that all its keys share. A query then needs one look-up per distinct prefix length, however many
//! watchers there are.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::WatchId;
use crate::coordination::keyspace::KeyRange;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct RangeIndex {
    keys: Buckets,
    /// The watchers of key ranges, by the length of the range's common prefix and then by that prefix.
    ranges: BTreeMap<usize, Buckets>,
}

type Buckets = BTreeMap<Vec<u8>, BTreeSet<WatchId>>;

impl RangeIndex {
    pub(super) fn insert(&mut self, keys: &KeyRange, id: WatchId) {
        let prefix = keys.common_prefix();
        self.buckets(keys, prefix).entry(prefix.to_vec()).or_default().insert(id);
    }

    pub(super) fn remove(&mut self, keys: &KeyRange, id: WatchId) {
        let prefix = keys.common_prefix();
        let buckets = self.buckets(keys, prefix);
        if buckets.get_mut(prefix).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            buckets.remove(prefix);
        }
        // Remove a prefix length that has no watchers left, because `candidates` does one look-up per length
        // for every event.
        if self.ranges.get(&prefix.len()).is_some_and(BTreeMap::is_empty) {
            self.ranges.remove(&prefix.len());
        }
    }

    /// The watchers that may be interested in `key`: those of exactly this key, and those of ranges whose
    /// common prefix matches it. The caller must still check that a range contains the key.
    pub(super) fn candidates(&self, key: &[u8]) -> impl Iterator<Item = WatchId> {
        let lengths = self.ranges.range(..=key.len());
        let ranges = lengths.filter_map(|(length, buckets)| buckets.get(key.get(..*length)?));
        self.keys.get(key).into_iter().chain(ranges).flatten().copied()
    }

    fn buckets(&mut self, keys: &KeyRange, prefix: &[u8]) -> &mut Buckets {
        if keys.is_one_key() { &mut self.keys } else { self.ranges.entry(prefix.len()).or_default() }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn a_key_meets_none_of_ten_thousand_other_watchers() {
        let ranges = (0..10_000).map(|number| match number % 2 {
            0 => (KeyRange::key(format!("app/{number}")), WatchId(number)),
            _ => (KeyRange::prefix(format!("app/{number}/")), WatchId(number)),
        });
        let mut index = RangeIndex::default();
        ranges.clone().for_each(|(keys, id)| index.insert(&keys, id));

        assert_eq!(index.ranges.len(), 4, "look-ups for an event");
        assert_eq!(index.candidates(b"app/10000/key").count(), 0);
        assert!(index.candidates(b"app/42").eq([WatchId(42)]));
        assert!(index.candidates(b"app/43/key").eq([WatchId(43)]));

        ranges.for_each(|(keys, id)| index.remove(&keys, id));
        assert_eq!(index, RangeIndex::default());
    }
}
