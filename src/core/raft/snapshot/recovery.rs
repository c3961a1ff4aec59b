//! Recovery of snapshots and of a compacted log, also after a crash while a snapshot was saved or installed.
//!
//! | crash after | on disk | recovery |
//! |---|---|---|
//! | some chunks of a leader | the earlier snapshot and log; [`RECEIVING`] | the transfer continues at the next chunk |
//! | the cell [`SNAPSHOT`] | the new snapshot, and entries that it replaces | ignores and then removes these entries |
//! | the truncation of the log | the new snapshot, and an empty log with its earlier next index | sets the next index |
//! | all records | an application without the new state | [`Notice::Restore`](crate::raft::Notice::Restore) |
//!
//! The log usually keeps some *trailing* entries that the snapshot also contains. They only save a lagging
//! follower a snapshot transfer, so if one of them is unreadable, recovery drops them all and carries on.

use core::cmp::Ordering;

use super::{CHUNKS, Incoming, RECEIVING, SNAPSHOT, SnapshotInfo, Source, discard, truncate_chunks};
use crate::durable::{DurableState, Image, Record, RecoverError, read_cell, replay};
use crate::id::LogId;
use crate::machine::Context;
use crate::raft::log::{Log, MAX_SNAPSHOT_INDEX};
use crate::raft::{Cell, Entry, EntryPayload, Index, LOG, Payload, Position, Raft};

/// Cleanup that a crash may have interrupted. Recovery cannot write, so it records here what is needed, and
/// `repair_log` writes it in the first step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::raft) struct LogRepair {
    /// We crashed while installing a leader's snapshot, before the old log was truncated. All entries on disk
    /// must be removed.
    is_obsolete: bool,
    /// The cell [`RECEIVING`] is left over from a transfer that is no longer needed, and must be removed.
    is_received: bool,
    /// Recovery has dropped unreadable trailing entries, so the start of the log in the cell [`SNAPSHOT`]
    /// must be updated.
    #[cfg_attr(feature = "serde", serde(default))]
    is_shortened: bool,
}

impl<C: Payload> Raft<C> {
    /// Restores the snapshots, the log, and the commit index, which is at least the last index of the snapshot. Term and vote
    /// must have been restored before.
    pub(in crate::raft) fn restore_log(
        &mut self,
        stored: &(impl DurableState<Cell, Entry<C>> + ?Sized),
    ) -> Result<(), RecoverError> {
        let current = read_cell!(stored, SNAPSHOT, Cell::Snapshot { snapshot, chunks, log_start, members } => {
            (snapshot, chunks, log_start, members)
        });
        let has_snapshot = current.is_some();
        let mut repair = LogRepair::default();
        for log in CHUNKS {
            check_first_chunk(log, stored)?;
        }
        if let Some((snapshot, chunks, log_start, members)) = current {
            check_snapshot(&snapshot, chunks, log_start)?;
            if stored.last_entry(chunks)?.map(|(index, _)| index) != Some(snapshot.chunks) {
                return Err(RecoverError::Inconsistent("the snapshot does not have all of its chunks"));
            }
            self.snapshots.current = Some((snapshot, chunks));
            self.commit = self.commit.max(snapshot.last.index);
            self.log = Log::of_snapshot(snapshot.last, members, log_start);
        }
        if let Some(snapshot) = read_cell!(stored, RECEIVING, Cell::Receiving(snapshot) => snapshot) {
            repair.is_received =
                self.snapshot().is_some_and(|current| current.last.index >= snapshot.last.index);
            if !repair.is_received {
                self.restore_incoming(snapshot, stored)?;
            }
        }
        let start = self.log.start();
        let replayed = replay(stored, LOG, |index, entry| match index.cmp(&start.index.0) {
            _ if index == 0 => Err(RecoverError::Gap { log: LOG, expected: 1, found: 0 }),
            _ if repair.is_obsolete => Ok(()),
            Ordering::Less => Ok(()),
            // If the stored entry at the start of the log has the wrong term, we crashed while installing a
            // snapshot over a conflicting log. The entries after it belong to that old log, so ignore them.
            Ordering::Equal => {
                repair.is_obsolete = entry.term != start.term;
                Ok(())
            }
            Ordering::Greater => self.restore_entry(index, entry),
        });
        match (replayed, self.snapshot().map(|snapshot| snapshot.last)) {
            // The unreadable entry may be a trailing one, which we can do without. Try again from the end of
            // the snapshot. There is no need to check for an obsolete log: only a snapshot that we saved
            // ourselves has trailing entries, and the log after such a snapshot is valid.
            (Err(RecoverError::Unreadable), Some(last)) if start.index < last.index => {
                self.restore_entries_after(last, stored)?;
                repair.is_shortened = true;
            }
            (replayed, _) => replayed?,
        }
        if self.snapshot().is_some_and(|snapshot| !self.log.matches(snapshot.last)) {
            return Err(RecoverError::Inconsistent(
                "the log lacks the last entry of the snapshot, or has another one",
            ));
        }
        self.log_repair = has_snapshot.then_some(repair);
        Ok(())
    }

    /// Rebuilds the log from only the entries after `last`, the end of the snapshot. Fails if one of those is
    /// unreadable.
    fn restore_entries_after(
        &mut self,
        last: Position,
        stored: &(impl DurableState<Cell, Entry<C>> + ?Sized),
    ) -> Result<(), RecoverError> {
        self.log = Log::of_snapshot(last, self.log.memberships().in_snapshot(), last);
        let mut outcome = Ok(());
        stored.entries(LOG, last.index.0.saturating_add(1), &mut |index, entry| {
            outcome = self.restore_entry(index, entry);
            outcome.is_ok()
        })?;
        outcome
    }

