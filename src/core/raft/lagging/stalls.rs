//! A follower that stores nothing.
//!
//! Replies to heartbeats are short, and do not wait for the disk. So a follower may reply, and yet store nothing. It is *stalled* once
//! it has lacked entries for `disk_timeout`, without acknowledging a new entry or chunk.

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
    /// The leader has appended entries, which each member lacks.
    pub(in crate::raft) fn expect_storing(&mut self, now: Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        for peer in &mut leader.progress {
            peer.contact.lacks_since.get_or_insert(now);
        }
    }

    /// Ends a stall of the peer at `slot`, if its reply acknowledges anything new.
    pub(super) fn observe_storing(&mut self, slot: usize, before: Acknowledged, outcome: Outcome, now: Time) {
        let last_entry = self.last().index;
        // A chunk of a replaced snapshot counts too. Otherwise a returning follower would stay stalled, and so delay nothing, for as
        // long as snapshots are saved faster than one chunk travels.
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
