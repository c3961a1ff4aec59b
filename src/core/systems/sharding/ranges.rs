//! The keys that a group owns.

use alloc::vec::Vec;

use super::tree::Tree;
use super::{Key, KeyRange};

/// A set of keys, stored as disjoint ranges. Adjacent ranges are coalesced, so a group's set stays the same
/// when the map splits or merges its shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Ranges(pub(super) Tree<Key, KeyRange>);

impl Ranges {
    pub(super) fn containing(&self, key: &Key) -> Option<&KeyRange> {
        self.0.floor(key).map(|(_, range)| range).filter(|range| range.ends_after(key))
    }

    pub(super) fn covers(&self, range: &KeyRange) -> bool {
        self.containing(&range.start).is_some_and(|owned| owned.covers(range))
            && range.ends_after(&range.start)
    }

    /// Whether `range` is non-empty and does not overlap this set.
    pub(super) fn can_add(&self, range: &KeyRange) -> bool {
        let next = self.0.starting_at(&range.start).next();
        range.ends_after(&range.start)
            && self.containing(&range.start).is_none()
            && next.is_none_or(|(start, _)| !range.ends_after(start))
    }

    /// The parts of `range` that are outside of this set.
    pub(super) fn gaps_in(&self, range: &KeyRange) -> Vec<KeyRange> {
        let mut gaps = Self::default();
        gaps.add(range.clone());
        for overlap in self.0.iter().filter_map(|(_, it)| it.intersection(range)) {
            gaps.remove(&overlap);
        }
        gaps.0.entries().map(|(_, gap)| gap).collect()
    }

    pub(super) fn add(&mut self, mut range: KeyRange) {
        if let Some(upper) = range.end.as_ref().and_then(|end| self.0.remove(end)) {
            range.end = upper.end;
        }
        if let Some((_, lower)) = self.0.below(&range.start)
            && lower.end.as_ref() == Some(&range.start)
        {
            range.start = lower.start.clone();
        }
        self.0.insert(range.start.clone(), range);
    }

    /// Removes a range that the set covers.
    pub(super) fn remove(&mut self, range: &KeyRange) {
        let Some(owned) = self.containing(&range.start).cloned() else { return };
        self.0.remove(&owned.start);
        let lower = KeyRange { start: owned.start, end: Some(range.start.clone()) };
        let upper = range.end.clone().map(|start| KeyRange { start, end: owned.end });
        for rest in [lower].into_iter().chain(upper).filter(|rest| rest.ends_after(&rest.start)) {
            self.0.insert(rest.start.clone(), rest);
        }
    }
}
