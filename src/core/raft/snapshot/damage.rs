//! Repair of a damaged disk: a new snapshot replaces chunks and entries that no longer read back.
//!
//! The state in memory has every applied entry. So the repair needs no peer. It needs no new entry either, because the new snapshot
//! may end at the same index as the damaged one. A leader can then bring up to date the very follower that it needs for a quorum.

#[cfg(feature = "wire")]
use crate::id::LogId;
use crate::raft::{Index, Mode, Payload, Raft, Role, Transfer};

/// What the next snapshot has to replace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Damage {
    pub(super) in_snapshot: bool,
    /// The last damaged entry.
    pub(super) entry: Option<Index>,
}

impl<C: Payload> Raft<C> {
    /// The disk cannot read `index` of `log`. Returns the index of an entry or a snapshot that the application still needs, if the
    /// node has no other copy of it.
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

    /// A truncation may have removed that entry, but not the damaged ones before it.
    pub(super) fn damaged_entry(&self) -> Option<Index> {
        self.snapshots.damage.entry.map(|entry| entry.min(self.last().index))
    }

    /// A snapshot up to `last` is about to replace the current one, and the entries up to `log_start`.
    pub(super) fn end_damage(&mut self, last: Index, log_start: Index) {
        let entry = self.damaged_entry().filter(|entry| *entry > log_start);
        self.snapshots.damage = Damage { in_snapshot: false, entry };
        if self.snapshot().is_none_or(|snapshot| snapshot.last.index != last) {
            return;
        }
        // Loads and transfers know their snapshot by its index, but the same state may have other chunks now.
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
