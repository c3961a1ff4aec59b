//! Hooks for the replica of a service (see `replicated.rs`), mostly for a state on disk. An application of
//! bare Raft needs none of them.

use super::Index;
#[cfg(feature = "wire")]
use super::{Mode, Payload, Raft, Role};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Layer {
    /// Whether the machine that embeds Raft follows its proposals and reads by their indices. It applies
    /// entries at its own pace and has its own deadlines, so we settle no proposal and hold no read for it.
    pub(super) tracks_requests: bool,
    /// Whether the application's state is on disk. Such a replica has snapshots with and without a copy of
    /// the database, so a new snapshot may replace one that ends at the same index.
    pub(super) is_on_disk: bool,
    /// Whether we hold back committed entries, because the database is still busy applying earlier ones.
    pub(super) is_delivery_paused: bool,
    /// The last entry that must not stay in the log as a trailing entry once a snapshot contains it.
    pub(super) retired: Index,
}

#[cfg(feature = "wire")]
impl<C: Payload> Raft<C> {
    pub(crate) const fn set_on_disk(&mut self) {
        self.layer.is_on_disk = true;
    }

    /// Makes the next snapshot remove all entries up to `last` from the log (see `replicated/retirement.rs`).
    pub(crate) const fn retire_entries(&mut self, last: Index) {
        self.layer.retired = last;
    }

    pub(crate) fn has_retired_entries(&self) -> bool {
        self.log.start().index < self.layer.retired
    }

    /// Sets whether the member at `slot` must remain a learner, even if it has caught up.
    pub(crate) fn hold_promotion(&mut self, slot: usize, is_held: bool) {
        if let Some(peer) = self.progress_mut(slot) {
            peer.contact.is_held = is_held;
        }
    }

    /// The cluster identity in the last record that we emitted, which may not be durable yet.
    /// `cluster_identity` can be ahead of it, because `admit_message` adopts an identity but only the next
    /// step persists it.
    pub(crate) const fn emitted_identity(&self) -> Option<u64> {
        self.lineage.emitted
    }

    /// Pauses or unpauses the delivery of committed entries, and returns the previous setting. After
    /// unpausing, the caller sends [`Request::Restored`](super::Request::Restored) to deliver the entries
    /// that were held back.
    pub(crate) const fn pause_delivery(&mut self, is_paused: bool) -> bool {
        core::mem::replace(&mut self.layer.is_delivery_paused, is_paused)
    }

    /// Restarts the stall timer of the followers that wait for a snapshot. The replica has withheld their
    /// chunks until `now`, while it copied its database, so their lack of progress was not their fault.
    pub(crate) fn end_withholding(&mut self, now: crate::time::Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        for peer in leader.progress.iter_mut().filter(|peer| matches!(peer.mode, Mode::Snapshot(_))) {
            peer.contact.lacks_since = Some(now);
        }
    }
}