    fn snapshot_cell(&self) -> Option<Cell> {
        let (snapshot, chunks) = self.snapshots.current?;
        let members = self.log.memberships().in_snapshot();
        Some(Cell::Snapshot { snapshot, chunks, log_start: self.log.start(), members })
    }

    /// Restores the progress of a snapshot that we were receiving from a leader. The last stored chunk gives
    /// the number of chunks and their running hash, so we need not read the others.
    fn restore_incoming(
        &mut self,
        snapshot: SnapshotInfo,
        stored: &(impl DurableState<Cell, Entry<C>> + ?Sized),
    ) -> Result<(), RecoverError> {
        let (chunks, hash) = match stored.last_entry(self.spare_log())? {
            None => (0, 0),
            Some((index, Entry { payload: EntryPayload::Chunk(chunk), .. })) => (index, chunk.hash),
            Some(_) => return Err(RecoverError::Inconsistent("a snapshot contains an entry of the log")),
        };
        let source = Source::Leader { snapshot, commit: self.commit };
        self.snapshots.incoming = Some(Incoming { source, chunks, hash });
        Ok(())
    }

    /// Finishes any installation or compaction that a crash interrupted. The records are idempotent, so they
    /// do no harm if nothing was interrupted.
    pub(in crate::raft) fn repair_log(&mut self, cx: &mut impl Context<Self>) {
        let Some(repair) = self.log_repair.take() else { return };
        if repair.is_obsolete {
            cx.persist(Record::Truncate { log: LOG, from: 0 });
        }
        if let Some(value) = self.snapshot_cell().filter(|_| repair.is_shortened) {
            // Record the new start of the log before discarding the entries. Otherwise a crash in between
            // would leave the cell pointing at entries that are gone.
            cx.persist(Record::Put { cell: SNAPSHOT, value });
        }
        if self.log.start().index.0 > 0 {
            // This is needed even if the log is empty, because it also moves the index at which the store
            // expects the next append.
            cx.persist(discard(self.log.start()));
        }
        if repair.is_received {
            cx.persist(Record::Remove { cell: RECEIVING });
        }
        if self.snapshots.incoming.is_none() {
            truncate_chunks(self.spare_log(), cx);
        }
    }

    /// Checks the snapshots and the log against the disk.
    pub(in crate::raft) fn check_durable_log(
        &self,
        image: &Image<Cell, Entry<C>>,
    ) -> Result<(), &'static str> {
        let repair = self.log_repair.unwrap_or_default();
        if image.get(SNAPSHOT) != self.snapshot_cell().as_ref() && !repair.is_shortened {
            return Err("the durable snapshot differs");
        }
        let receiving = match self.snapshots.incoming {
            Some(Incoming { source: Source::Leader { snapshot, .. }, chunks, .. }) => {
                if image.last_index(self.spare_log()).unwrap_or(0) != chunks {
                    return Err("the durable part of a leader's snapshot differs");
                }
                Some(Cell::Receiving(snapshot))
            }
            _ => None,
        };
        if image.get(RECEIVING) != receiving.as_ref() && !repair.is_received {
            return Err("the durable snapshot of a leader differs");
        }
        let start = self.log.start().index;
        let mut last = start;
        for (index, entry) in image.log(LOG).filter(|_| !repair.is_obsolete) {
            let index = Index(index);
            if index <= start {
                if self.log_repair.is_none() {
                    return Err("the durable log has entries that a snapshot replaced");
                }
                continue;
            }
            if self.term_at(index) != Some(entry.term) {
                return Err("a durable entry has another term");
            }
            if self.entry(index).is_some_and(|cached| cached != entry) {
                return Err("a durable entry differs");
            }
            last = index;
        }
        if last == self.last().index { Ok(()) } else { Err("the durable log ends elsewhere") }
    }
}

/// Checks that a log of chunks is empty or starts at index 1. Truncating a log does not reset its first
/// index, so the next snapshot could not be written to one that starts elsewhere.
fn check_first_chunk<C: Payload>(
    log: LogId,
    stored: &(impl DurableState<Cell, Entry<C>> + ?Sized),
) -> Result<(), RecoverError> {
    let mut first = None;
    stored.entries(log, 0, &mut |index, _| {
        first = Some(index);
        false
    })?;
    match first {
        Some(found @ (0 | 2..)) => Err(RecoverError::Gap { log, expected: 1, found }),
        _ => Ok(()),
    }
}

/// Checks the content of the cell [`SNAPSHOT`].
fn check_snapshot(snapshot: &SnapshotInfo, chunks: LogId, log_start: Position) -> Result<(), RecoverError> {
    if snapshot.chunks == 0 {
        return Err(RecoverError::Inconsistent(
            "a restore was interrupted: delete this store, and restore again",
        ));
    }
    let last = snapshot.last;
    let is_valid = CHUNKS.contains(&chunks)
        && (1..=MAX_SNAPSHOT_INDEX).contains(&last.index.0)
        && last.term.0 > 0
        && (log_start.index.0 == 0) == (log_start.term.0 == 0)
        && log_start.index <= last.index
        && log_start.term <= last.term;
    if is_valid {
        Ok(())
    } else {
        Err(RecoverError::Inconsistent("the snapshot's indices or terms are invalid"))
    }
}
