//! Repairs a corrupt disk. If log entries or snapshot chunks cannot be read, we write a new snapshot from the
//! image in memory, which makes them unnecessary.

use core::time::Duration;

use super::{OnRaft, Replicated};
use crate::durable::RecoverError;
use crate::id::LogId;
use crate::machine::Context;
use crate::raft::Index;
use crate::raft::lagging::SnapshotReason;

/// The minimum time between two repair snapshots. Without it, a snapshot that fails would be retried in a
/// tight loop.
const REPAIR_PAUSE: Duration = Duration::from_secs(4);

impl<M: Replicated> OnRaft<M> {
    pub(super) fn on_damaged(&mut self, log: LogId, index: u64, cx: &mut impl Context<Self>) {
        if self.applier.raft.note_damage(log, Index(index)).is_some() {
            let problem = "the disk cannot read records that are not in memory: replace this replica";
            self.mark_corrupt(RecoverError::Inconsistent(problem), cx);
        }
        self.process_events(cx);
    }

    /// Starts a repair snapshot once we have applied everything that is unreadable on disk, so that the
    /// snapshot covers it.
    pub(super) fn continue_repair(&mut self, cx: &mut impl Context<Self>) {
        let is_due = self.raft().is_repaired_by(self.applier.applied.index) && cx.now() >= self.next_repair;
        // If `corrupt` is set, the image may be wrong. Don't snapshot it, because that would discard the log
        // from which it could be rebuilt.
        if is_due && !self.corrupt && self.applier.compact(SnapshotReason::Disk, cx.now()) {
            self.next_repair = cx.now().after(REPAIR_PAUSE);
            self.take_events(cx);
        }
    }
}
