//! A full follower recovers once data is deleted.
//!
//! The deletions are at the end of a log that the follower declines. So the leader compacts early, and sends its snapshot instead.
//! The leader learns the size of its state only by saving it. Therefore it tries after any command, with growing pauses.

use alloc::vec::Vec;

use super::MAX_PAUSE_INTERVALS;
use crate::raft::lagging::SnapshotReason;
use crate::replicated::Replica;
use crate::replicated::application::Application;
use crate::time::Time;

/// These snapshots write no more than this for each interval of the clock, however large the state is.
const BYTES_PER_INTERVAL: u64 = 8 << 20;

/// The early snapshots of a leader for its full followers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Relief {
    /// Whether no command has run since the last one began.
    pub(super) is_current: bool,
    /// The intervals since then in which a follower has waited.
    intervals: u64,
    /// The least number of them before the next one. It doubles until no member is full.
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

    /// Whether this node and the peers that have room are no quorum.
    pub(in crate::replicated) fn needs_full_members(&self) -> bool {
        !self.is_quorum(self.peers_with_room(self.largest_command()).chain([self.raft().id()]))
    }

    pub(super) fn relieve_full_followers(&mut self, now: Time) {
        let mut waiting = self.mark_full_members();
        if waiting.is_empty() {
            self.quota.relief = Relief::default();
        }
        // A copy of a database needs more room than the entries that it replaces.
        if self.applier.external.is_some() {
            return;
        }
        // A full node that still stores entries applies the deletions itself.
        let timeout = self.config.raft.election_timeout.max;
        waiting
            .retain(|slot| self.raft().peers().get(*slot).is_some_and(|peer| peer.is_stalled(now, timeout)));
        // A state that may be wrong must not replace that of a follower.
        if waiting.is_empty() || self.digests.diverged().is_some() {
            return;
        }
        // A follower that the quorum needs uses up its reserve, which may hold a few entries but no snapshot.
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
