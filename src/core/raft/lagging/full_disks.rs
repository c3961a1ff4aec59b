//! Hooks for dealing with a follower whose disk is full. Raft itself does not know about disk space. The
//! machine that embeds it does, and chooses what to send to such a follower.

use crate::raft::{Index, Mode, Payload, Raft, Transfer};

impl<C: Payload> Raft<C> {
    /// Records whether the disk of the member at `slot` is full.
    pub(crate) fn set_full(&mut self, slot: usize, is_full: bool) {
        if let Some(peer) = self.progress_mut(slot) {
            peer.contact.is_full = is_full;
        }
    }

    /// Switches the peer at `slot` to receiving the snapshot, even if our log still has the entries that it
    /// lacks. With `only_if_smaller`, switches it to those entries instead if they take fewer bytes. Either
    /// is safe, because at worst we resend something.
    pub(crate) fn prefer_snapshot(&mut self, slot: usize, only_if_smaller: bool) {
        let (Some(snapshot), Some(peer)) = (self.snapshot(), self.peers().get(slot)) else { return };
        let last = snapshot.last.index;
        // Assume that the appends in flight are lost, because a peer with a full disk drops them. So in
        // `Replicate` mode only `matched` counts as stored.
        let is_pipelined = matches!(peer.mode, Mode::Replicate(_));
        let stored = if is_pipelined { peer.matched } else { Index(peer.next.0.saturating_sub(1)) };
        if stored >= last {
            return;
        }
        // If the peer is already in the mode we want, leave it alone. Setting the mode again would restart a
        // transfer that is in progress.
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
        // We don't know the sizes of entries that were evicted from memory, so assume the maximum for each.
        let evicted = self.log.evicted().min(last).0.saturating_sub(stored.0);
        let evicted_bytes = evicted.saturating_mul(self.config.max_command_bytes as u64);
        let log_bytes = evicted_bytes.saturating_add(self.log.cached_bytes(stored, last) as u64);
        stored >= self.log.start().index && log_bytes < self.snapshot_bytes()
    }
}
