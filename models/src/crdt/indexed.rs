//! A list whose operations have indices, for scripts and generators that do not have the list at hand when they
//! choose an edit. It makes each operation with the public methods of `List`, just before it applies it.
//! The tests in `tests/core` and `tests/driver` include this file too.
#![allow(dead_code, unreachable_pub, missing_docs, reason = "each includer uses a part")]

use std::ops::{Deref, Range};

use quorate::clock::Dot;
use quorate::crdt::derived::{Coded, Reader, Writer};
use quorate::crdt::{Change, Collector, DotStore, ItemId, Join, Keys, List, ListOp, Plain, Refusal};
use serde::{Deserialize, Serialize};

/// Has the same bytes as the `List` inside.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IndexedList<T>(List<T>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum IndexOp<T> {
    Push(T),
    Insert(usize, T),
    Remove(usize),
    Move {
        from: usize,
        to: usize,
    },
    RemoveItem(ItemId),
    MoveItem {
        item: ItemId,
        to: usize,
    },
    InsertBefore(ItemId, T),
    InsertAfter(ItemId, T),
    MoveBefore {
        item: ItemId,
        neighbour: ItemId,
    },
    MoveAfter {
        item: ItemId,
        neighbour: ItemId,
    },
    Splice {
        index: usize,
        remove: usize,
        values: Vec<T>,
    },
    /// An operation that the list has made earlier.
    Made(ListOp<T>),
}

impl<T> IndexedList<T> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn splice_ops(
        &self,
        range: Range<usize>,
        values: impl IntoIterator<Item = T>,
    ) -> Result<Vec<IndexOp<T>>, Refusal> {
        Ok(self.0.splice_ops(range, values)?.into_iter().map(IndexOp::Made).collect())
    }

    /// The operation by id, or `None` if nothing would change.
    pub fn resolve(&self, op: IndexOp<T>) -> Result<Option<ListOp<T>>, Refusal> {
        Ok(Some(match op {
            IndexOp::Push(value) => ListOp::Push(value),
            IndexOp::Insert(index, value) => self.0.insert_op(index, value)?,
            IndexOp::Remove(index) => self.0.remove_op(index)?,
            IndexOp::Move { from, to } => self.0.move_op(from, to)?,
            IndexOp::RemoveItem(item) => ListOp::RemoveItem(item),
            IndexOp::MoveItem { item, to } => {
                return self.0.index_of(item).map(|from| self.0.move_op(from, to)).transpose();
            }
            IndexOp::InsertBefore(neighbour, value) => ListOp::InsertBefore(neighbour, value),
            IndexOp::InsertAfter(neighbour, value) => ListOp::InsertAfter(neighbour, value),
            IndexOp::MoveBefore { item, neighbour } => ListOp::MoveBefore { item, neighbour },
            IndexOp::MoveAfter { item, neighbour } => ListOp::MoveAfter { item, neighbour },
            IndexOp::Splice { index, remove, values } => {
                return Ok(self.0.splice_ops(index..index.saturating_add(remove), values)?.pop());
            }
            IndexOp::Made(op) => op,
        }))
    }
}

impl<T> Default for IndexedList<T> {
    fn default() -> Self {
        Self(List::default())
    }
}

impl<T> Deref for IndexedList<T> {
    type Target = List<T>;

    fn deref(&self) -> &List<T> {
        &self.0
    }
}

impl<T: Clone + PartialEq> DotStore for IndexedList<T> {
    type Op = IndexOp<T>;

    const HAS_LISTS: bool = true;

    fn is_empty(&self) -> bool {
        DotStore::is_empty(&self.0)
    }

    fn is_vacant(&self) -> bool {
        self.0.is_vacant()
    }

    fn apply(&mut self, op: IndexOp<T>, change: &mut Change<'_>) -> Result<Self, Refusal> {
        self.resolve(op)?.map_or_else(|| Ok(Self::default()), |op| self.0.apply(op, change).map(Self))
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self(self.0.clear(change))
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        self.0.join(&other.0, join);
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.0.is_changed_by(&other.0, join)
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.0.dots(dots);
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        self.0.collect(collector, change).map(Self)
    }
}

impl<T: Clone + PartialEq> Keys for IndexedList<T> {
    type Key = ItemId;

    fn changed_keys(&self, other: &Self, join: &Join<'_>) -> Vec<ItemId> {
        self.0.changed_keys(&other.0, join)
    }
}

impl<T: Serialize> Plain for IndexedList<T> {
    fn plain(&self) -> impl Serialize {
        self.0.plain()
    }
}

impl<T> Coded for IndexedList<T>
where
    List<T>: Coded,
{
    fn write(&self, writer: &mut Writer) -> Result<(), &'static str> {
        self.0.write(writer)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, &'static str> {
        List::read(reader).map(Self)
    }
}
