//! Detects a follower that answers heartbeats but stores nothing.
//!
//! Heartbeats are short, and their replies do not wait for the disk. So a follower can look alive although
//! its disk hangs or appends don't reach it. It is *stalled* once it has been missing entries for
//! `disk_timeout` without acknowledging a new entry or chunk.

use core::time::Duration;

use super::Acknowledged;
use crate::raft::{Outcome, Payload, Progress, Raft, Role};
use crate::time::Time;

impl Progress {
    /// Whether the peer has replied within `timeout`.
    pub(in crate::raft) fn replies(&self, now: Time, timeout: Duration) -> bool {
        self.contact.has_replied && self.contact.silence(now) <= timeout
    }

    pub(crate) fn is_stalled(&self, now: Time, timeout: Duration) -> bool {
        self.contact.lacks_since.is_some_and(|since| now.since(since) > timeout)
    }
}

impl<C: Payload> Raft<C> {
    /// Called when the leader appends entries, which no member has yet. Starts the stall timer of each member
    /// for which it is not already running.
    pub(in crate::raft) fn expect_storing(&mut self, now: Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        for peer in &mut leader.progress {
            peer.contact.lacks_since.get_or_insert(now);
        }
    }

    /// Resets the stall timer of the peer at `slot`, if its reply acknowledges a new entry or chunk.
    #[inline]
    pub(super) fn observe_storing(&mut self, slot: usize, before: Acknowledged, outcome: Outcome, now: Time) {
        let last_entry = self.last().index;
        // A stored chunk counts as progress even if we have since replaced that snapshot. Stalled followers
        // don't delay snapshots, so a follower that comes back could otherwise stay stalled for as long as we
        // save snapshots faster than one chunk reaches it.
        let has_replaced_chunk = matches!(outcome, Outcome::Chunk { last, missing: false, .. }
            if self.snapshot().is_some_and(|current| last < current.last.index));
        let Some(peer) = self.progress_mut(slot) else { return };
        let after = peer.acknowledged();
        let has_chunk =
            after.chunks.is_some_and(|chunks| has_replaced_chunk || chunks > before.chunks.unwrap_or(0));
        if has_chunk || after.entry != before.entry {
            peer.contact.lacks_since = (after.entry < last_entry).then_some(now);
            peer.contact.gap = None;
            peer.contact.has_stored = true;
        }
    }
}
