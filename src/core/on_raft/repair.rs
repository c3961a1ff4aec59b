//! A damaged disk: a new snapshot from memory replaces the chunks and entries that cannot be read.

use core::time::Duration;

use super::{OnRaft, Replicated};
use crate::durable::RecoverError;
use crate::id::LogId;
use crate::machine::Context;
use crate::raft::Index;
use crate::raft::lagging::SnapshotReason;

/// The time between two snapshots for a repair. One that fails would otherwise be repeated at once.
const REPAIR_PAUSE: Duration = Duration::from_secs(4);

impl<M: Replicated> OnRaft<M> {
    pub(super) fn on_damaged(&mut self, log: LogId, index: u64, cx: &mut impl Context<Self>) {
        if self.applier.raft.note_damage(log, Index(index)).is_some() {
            let problem = "the disk cannot read records that are not in memory: replace this replica";
            self.mark_corrupt(RecoverError::Inconsistent(problem), cx);
        }
        self.process_events(cx);
    }

    /// Begins a snapshot, once the image has all that is damaged.
    pub(super) fn continue_repair(&mut self, cx: &mut impl Context<Self>) {
        let is_due = self.raft().is_repaired_by(self.applier.applied.index) && cx.now() >= self.next_repair;
        // An image that may be wrong must not replace the log that could rebuild it.
        if is_due && !self.corrupt && self.applier.compact(SnapshotReason::Disk, cx.now()) {
            self.next_repair = cx.now().after(REPAIR_PAUSE);
            self.take_events(cx);
        }
    }
}
