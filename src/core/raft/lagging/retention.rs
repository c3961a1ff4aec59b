//! Decides whether a new snapshot may begin, or whether the leader must keep its log for a lagging follower.
//!
//! The log grows while a snapshot is being sent. If the next snapshot discarded those new entries, the
//! follower would need that snapshot too, and might never catch up. So a follower that is making progress
//! delays the next snapshot. To bound disk usage, the delay ends when the log has grown by a certain number
//! of bytes, the *budget*.
//!
//! [`Raft::may_snapshot`] decides, before the application copies its state. The columns are the
//! `SnapshotReason`, and the first row that applies gives the result.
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
//! A [stalled](super::stalls) follower never delays a snapshot. A follower that pauses for less than
//! `disk_timeout` still does, so it keeps the chunks that it has received.
//!
//! All followers share one budget, which is reset only when a new snapshot is saved. A follower whose link is
//! slower than the rate of writes never catches up.

use super::Acknowledged;
use crate::raft::config::ENTRY_OVERHEAD_BYTES;
use crate::raft::{Entry, Index, Mode, Payload, Position, Progress, Raft, Refusal, Role};
use crate::time::Time;

/// The budget is this many times the size of the snapshot, or of `trailing_bytes` if that is larger. Starting
/// from a fresh snapshot, this is enough for a follower whose link is 25% faster than the rate of writes.
pub(crate) const BUDGET_FACTOR: u64 = 4;

/// Why a snapshot is wanted. This determines which followers it waits for: see the table in the module
/// header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "wire"), allow(dead_code, reason = "bare Raft knows only one reason"))]
pub(crate) enum SnapshotReason {
    /// The log has grown. Snapshots that the application of a plain Raft node saves also have this reason.
    Growth,
    /// A follower needs a new snapshot: for example, ours is so old that a long stretch of the log would have
    /// to follow it, or the follower's disk is full and a smaller one may fit.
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

    /// Checks that a snapshot up to `index` would be useful, and returns the position of that entry. The
    /// entry must have been applied, and the snapshot must be newer than the current one or repair
    /// corruption. If the application's state is on disk, it may also end at the same index as the current
    /// one (see `layer.rs`).
    pub(in crate::raft) fn snapshot_end(&self, index: Index) -> Result<Position, Refusal> {
        let is_newer = index > self.snapshot().map_or(Index(0), |snapshot| snapshot.last.index);
        let is_useful = is_newer || self.is_repaired_by(index);
        let is_same = self.snapshot().is_some_and(|snapshot| snapshot.last.index == index);
        let is_useful = is_useful || (is_same && self.layer.is_on_disk);
        let term = self.log.term_at(index).filter(|_| is_useful && index <= self.applying);
        Ok(Position { term: term.ok_or(Refusal::SnapshotIndex)?, index })
    }

    /// Whether a snapshot for `reason` should wait for `peer`, according to the table in the module header.
    fn waits_for(&self, peer: &Progress, reason: SnapshotReason, now: Time) -> bool {
        if reason == SnapshotReason::Disk || peer.is_retired || peer.is_stalled(now, self.config.disk_timeout)
        {
            return false;
        }
        match peer.mode {
            Mode::Snapshot(transfer) if transfer.advanced => true,
            // No chunk is acknowledged yet. We also start transfers to peers that are down, so wait only if
            // this one has replied recently.
            Mode::Snapshot(_) => {
                reason == SnapshotReason::Growth && peer.replies(now, self.config.election_timeout.max)
            }
            Mode::Probe { .. } | Mode::Replicate(_) => peer.is_catching_up,
        }
    }

    /// How many bytes the log may grow while followers delay the next snapshot. It is proportional to the
    /// snapshot, which takes longer to send if it is large. `trailing_bytes` sets a minimum for small
    /// snapshots.
    fn retention_budget(&self) -> u64 {
        let base = self.snapshot_bytes().max(self.config.trailing_bytes as u64);
        base.saturating_mul(BUDGET_FACTOR)
    }

    /// An upper bound for the size of the current snapshot.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        let chunks = self.snapshot().map_or(0, |snapshot| snapshot.chunks);
        chunks.saturating_mul(self.config.max_chunk_bytes as u64)
    }

    /// Charges newly appended `entries` to the budget, if a follower is currently delaying snapshots.
    pub(in crate::raft) fn spend_budget(&mut self, entries: &[Entry<C>], now: Time) {
        // Each append gets here, and few peers lag, so test for that before `waits_for` consults the clock.
        let lags = |peer: &&Progress| peer.is_catching_up || matches!(peer.mode, Mode::Snapshot(_));
        if !self.peers().iter().filter(lags).any(|peer| self.waits_for(peer, SnapshotReason::Growth, now)) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let sizes =
            entries.iter().map(|entry| entry.size_bytes().saturating_add(ENTRY_OVERHEAD_BYTES) as u64);
        leader.retained_bytes = sizes.fold(leader.retained_bytes, u64::saturating_add);
    }

    /// Resets the budget after a snapshot has been saved, so that followers can delay the next one again.
    pub(in crate::raft) const fn renew_budget(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.retained_bytes = 0;
        }
    }

    /// Updates `is_catching_up` for the peer at `slot`. The flag is set when the peer finishes a snapshot
    /// transfer, and cleared when we have sent it all committed entries.
    #[inline]
    pub(super) fn observe_catching_up(&mut self, slot: usize, before: Acknowledged) {
        let commit = self.commit;
        let Some(peer) = self.progress_mut(slot) else { return };
        let after = peer.acknowledged();
        let is_in_transfer = after.chunks.is_some();
        if is_in_transfer || peer.keeps_up(commit) {
            peer.is_catching_up = false;
        } else if before.chunks.is_some() && after.entry > before.entry {
            // The peer was receiving a snapshot, and now acknowledges more entries. So it has just installed
            // the snapshot.
            peer.is_catching_up = true;
        }
        if !is_in_transfer {
            peer.contact.is_transfer_known = false;
        }
    }

    /// Whether a live peer has newly started to wait for its first chunk. That is the best time for the
    /// caller to replace an outdated snapshot. Each peer is reported only once, until it falls silent or
    /// finishes the transfer. Otherwise a high write rate could keep replacing the snapshot, and the transfer
    /// would never start.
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
