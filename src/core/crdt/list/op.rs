//! The operations on a list, and the methods that make them from indices.
//!
//! No operation has an index. It may be applied later than the list was read, as it is under the driver, and
//! by then the index could point at another item.

use alloc::vec::Vec;
use core::ops::Range;

use super::{ItemId, List};
use crate::crdt::Refusal;
use crate::crdt::table::Dots;

/// An operation on a [`List`]. It names items by their [ids](List::id), so it changes the items that you have read, whatever arrives
/// from other replicas before it is applied.
///
/// To edit by index, let the list make the operation: [`insert_op`](List::insert_op), [`remove_op`](List::remove_op),
/// [`move_op`](List::move_op) or [`splice_ops`](List::splice_ops).
///
/// A neighbour that has moved counts at its new position. A removed one stands for the gap that it has left between the remaining
/// items. Once that position is [collected](List#tombstones), the operation is [refused](Refusal::UnknownNeighbour). If the
/// neighbour had moved, and an earlier position of it remains, it stands for that one instead.
// Binary formats encode a variant by its position. The reserved variants have no values, and occupy the
// positions of the operations by index that 0.1.4 may have stored or sent, so that those fail to decode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum ListOp<T> {
    /// Inserts a value at the end.
    Push(T),
    #[doc(hidden)]
    Reserved1(Uninhabited),
    #[doc(hidden)]
    Reserved2(Uninhabited),
    #[doc(hidden)]
    Reserved3(Uninhabited),
    /// Removes an item. Has no effect if the list does not contain it.
    RemoveItem(ItemId),
    #[doc(hidden)]
    Reserved5(Uninhabited),
    /// Inserts a value directly before a neighbour.
    InsertBefore(ItemId, T),
    /// Inserts a value directly after a neighbour.
    InsertAfter(ItemId, T),
    /// Moves an item directly before a neighbour. Has no effect if the list does not contain the item.
    MoveBefore {
        /// The item.
        item: ItemId,
        /// The item that then follows it.
        neighbour: ItemId,
    },
    /// Moves an item directly after a neighbour. Has no effect if the list does not contain the item.
    MoveAfter {
        /// The item.
        item: ItemId,
        /// The item that then precedes it.
        neighbour: ItemId,
    },
    #[doc(hidden)]
    Reserved10(Uninhabited),
    /// Inserts a value at the start.
    PushFront(T),
    /// Replaces items, as an editor does when it pastes over a selection. [`List::splice_ops`] makes it.
    Replace(Replacement<T>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(unreachable_pub, unnameable_types, reason = "no caller can make or name it")]
pub enum Uninhabited {}

/// The items that a [`ListOp::Replace`] removes, and the values that it inserts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Replacement<T> {
    /// The item before which the values go. `None` for the end of the list.
    pub(in crate::crdt) next: Option<ItemId>,
    /// In the order in which the list had them.
    pub(in crate::crdt) removed: Dots,
    pub(in crate::crdt) values: Vec<T>,
}

impl<T> List<T> {
    /// Returns the operation that inserts `value` at `index`: directly after the item that now precedes that index, or at the start.
    ///
    /// ```
    /// use quorate::clock::Epoch;
    /// use quorate::crdt::{Crdt, List, Replica};
    /// use quorate::id::NodeId;
    ///
    /// let mut me = Replica::new(NodeId(1), Epoch(0x5eed));
    /// let mut list = Crdt::<List<char>>::default();
    /// let _ = list.apply_all(&mut me, list.splice_ops(0..0, "abc".chars())?)?;
    /// let _ = list.apply(&mut me, list.insert_op(1, 'x')?)?;
    /// let _ = list.apply(&mut me, list.move_op(0, 3)?)?;
    /// let _ = list.apply(&mut me, list.remove_op(1)?)?;
    /// assert_eq!(list.iter().collect::<String>(), "xca");
    /// # Ok::<(), quorate::crdt::Refusal>(())
    /// ```
    ///
    /// # Errors
    /// [`Refusal::OutOfRange`], if `index` is greater than the length.
    pub fn insert_op(&self, index: usize, value: T) -> Result<ListOp<T>, Refusal> {
        Ok(match index.checked_sub(1) {
            Some(previous) => ListOp::InsertAfter(self.existing_id(previous)?, value),
            None => ListOp::PushFront(value),
        })
    }

    /// Returns the operation that removes the item that is now at `index`.
    ///
    /// # Errors
    /// [`Refusal::OutOfRange`], if there is no such item.
    pub fn remove_op(&self, index: usize) -> Result<ListOp<T>, Refusal> {
        self.existing_id(index).map(ListOp::RemoveItem)
    }

    /// Returns the operation that moves the item at `from` past the item at `to`. If the list is unchanged until then, the moved item
    /// gets the index `to`.
    ///
    /// # Errors
    /// [`Refusal::OutOfRange`], if there is no item at one of the indices.
    pub fn move_op(&self, from: usize, to: usize) -> Result<ListOp<T>, Refusal> {
        let item = self.existing_id(from)?;
        let neighbour = self.existing_id(to)?;
        Ok(if from < to {
            ListOp::MoveAfter { item, neighbour }
        } else {
            ListOp::MoveBefore { item, neighbour }
        })
    }

    /// Returns the operations that replace the items in `range` with `values`: one, or none if nothing would change.
    ///
    /// They remove exactly the items that are in `range` now. An item that is inserted into the range meanwhile remains.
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
    /// let _ = text.apply(&mut me, ListOp::PushFront('*'))?; // shifts every index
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
        let mut values = values.into_iter().peekable();
        let first = values.next();
        let is_keystroke = range.is_empty() && range.start > 0 && values.peek().is_none();
        let op = match first {
            None if range.is_empty() => return Ok(Vec::new()),
            None if range.len() == 1 => self.remove_op(range.start)?,
            Some(value) if is_keystroke => self.insert_op(range.start, value)?,
            first => {
                let mut removed = Dots::with_capacity(range.len());
                self.tree.0.iter().for_each(|tree| removed.extend(tree.items(range.clone())));
                let next = removed.first().copied().map(ItemId).or_else(|| self.id(range.start));
                let values = first.into_iter().chain(values).collect();
                ListOp::Replace(Replacement { next, removed, values })
            }
        };
        Ok(alloc::vec![op])
    }

    fn existing_id(&self, index: usize) -> Result<ItemId, Refusal> {
        self.id(index).ok_or(Refusal::OutOfRange)
    }
}
