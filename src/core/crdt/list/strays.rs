//! Repairs a list after a collection that did not wait for this replica, because the replica was retired or
//! has started from a backup.
//!
//! Such a replica may have placed items beside a tombstone that the collection removes. These items, the
//! *strays*, lose their parent and end up at the end of the list. Only a replica that had the strays before
//! it received the collection knows where they belong. So when it joins the collection, it moves each stray
//! behind the nearest preceding item that is still in position.
//!
//! These are ordinary moves, so every release understands them, and replicas converge as after any other
//! change.

use alloc::vec::Vec;
use core::ops::Range;

use super::tree::Tree;
use super::{List, Places};
use crate::clock::{CausalContext, Dot};
use crate::crdt::kernel::{History, Part};
use crate::crdt::table::Table;
use crate::crdt::{Change, Collector, Crdt, Delta, DotStore, Join, Replica, Scope};

/// An item that was displaced because a collection removed one of its ancestors in the tree.
#[derive(Clone, Copy)]
pub(super) struct Stray {
    item: Dot,
    /// The item behind which the stray belongs, or `None` if it belongs at the start of the list.
    predecessor: Option<Dot>,
}

impl<S: DotStore> Crdt<S> {
    /// Whether joining `store` would remove some positions of a list while leaving others, which may displace
    /// items. This visits only the keys that the join itself would visit.
    pub(in crate::crdt) fn is_cut_by(&self, store: &S, theirs: &History, scope: Scope) -> bool {
        let real = Join::new(Some(&self.history), theirs, scope);
        // Ask `is_changed_by` about a join that inserts and removes nothing. So only lists report a change,
        // and they do so by testing the real join in `trial`.
        let nothing = History::default();
        self.store
            .is_changed_by(store, &Join { trial: Some(&real), ..Join::new(Some(theirs), &nothing, scope) })
    }

    /// Moves back the list items that were displaced since the state `before`, and returns the delta. Takes
    /// time in proportion to the state.
    pub(in crate::crdt) fn return_strays(&mut self, before: &Self, replica: &mut Replica) -> Delta<S> {
        // `DotStore` has no method for this repair, so we reach the lists inside an application's type in two
        // passes. A join pairs each list with its version in `before`, and the list notes its strays. A
        // collection then lets each list move them.
        let nothing = History::default();
        let pairing = Join::new(Some(&before.history), &nothing, Scope::Delta);
        self.store.join(&before.store, &Join { search: Some(Part::Stray), ..pairing });
        let stable = CausalContext::default();
        let collector = Collector { returns_strays: true, ..self.collector(&stable) };
        self.collect_with(replica, collector).unwrap_or_default()
    }
}

impl<T> List<T> {
    pub(super) fn is_cut_by(&self, other: &Self, join: &Join<'_>) -> bool {
        let gone = self.places.difference(&other.places, join).gone.len();
        gone > 0 && self.places.iter().nth(gone).is_some()
    }

    pub(super) fn note_strays(&mut self, before: &Self) {
        if let (Some(now), Some(before)) = (&mut self.tree.0, &before.tree.0) {
            now.strays = strays(before, now);
        }
    }

    /// Moves the strays that `note_strays` found back into position, and returns the store of the delta.
    pub(super) fn return_strays(&mut self, change: &mut Change<'_>) -> Option<Self> {
        let tree = self.tree.0.as_mut()?;
        let strays = core::mem::take(&mut tree.strays);
        let mut delta = Places::default();
        for stray in &strays {
            let index = stray.predecessor.and_then(|item| tree.index_of(item)).map_or(0, |index| index + 1);
            let dot = change.event();
            let place = tree.place_at(index, dot, Some(stray.item));
            // Two replicas may repair the list concurrently. Raise the move number by the number of strays,
            // so that the repair that knows more of them wins for all. Mixing the two repairs could split a
            // word.
            let place = place.outranking(strays.len() as u64);
            tree.add(dot, &place, true);
            delta.add(dot, place.clone());
            self.places.add(dot, place);
        }
        (!delta.is_empty()).then(|| Self::unindexed(Table::default(), delta))
    }
}

/// An item that is visible both before and after the collection.
struct Survivor {
    item: Dot,
    old_index: usize,
    new_index: usize,
    has_moved: bool,
}

/// The items that the collection has displaced between `before` and `now`, in the order that they had in
/// `before`.
fn strays(before: &Tree, now: &Tree) -> Vec<Stray> {
    let mut branches: Vec<Range<usize>> = now.orphaned_since(before).collect();
    if branches.is_empty() {
        return Vec::new();
    }
    let survivors = survivors(before, now);
    let unmoved = || survivors.iter().filter(|survivor| !survivor.has_moved);
    let mut is_cut_off = membership(&branches, before.len());
    // Even a normal collection can orphan all items together, by removing the path above them or the last
    // position of an emptied list. If their order is unchanged, there is nothing to repair.
    if unmoved().all(|survivor| is_cut_off[survivor.old_index]) {
        if unmoved().is_sorted_by_key(|survivor| survivor.new_index) {
            return Vec::new();
        }
        // Treat the longest orphaned subtree as the list, and move only the items of the others.
        branches.sort_by_key(ExactSizeIterator::len);
        branches.pop();
        is_cut_off = membership(&branches, before.len());
    }
    let mut strays = Vec::new();
    let mut predecessor = None;
    for Survivor { item, old_index, has_moved, .. } in survivors {
        if is_cut_off[old_index] && !has_moved {
            strays.push(Stray { item, predecessor });
        }
        // An item that has been moved elsewhere cannot serve as the predecessor. The exception is a stray
        // that another replica has already moved back.
        if is_cut_off[old_index] || !has_moved {
            predecessor = Some(item);
        }
    }
    strays
}

fn survivors(before: &Tree, now: &Tree) -> Vec<Survivor> {
    let survivor = |(old_index, item)| {
        let new_index = now.index_of(item)?;
        let place = |tree: &Tree| tree.place_of(item).map(|spot| tree.dot(spot));
        Some(Survivor { item, old_index, new_index, has_moved: place(before) != place(now) })
    };
    before.items(0..before.len()).enumerate().filter_map(survivor).collect()
}

/// For each index below `len`, whether one of the ranges contains it.
fn membership(ranges: &[Range<usize>], len: usize) -> Vec<bool> {
    let mut is_member = alloc::vec![false; len];
    for range in ranges {
        is_member.get_mut(range.clone()).unwrap_or_default().fill(true);
    }
    is_member
}
