//! The one rule for snapshots: whether the next one may begin, or the leader retains its log for a follower.
//!
//! The log grows while a snapshot travels. If the next snapshot discarded these entries, the follower would need that snapshot too,
//! and so on for ever. So a follower that advances delays the next snapshot, until the log has grown by one *budget*.
//!
//! [`Raft::may_snapshot`] decides, before the state is copied. The first row that applies counts.
//!
//! | situation | reason: `Growth` | `Follower` | `Disk` |
//! |---|---|---|---|
//! | the index is not applied, or the snapshot would be no newer and repair nothing | useless | useless | useless |
//! | this node is receiving a snapshot, into the same log of chunks | waits | waits | waits |
//! | the budget is spent | begins | begins | begins |
//! | a follower has stored chunks, or catches up after the last one | waits | waits | begins |
//! | a follower replies, and its first chunk is on the way | waits | begins | begins |
//! | otherwise | begins | begins | begins |
//!
//! A [stalled](super::stalls) follower counts in no row. A shorter pause does not cost a follower its chunks.
//!
//! All followers share the budget, and only a new snapshot renews it. A follower whose link is slower than the writes never catches up.

use super::Acknowledged;
use crate::raft::config::ENTRY_OVERHEAD_BYTES;
use crate::raft::{Entry, Index, Mode, Payload, Position, Progress, Raft, Refusal, Role};
use crate::time::Time;

/// The budget is this multiple of its base. After a fresh snapshot, that suffices for a follower whose link is a quarter faster than
/// the writes.
pub(crate) const BUDGET_FACTOR: u64 = 4;

/// Why a snapshot is wanted: a column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "wire"), allow(dead_code, reason = "bare Raft knows only one reason"))]
pub(crate) enum SnapshotReason {
    /// The log has grown, or the application of bare Raft asks.
    Growth,
    /// A follower is better served by a new snapshot than by the current one.
    Follower,
    /// The disk of this node is full or damaged.
    Disk,
}

impl<C: Payload> Raft<C> {
    /// Whether a snapshot up to `index` may begin now.
    pub(crate) fn may_snapshot(
        &self,
        index: Index,
        reason: SnapshotReason,
        now: Time,
    ) -> Result<(), Refusal> {
        self.snapshot_end(index)?;
        if self.is_receiving() {
            return Err(Refusal::SnapshotInUse);
        }
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        let has_budget = leader.retained_bytes < self.retention_budget();
        if has_budget && leader.progress.iter().any(|peer| self.waits_for(peer, reason, now)) {
            return Err(Refusal::SnapshotInUse);
        }
        Ok(())
    }

    /// The last entry of a snapshot up to `index`, unless that snapshot is useless.
    pub(in crate::raft) fn snapshot_end(&self, index: Index) -> Result<Position, Refusal> {
        let is_newer = index > self.snapshot().map_or(Index(0), |snapshot| snapshot.last.index);
        let is_useful = is_newer || self.is_repaired_by(index);
        let is_same = self.snapshot().is_some_and(|snapshot| snapshot.last.index == index);
        let is_useful = is_useful || (is_same && self.layer.is_on_disk);
        let term = self.log.term_at(index).filter(|_| is_useful && index <= self.applying);
        Ok(Position { term: term.ok_or(Refusal::SnapshotIndex)?, index })
    }

    /// The rows of the table that concern one follower.
    fn waits_for(&self, peer: &Progress, reason: SnapshotReason, now: Time) -> bool {
        if reason == SnapshotReason::Disk || peer.is_retired || peer.is_stalled(now, self.config.disk_timeout)
        {
            return false;
        }
        match peer.mode {
            Mode::Snapshot(transfer) if transfer.advanced => true,
            // A transfer also begins to a peer that is down, so only a reply shows that anybody waits for it.
            Mode::Snapshot(_) => {
                reason == SnapshotReason::Growth && peer.replies(now, self.config.election_timeout.max)
            }
            Mode::Probe { .. } | Mode::Replicate(_) => peer.is_catching_up,
        }
    }

    /// The bytes by which the log may grow while the next snapshot waits. A small state gets at least as much as one of
    /// `trailing_bytes`.
    fn retention_budget(&self) -> u64 {
        let base = self.snapshot_bytes().max(self.config.trailing_bytes as u64);
        base.saturating_mul(BUDGET_FACTOR)
    }

    /// An upper bound for the size of the current snapshot.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        let chunks = self.snapshot().map_or(0, |snapshot| snapshot.chunks);
        chunks.saturating_mul(self.config.max_chunk_bytes as u64)
    }

    /// The leader has appended `entries`. They count against the budget if a snapshot would wait.
    pub(in crate::raft) fn spend_budget(&mut self, entries: &[Entry<C>], now: Time) {
        if !self.peers().iter().any(|peer| self.waits_for(peer, SnapshotReason::Growth, now)) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let sizes =
            entries.iter().map(|entry| entry.size_bytes().saturating_add(ENTRY_OVERHEAD_BYTES) as u64);
        leader.retained_bytes = sizes.fold(leader.retained_bytes, u64::saturating_add);
    }

    /// A snapshot is complete, so the next one may wait again.
    pub(in crate::raft) const fn renew_budget(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.retained_bytes = 0;
        }
    }

    /// Follows the peer at `slot` from its last chunk until it keeps up.
    pub(super) fn observe_catching_up(&mut self, slot: usize, before: Acknowledged) {
        let commit = self.commit;
        let Some(peer) = self.progress_mut(slot) else { return };
        let after = peer.acknowledged();
        let is_in_transfer = after.chunks.is_some();
        if is_in_transfer || peer.keeps_up(commit) {
            peer.is_catching_up = false;
        } else if before.chunks.is_some() && after.entry > before.entry {
            // The reply to the last chunk acknowledges the entries that the snapshot contains.
            peer.is_catching_up = true;
        }
        if !is_in_transfer {
            peer.contact.is_transfer_known = false;
        }
    }

    /// Whether a peer replies, and waits for its first chunk: the moment to replace an outdated snapshot. Each peer counts once until
    /// it is silent or has the snapshot, so that fast writes cannot delay its transfer for ever.
    #[cfg(feature = "wire")]
    pub(crate) fn take_new_transfers(&mut self, now: Time) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        let mut is_new = false;
        for peer in &mut leader.progress {
            if !peer.replies(now, self.config.election_timeout.max) {
                peer.contact.is_transfer_known = false;
            } else if peer.acknowledged().chunks == Some(0) && !peer.contact.is_transfer_known {
                peer.contact.is_transfer_known = true;
                is_new = true;
            }
        }
        is_new
    }
}
