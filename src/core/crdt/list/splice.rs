//! Replaces a range of a list, by index or by id.
//!
//! `ListOp::Splice` removes and inserts adjacent items a whole run at a time. It creates exactly the dots and
//! places that the equivalent single operations would, so any release can join the delta.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use super::place::STRIDE;
use super::tree::Tree;
use super::{ItemId, List, ListOp};
use crate::crdt::{Change, Refusal};

impl<T> List<T> {
    /// Returns operations that replace the items in `range` with `values`. Apply them as
    /// [one change](crate::crdt::Crdt::apply_all).
    ///
    /// Unlike [`ListOp::Splice`], the operations name items by their ids. So they remove exactly the items
    /// that are in `range` now, even if changes of other replicas arrive before you apply them. An item that
    /// is inserted into the range meanwhile remains. There is one operation for each item and each value, so
    /// `Splice` is faster where nothing can arrive in between.
    ///
    /// The values stay together, directly before the item that is now at `range.start`, or at the end of the
    /// list if there is none. A single value that replaces nothing goes directly after the preceding item
    /// instead, if there is one, so that another replica's insertion cannot split a word that is being typed.
    /// [`ListOp`] describes what happens if that neighbour is moved or removed meanwhile.
    ///
    /// ```
    /// use quorate::clock::Epoch;
    /// use quorate::crdt::{Crdt, List, ListOp, Replica};
    /// use quorate::id::NodeId;
    ///
    /// let mut me = Replica::new(NodeId(1), Epoch(0x5eed));
    /// let mut text = Crdt::<List<char>>::default();
    /// let _ = text.apply_all(&mut me, "buy milk".chars().map(ListOp::Push))?;
    ///
    /// let ops = text.splice_ops(4..8, "tea".chars())?;
    /// let _ = text.apply(&mut me, ListOp::Insert(0, '*'))?; // shifts every index
    /// let _ = text.apply_all(&mut me, ops)?;
    /// assert_eq!(text.iter().collect::<String>(), "*buy tea");
    /// # Ok::<(), quorate::crdt::Refusal>(())
    /// ```
    ///
    /// # Errors
    /// [`Refusal::OutOfRange`], if `range` ends beyond the list, or before its own start.
    pub fn splice_ops(
        &self,
        range: Range<usize>,
        values: impl IntoIterator<Item = T>,
    ) -> Result<Vec<ListOp<T>>, Refusal> {
        if range.start > range.end || range.end > self.len() {
            return Err(Refusal::OutOfRange);
        }
        let values = Vec::from_iter(values);
        let is_keystroke = range.is_empty() && values.len() == 1;
        let previous = range.start.checked_sub(1).and_then(|index| self.id(index));
        let next = self.id(range.start);

        // Several values could follow `previous` only if we inserted them in reverse order, because a new
        // item has no id yet. They would then form no run, and take several times the space.
        let insertions = values.into_iter().map(|value| match (previous, next) {
            (Some(previous), _) if is_keystroke => ListOp::InsertAfter(previous, value),
            (_, Some(next)) => ListOp::InsertBefore(next, value),
            (_, None) => ListOp::Push(value),
        });
        let removed = self.tree.0.iter().flat_map(|tree| tree.items(range.clone()));
        Ok(insertions.chain(removed.map(ItemId).map(ListOp::RemoveItem)).collect())
    }
}

impl<T: Clone> List<T> {
    pub(super) fn splice(
        &mut self,
        index: usize,
        remove: usize,
        values: Vec<T>,
        change: &mut Change<'_>,
    ) -> Result<Self, Refusal> {
        let end = index.checked_add(remove).filter(|end| *end <= self.len()).ok_or(Refusal::OutOfRange)?;
        let mut delta = Self::default();
        if remove > 0
            && let Some(tree) = &mut self.tree.0
        {
            let mut items = tree.hide(index..end);
            items.sort();
            delta.items = self.items.remove(&items, change);
        }
        self.insert_all(index, values, &mut delta, change);
        Ok(delta)
    }

    fn insert_all(&mut self, mut index: usize, values: Vec<T>, delta: &mut Self, change: &mut Change<'_>) {
        let mut values = values.into_iter();
        while let Some(further) = values.len().checked_sub(1) {
            let tree = self.tree.0.get_or_insert_with(|| Box::new(Tree::new()));
            let dot = change.next_event();
            let place = tree.place_at(index, dot, None);

            // The new place has no children yet, so each further value simply becomes the right child of the
            // previous one. Add as many as fit into the run.
            let continuations = tree.add_continued(dot, &place, further);
            let count = 1 + continuations;
            change.advance(STRIDE * u64::from(count));
            index += count as usize;

            self.items.append(place.item(dot), count, values.as_slice().iter().cloned());
            delta.items.append(place.item(dot), count, &mut values);
            self.places.append(dot, place.clone(), continuations);
            delta.places.append(dot, place, continuations);
        }
    }
}
