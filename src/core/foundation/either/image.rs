//! Unwraps the durable state of an [`Either`](super::Either), so that the left or the right machine can
//! recover from it.

use crate::durable::{DurableState, RecoverError};
use crate::id::{CellId, LogId};

const OTHER: RecoverError = RecoverError::Inconsistent("a record of another kind of machine");

/// A view of a store that unwraps the `Either` around each cell and entry. Reading a value that belongs to
/// the other kind of machine is an error.
pub(super) struct StoredSide<'a, S: ?Sized, V, W, E, D> {
    stored: &'a S,
    cell: fn(V) -> Option<W>,
    entry: fn(E) -> Option<D>,
}

impl<'a, S: ?Sized, V, W, E, D> StoredSide<'a, S, V, W, E, D> {
    /// `cell` and `entry` unwrap a stored value, and return `None` if it belongs to the other kind of
    /// machine.
    pub(super) const fn new(stored: &'a S, cell: fn(V) -> Option<W>, entry: fn(E) -> Option<D>) -> Self {
        Self { stored, cell, entry }
    }
}

impl<S: DurableState<V, E> + ?Sized, V, W, E, D> DurableState<W, D> for StoredSide<'_, S, V, W, E, D> {
    fn cell(&self, cell: CellId) -> Result<Option<W>, RecoverError> {
        self.stored.cell(cell)?.map(|value| (self.cell)(value).ok_or(OTHER)).transpose()
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, D) -> bool,
    ) -> Result<(), RecoverError> {
        let mut foreign = false;
        self.stored.entries(log, from, &mut |index, entry| match (self.entry)(entry) {
            Some(entry) => visit(index, entry),
            None => {
                foreign = true;
                false
            }
        })?;
        if foreign { Err(OTHER) } else { Ok(()) }
    }
}
