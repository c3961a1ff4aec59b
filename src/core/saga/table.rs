//! The sagas of an orchestrator or of a workflow engine, by id.
//!
//! A step concerns one saga, and looks it up about a dozen times. Among many sagas, a search of the tree for
//! each look-up would cost more than the rest of the step. So the tree only maps ids to slots, and the table
//! remembers the slot of one saga, which is then *in focus*. A large table also caches the slots of the sagas
//! that were in focus before. The slots, the focus and the cache depend on the history of the table, which the
//! model checker must not see, so equality and hashing ignore them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::mem;
use core::ops::RangeBounds;

use super::SagaId;

/// A smaller table has no cache: its tree is quick to search, and the model checker clones it often.
const CACHED_MIN: usize = 16;

#[derive(Clone)]
pub(super) struct SagaTable<S> {
    /// The position of each saga in `slots`.
    by_id: BTreeMap<SagaId, usize>,
    /// The sagas, in no particular order.
    slots: Vec<(SagaId, S)>,
    /// The slot that a look-up tries first. Any value is valid, because the look-up compares the id there.
    focus: usize,
    /// Earlier values of `focus`, indexed by the low bits of the saga's id. Any value is valid here too.
    cache: Vec<usize>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "the methods have the signatures of a map")]
impl<S> SagaTable<S> {
    pub(super) const fn new() -> Self {
        Self { by_id: BTreeMap::new(), slots: Vec::new(), focus: 0, cache: Vec::new() }
    }

    /// Makes the next look-ups of `id` take constant time.
    #[inline]
    pub(super) fn focus(&mut self, id: SagaId) {
        if self.slots.len() < CACHED_MIN {
            self.focus = self.slot_of(id).unwrap_or(self.focus);
        } else {
            self.focus_through_cache(id);
        }
    }

    #[inline(never)]
    fn focus_through_cache(&mut self, id: SagaId) {
        if self.cache.len() < self.slots.len() {
            self.cache.resize(self.slots.len().next_power_of_two(), 0);
        }
        #[allow(clippy::cast_possible_truncation, reason = "only the low bits are used")]
        let line = id.0 as usize & (self.cache.len() - 1);
        self.focus = self.cache[line];
        self.focus = self.slot_of(id).unwrap_or(self.focus);
        self.cache[line] = self.focus;
    }

    #[inline]
    fn slot_of(&self, id: SagaId) -> Option<usize> {
        match self.slots.get(self.focus) {
            Some((found, _)) if *found == id => Some(self.focus),
            _ => self.search(id),
        }
    }

    #[inline(never)]
    fn search(&self, id: SagaId) -> Option<usize> {
        self.by_id.get(&id).copied()
    }

    #[inline]
    pub(super) fn get(&self, id: &SagaId) -> Option<&S> {
        self.slots.get(self.slot_of(*id)?).map(|(_, saga)| saga)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: &SagaId) -> Option<&mut S> {
        let slot = self.slot_of(*id)?;
        self.slots.get_mut(slot).map(|(_, saga)| saga)
    }

    pub(super) fn contains_key(&self, id: &SagaId) -> bool {
        self.slot_of(*id).is_some()
    }

    /// Adds a saga, and puts it in focus. Returns the saga that it replaces.
    pub(super) fn insert(&mut self, id: SagaId, saga: S) -> Option<S> {
        self.focus = *self.by_id.entry(id).or_insert(self.slots.len());
        match self.slots.get_mut(self.focus) {
            Some((_, known)) => Some(mem::replace(known, saga)),
            None => {
                self.slots.push((id, saga));
                None
            }
        }
    }

    pub(super) fn remove(&mut self, id: &SagaId) -> Option<S> {
        let slot = self.by_id.remove(id)?;
        let (_, saga) = self.slots.swap_remove(slot);
        if let Some((moved, _)) = self.slots.get(slot) {
            self.by_id.insert(*moved, slot);
        }
        Some(saga)
    }

    pub(super) const fn len(&self) -> usize {
        self.slots.len()
    }

    /// The ids, ascending.
    pub(super) fn keys(&self) -> impl Iterator<Item = &SagaId> {
        self.by_id.keys()
    }

    /// The sagas, ascending by id.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&SagaId, &S)> {
        self.by_id.iter().map(|(id, slot)| (id, &self.slots[*slot].1))
    }

    /// The sagas with an id in `ids`, ascending by id.
    pub(super) fn range(&self, ids: impl RangeBounds<SagaId>) -> impl Iterator<Item = (&SagaId, &S)> {
        self.by_id.range(ids).map(|(id, slot)| (id, &self.slots[*slot].1))
    }

    /// The sagas, ascending by id.
    pub(super) fn values(&self) -> impl ExactSizeIterator<Item = &S> {
        self.iter().map(|(_, saga)| saga)
    }

    /// The sagas, ascending by id.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&SagaId, &mut S)> {
        self.slots.sort_unstable_by_key(|(id, _)| *id);
        self.by_id.values_mut().enumerate().for_each(|(sorted, slot)| *slot = sorted);
        self.slots.iter_mut().map(|(id, saga)| (&*id, saga))
    }
}

impl<S: PartialEq> PartialEq for SagaTable<S> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<S: Eq> Eq for SagaTable<S> {}

impl<S: Hash> Hash for SagaTable<S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len());
        self.iter().for_each(|saga| saga.hash(state));
    }
}

impl<S: fmt::Debug> fmt::Debug for SagaTable<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_behaves_as_a_map_wherever_its_focus_is() {
        let mut table = SagaTable::new();
        let mut map = BTreeMap::new();
        for turn in 0..3000_u64 {
            let random = turn.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23) ^ (turn / 7);
            // About half of the ids are in use, so the size hovers around `CACHED_MIN`.
            let id = SagaId(random % 31);
            match random / 31 % 6 {
                0 | 1 => assert_eq!(table.insert(id, turn), map.insert(id, turn)),
                2 | 3 => assert_eq!(table.remove(&id), map.remove(&id)),
                4 => {
                    table.focus(id);
                    let in_focus = table.slots.get(table.focus).is_some_and(|(found, _)| *found == id);
                    assert_eq!(in_focus, map.contains_key(&id));
                }
                _ => assert!(table.iter_mut().eq(map.iter_mut())),
            }
            assert!(table.iter().eq(map.iter()));
            assert!(table.range(id..).eq(map.range(id..)));
            assert!((0..31).map(SagaId).all(|id| table.get(&id) == map.get(&id)));
        }
        assert!(!table.cache.is_empty());
    }
}
