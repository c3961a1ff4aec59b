//! What a replica with its state on disk changes in its Raft node. No other user of Raft does.

#[cfg(feature = "wire")]
use super::{Mode, Payload, Raft, Role};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Layer {
    /// Whether the state is on disk. A snapshot may then replace one of the same index, since there are two kinds.
    pub(super) is_on_disk: bool,
    /// Whether committed entries stay in the log, because the database has not applied the earlier ones.
    pub(super) is_delivery_paused: bool,
}

#[cfg(feature = "wire")]
impl<C: Payload> Raft<C> {
    pub(crate) const fn set_on_disk(&mut self) {
        self.layer.is_on_disk = true;
    }

    /// The identity of the cluster, once its record is emitted. Admission adopts one without a step, and so without a record.
    pub(crate) const fn emitted_identity(&self) -> Option<u64> {
        self.lineage.emitted
    }

    /// Returns whether delivery was paused. After a pause, [`Request::Restored`](super::Request::Restored) continues it.
    pub(crate) const fn pause_delivery(&mut self, is_paused: bool) -> bool {
        core::mem::replace(&mut self.layer.is_delivery_paused, is_paused)
    }

    /// The followers that wait for a snapshot were sent nothing until `now`. So that time does not count as a stall.
    pub(crate) fn end_withholding(&mut self, now: crate::time::Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        for peer in leader.progress.iter_mut().filter(|peer| matches!(peer.mode, Mode::Snapshot(_))) {
            peer.contact.lacks_since = Some(now);
        }
    }
}
