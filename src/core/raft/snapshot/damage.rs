//! Repairs disk corruption by saving a new snapshot, which replaces the chunks and entries that can no longer
//! be read.
//!
//! The application's state in memory reflects every applied entry, so the repair needs no help from a peer.
//! It does not need a new commit either, because the new snapshot may end at the same index as the corrupt
//! one. That matters if a leader has no quorum until a follower catches up, and that follower needs the
//! corrupt data.

#[cfg(feature = "wire")]
use crate::id::LogId;
use crate::raft::{Index, Mode, Payload, Raft, Role, Transfer};

/// The known corruption on disk, which the next snapshot should replace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Damage {
    pub(super) in_snapshot: bool,
    /// The highest index of a log entry that was reported as corrupt.
    pub(super) entry: Option<Index>,
}

impl<C: Payload> Raft<C> {
    /// Records that the disk cannot read `index` of `log`. Returns `None` if we can carry on without that
    /// data. If the application has yet to apply it and we have no copy in memory, returns the index of the
    /// lost entry or snapshot.
    #[cfg(feature = "wire")]
    pub(crate) fn note_damage(&mut self, log: LogId, index: Index) -> Option<Index> {
        let restoring = self.snapshot().map(|snapshot| snapshot.last.index).filter(|_| self.is_restoring());
        if self.snapshots.current.is_some_and(|(_, chunks)| chunks == log) {
            self.snapshots.damage.in_snapshot = true;
            return restoring;
        }
        if log != crate::raft::LOG || index <= self.log.start().index || index > self.last().index {
            return None;
        }
        self.snapshots.damage.entry = self.snapshots.damage.entry.max(Some(index));
        let is_needed = index > restoring.unwrap_or(self.applying);
        (is_needed && self.log.is_evicted(index)).then_some(index)
    }

    /// Whether a snapshot up to `index` would replace anything that is damaged.
    pub(crate) fn is_repaired_by(&self, index: Index) -> bool {
        let current = self.snapshot().map_or(Index(1), |snapshot| snapshot.last.index);
        let covers_entry = self.damaged_entry().is_some_and(|entry| entry <= index);
        index >= current && (self.snapshots.damage.in_snapshot || covers_entry)
    }

    /// The highest corrupt index, capped at the end of the log. If a truncation has removed the reported
    /// entry, entries before it may still be corrupt, so we don't forget the report.
    pub(super) fn damaged_entry(&self) -> Option<Index> {
        self.snapshots.damage.entry.map(|entry| entry.min(self.last().index))
    }

    /// Clears the corruption that a new snapshot repairs. The snapshot ends at `last`, and the log entries up
    /// to `log_start` are about to be discarded.
    pub(super) fn end_damage(&mut self, last: Index, log_start: Index) {
        let entry = self.damaged_entry().filter(|entry| *entry > log_start);
        self.snapshots.damage = Damage { in_snapshot: false, entry };
        if self.snapshot().is_none_or(|snapshot| snapshot.last.index != last) {
            return;
        }
        // The new snapshot ends at the same index as the old one. Reads and transfers identify a snapshot by
        // that index, so they would not notice the change, and could mix chunks of both. Discard the read in
        // flight, and restart all transfers.
        if let Some(load) = &mut self.snapshots.load {
            load.disown();
        }
        let Role::Leader(leader) = &mut self.role else { return };
        for progress in &mut leader.progress {
            if let Mode::Snapshot(transfer) = &mut progress.mode {
                *transfer = Transfer::new(last);
            }
        }
    }
}
