//! The committed entries that wait to be applied.

use alloc::collections::VecDeque;

use crate::Payload;
use crate::raft::{Entries, Entry, Term};

/// Added to the size of each entry, so that entries without a command also count towards the memory limit and
/// the snapshot threshold.
const ENTRY_BYTES: u64 = 32;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backlog<C> {
    batches: VecDeque<Entries<C>>,
    /// How many entries of the first batch have been popped.
    done: usize,
    pub(super) len: usize,
    pub(super) bytes: u64,
}

impl<C: Payload> Backlog<C> {
    pub(super) const EMPTY: Self = Self { batches: VecDeque::new(), done: 0, len: 0, bytes: 0 };

    pub(super) fn push(&mut self, entries: Entries<C>) {
        self.len = self.len.saturating_add(entries.len());
        self.bytes = entries.iter().map(size).fold(self.bytes, u64::saturating_add);
        self.batches.push_back(entries);
    }

    /// Removes the oldest entry. Returns its term, command and size.
    pub(super) fn pop(&mut self) -> Option<(Term, Option<C>, u64)> {
        let batch = self.batches.front()?;
        let entry = batch.get(self.done)?;
        let (term, command, bytes) = (entry.term, entry.command().cloned(), size(entry));
        self.done += 1;
        if self.done == batch.len() {
            self.batches.pop_front();
            self.done = 0;
        }
        (self.len, self.bytes) = (self.len.saturating_sub(1), self.bytes.saturating_sub(bytes));
        Some((term, command, bytes))
    }
}

fn size<C: Payload>(entry: &Entry<C>) -> u64 {
    (entry.command().map_or(0, Payload::size_bytes) as u64).saturating_add(ENTRY_BYTES)
}
