//! A store in which some entries are corrupt, and what a recovery from it must achieve.

use std::collections::BTreeSet;

use quorate::Payload;
use quorate::durable::{DurableState, Image, RecoverError};
use quorate::id::{CellId, LogId};
use quorate::raft::{Cell, Entry, LOG, Raft, SNAPSHOT};

pub(crate) const CORRUPTION: &str = "a start drops unreadable trailing entries, and no others";

/// A view of `store` in which each read fails when it reaches one of the `unreadable` entries.
pub(crate) struct CorruptStore<'a, C> {
    pub(crate) store: &'a Image<Cell, Entry<C>>,
    pub(crate) unreadable: &'a BTreeSet<(LogId, u64)>,
}

impl<C: Payload> CorruptStore<'_, C> {
    /// Whether all unreadable entries are *trailing* ones, which the log keeps although the snapshot contains
    /// them. A node loses nothing with these, so they must not prevent its start.
    pub(crate) fn is_recoverable(&self) -> bool {
        let is_trailing = |&(log, index): &(LogId, u64)| match self.store.get(SNAPSHOT) {
            Some(Cell::Snapshot { snapshot, log_start, .. }) => {
                log == LOG && log_start.index.0 < index && index <= snapshot.last.index.0
            }
            _ => false,
        };
        self.unreadable.iter().all(is_trailing)
    }

    /// Whether a recovery from this store has a correct result. `recovered` is `None` if it has failed, and
    /// `intact` was recovered without the corruption. A node that started with a shorter log could elect a
    /// leader that lacks committed entries.
    pub(crate) fn permits(&self, recovered: Option<&Raft<C>>, intact: &Raft<C>) -> bool {
        let Some(recovered) = recovered else { return !self.is_recoverable() };
        recovered.last() == intact.last()
            && recovered.snapshot() == intact.snapshot()
            && recovered.membership() == intact.membership()
    }
}

impl<C: Payload> DurableState<Cell, Entry<C>> for CorruptStore<'_, C> {
    fn cell(&self, cell: CellId) -> Result<Option<Cell>, RecoverError> {
        DurableState::cell(self.store, cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, Entry<C>) -> bool,
    ) -> Result<(), RecoverError> {
        let mut is_readable = true;
        DurableState::entries(self.store, log, from, &mut |index, entry| {
            is_readable = !self.unreadable.contains(&(log, index));
            is_readable && visit(index, entry)
        })?;
        if is_readable { Ok(()) } else { Err(RecoverError::Unreadable) }
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, Entry<C>)>, RecoverError> {
        match self.store.last_entry(log)? {
            Some((index, _)) if self.unreadable.contains(&(log, index)) => Err(RecoverError::Unreadable),
            last => Ok(last),
        }
    }
}
