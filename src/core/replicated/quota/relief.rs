//! Helps a follower with a full disk to recover once data has been deleted.
//!
//! The deletions are at the end of the log, which the follower has no space to receive (see `minority.rs`).
//! So the leader compacts early, and sends its smaller snapshot instead. The leader learns the size of its
//! state only by saving it, so it tries after any command, with growing pauses.

use alloc::vec::Vec;

use super::MAX_PAUSE_INTERVALS;
use crate::raft::lagging::SnapshotReason;
use crate::replicated::Replica;
use crate::replicated::application::Application;
use crate::time::Time;

/// Limits the average write rate of these snapshots, in bytes per `clock_interval`. A larger state gets
/// longer pauses.
const BYTES_PER_INTERVAL: u64 = 8 << 20;

/// Paces the snapshots that a leader saves early for its full followers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Relief {
    /// Whether no command has run since the last such snapshot began, so that a new one would be no smaller.
    pub(super) is_current: bool,
    /// The intervals since that snapshot in which a full follower was waiting.
    intervals: u64,
    /// How many such intervals must pass before the next snapshot. It doubles each time, until no member is
    /// full.
    pause: u8,
}

impl<S: Application> Replica<S> {
    /// Informs Raft of the members whose disks are full. Returns their slots, if this node leads.
    pub(in crate::replicated) fn mark_full_members(&mut self) -> Vec<usize> {
        let slots = 0..self.raft().peers().len();
        let full: Vec<_> = slots.clone().filter(|slot| self.is_full(*slot)).collect();
        slots.for_each(|slot| self.applier.raft.set_full(slot, full.contains(&slot)));
        full
    }

    pub(in crate::replicated) fn is_full(&self, slot: usize) -> bool {
        let Some(member) = self.raft().membership().members().get(slot) else { return false };
        let room =
            if member.node == self.raft().id() { self.own_room() } else { self.reported_room(member.node) };
        room.is_some_and(|room| room < self.largest_command())
    }

    /// Whether a quorum is impossible without the members that are full, or have not reported their room.
    pub(in crate::replicated) fn needs_full_members(&self) -> bool {
        !self.is_quorum(self.peers_with_room(self.largest_command()).chain([self.raft().id()]))
    }

    pub(super) fn relieve_full_followers(&mut self, now: Time) {
        let mut waiting = self.mark_full_members();
        if waiting.is_empty() {
            self.quota.relief = Relief::default();
        }
        // This does not help a state on disk: receiving a copy of the database takes more space than
        // receiving the entries would.
        if self.applier.external.is_some() {
            return;
        }
        // Help only followers that have stalled. One that still stores entries will apply the deletions
        // itself.
        let timeout = self.config.raft.election_timeout.max;
        waiting
            .retain(|slot| self.raft().peers().get(*slot).is_some_and(|peer| peer.is_stalled(now, timeout)));
        // If our state has diverged it may be wrong, so it must not replace a follower's state.
        if waiting.is_empty() || self.digests.diverged().is_some() {
            return;
        }
        // If the quorum needs the follower, it accepts data into its reserve, which may hold a few entries
        // but no snapshot. In that case, send the snapshot only if it is smaller than the entries.
        let is_needed = self.needs_full_members();
        for slot in waiting {
            self.applier.raft.prefer_snapshot(slot, is_needed);
        }
        let least_pause = self.raft().snapshot_bytes() / BYTES_PER_INTERVAL;
        let relief = &mut self.quota.relief;
        relief.intervals = relief.intervals.saturating_add(1);
        let may_shrink = !relief.is_current || self.applier.unsaved_bytes > 0;
        let is_due = may_shrink && relief.intervals >= least_pause.max(relief.pause.into());
        if is_due && self.applier.compact(SnapshotReason::Follower, now) {
            let pause = relief.pause.saturating_mul(2).clamp(2, MAX_PAUSE_INTERVALS);
            *relief = Relief { is_current: true, intervals: 0, pause };
        }
    }
}
