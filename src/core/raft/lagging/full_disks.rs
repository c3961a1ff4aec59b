//! A follower whose disk is full. The layer above knows the room of each member, and chooses what a full one is sent.

use crate::raft::{Index, Mode, Payload, Raft, Transfer};

impl<C: Payload> Raft<C> {
    /// Records whether the disk of the member at `slot` is full.
    pub(crate) fn set_full(&mut self, slot: usize, is_full: bool) {
        if let Some(peer) = self.progress_mut(slot) {
            peer.contact.is_full = is_full;
        }
    }

    /// Sends the snapshot to the peer at `slot`, although the log may still have its entries. If `only_if_smaller`, and these entries
    /// are fewer bytes, sends them instead. To Raft, either is only a repetition.
    pub(crate) fn prefer_snapshot(&mut self, slot: usize, only_if_smaller: bool) {
        let (Some(snapshot), Some(peer)) = (self.snapshot(), self.peers().get(slot)) else { return };
        let last = snapshot.last.index;
        // The appends on their way count as lost.
        let is_pipelined = matches!(peer.mode, Mode::Replicate(_));
        let stored = if is_pipelined { peer.matched } else { Index(peer.next.0.saturating_sub(1)) };
        if stored >= last {
            return;
        }
        // Whatever is on its way goes on, if it is the better choice.
        let wants_snapshot = !(only_if_smaller && self.is_log_smaller(stored, last));
        if wants_snapshot == matches!(peer.mode, Mode::Snapshot(_)) {
            return;
        }
        let Some((_, peer)) = self.peer_mut(slot) else { return };
        peer.mode =
            if wants_snapshot { Mode::Snapshot(Transfer::new(last)) } else { Mode::Probe { sent: None } };
        peer.next = Index(stored.0.saturating_add(1));
    }

    /// Whether the log has the entries after `stored` up to `last`, and they are certainly fewer bytes than the snapshot.
    fn is_log_smaller(&self, stored: Index, last: Index) -> bool {
        // The sizes of evicted entries are unknown.
        let evicted = self.log.evicted().min(last).0.saturating_sub(stored.0);
        let evicted_bytes = evicted.saturating_mul(self.config.max_command_bytes as u64);
        let log_bytes = evicted_bytes.saturating_add(self.log.cached_bytes(stored, last) as u64);
        stored >= self.log.start().index && log_bytes < self.snapshot_bytes()
    }
}
