//! Followers that lag: the leader retains its log for one that catches up, and notices one that stores nothing.
//!
//! **Retention.** The log grows while a snapshot travels. If the next snapshot discarded these entries, the follower would need
//! that snapshot too, and so on for ever. So the next snapshot waits until the follower keeps up, within a limit in bytes.
//!
//! **Stalls.** Replies to heartbeats are short, and do not wait for the disk. So a follower may reply, and yet store nothing. It is
//! *stalled* once it has lacked entries for `disk_timeout`, without acknowledging a new entry or chunk. A follower with a hung disk
//! answers no probe. A follower that receives no long message answers each probe with the same *gap*.

use core::time::Duration;

use super::config::ENTRY_OVERHEAD_BYTES;
use super::{Entry, Index, Mode, Notice, Outcome, Payload, Progress, Raft, Role};
use crate::id::NodeId;
use crate::machine::Context;
use crate::time::Time;

/// The retained log may grow by this multiple of the snapshot, or of `trailing_bytes`. After a fresh snapshot, that suffices for a
/// follower whose link is a quarter faster than the writes.
const RETENTION_FACTOR: u64 = 4;
/// Fewer reports of one gap may be the result of random losses.
const GAP_REPORTS: u8 = 8;

/// The first data that a peer lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    EntryAfter(Index),
    Chunk(u64),
    #[cfg(feature = "wire")]
    Page {
        page: u64,
        byte: u64,
    },
}

/// Successive reports of the same gap.
#[derive(Clone, Copy, Debug)]
pub(super) struct GapReports {
    gap: Gap,
    since: Time,
    count: u8,
    is_notified: bool,
}

/// What a peer has acknowledged: its last entry, and its chunks if it receives a snapshot.
#[derive(Clone, Copy)]
pub(super) struct Acknowledged {
    entry: Index,
    chunks: Option<u64>,
}

impl Progress {
    pub(super) const fn acknowledged(&self) -> Acknowledged {
        let chunks = if let Mode::Snapshot(transfer) = &self.mode { Some(transfer.chunk) } else { None };
        Acknowledged { entry: self.matched, chunks }
    }

    pub(crate) fn is_stalled(&self, now: Time, timeout: Duration) -> bool {
        self.contact.lacks_since.is_some_and(|since| now.since(since) > timeout)
    }

    /// Whether the peer was reported by [`Notice::LongMessagesLost`], and has stored nothing since.
    #[cfg(feature = "wire")]
    pub(crate) fn loses_long_messages(&self) -> bool {
        self.contact.gap.is_some_and(|reports| reports.is_notified)
    }
}

impl<C: Payload> Raft<C> {
    /// The leader has appended `entries`, which each member lacks.
    pub(super) fn observe_append(&mut self, entries: &[Entry<C>], now: Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        for peer in &mut leader.progress {
            peer.contact.lacks_since.get_or_insert(now);
            if peer.retention_bytes > 0 {
                let sizes =
                    entries.iter().map(|it| it.size_bytes().saturating_add(ENTRY_OVERHEAD_BYTES) as u64);
                peer.retention_bytes = sizes.fold(peer.retention_bytes, u64::saturating_sub);
            }
        }
    }

    /// The leader has handled `outcome`, the reply of the peer at `slot`.
    pub(super) fn observe_outcome(
        &mut self,
        slot: usize,
        before: Acknowledged,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) {
        let last = self.last().index;
        let limit = self.snapshot_bytes().max(self.config.trailing_bytes as u64);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(peer) = leader.progress.get_mut(slot) else { return };
        let after = peer.acknowledged();
        peer.contact.is_transfer_known &= after.chunks.is_some();
        if after.entry != before.entry || after.chunks.unwrap_or(0) > before.chunks.unwrap_or(0) {
            peer.contact.lacks_since = (after.entry < last).then(|| cx.now());
            peer.contact.gap = None;
            peer.contact.has_stored = true;
        }
        if peer.keeps_up(self.commit) || after.chunks.is_some() {
            peer.retention_bytes = 0;
        } else if before.chunks.is_some() && after.entry > before.entry {
            peer.retention_bytes = limit.saturating_mul(RETENTION_FACTOR);
        }
        let gap = match outcome {
            Outcome::Conflict { hint, .. } => Gap::EntryAfter(hint.index),
            Outcome::Chunk { next, missing: true, .. } => Gap::Chunk(next),
            _ => return,
        };
        if let Some(peer) = self.observe_gap(slot, gap, cx.now()) {
            // Immediate: the notice claims nothing about any disk.
            cx.notify_immediate(Notice::LongMessagesLost { peer });
        }
    }

    /// The peer at `slot` reports `gap`. Returns its id, once, if no repetition fills that gap.
    pub(crate) fn observe_gap(&mut self, slot: usize, gap: Gap, now: Time) -> Option<NodeId> {
        let timeout = self.config.disk_timeout;
        let (node, peer) = self.peer_mut(slot)?;
        // A full peer drops long messages on purpose.
        let known = peer.contact.gap.filter(|reports| reports.gap == gap && !peer.contact.is_full);
        let mut reports = known.unwrap_or(GapReports { gap, since: now, count: 0, is_notified: false });
        reports.count = reports.count.saturating_add(1);
        let is_due =
            !reports.is_notified && reports.count >= GAP_REPORTS && now.since(reports.since) > timeout;
        reports.is_notified |= is_due;
        peer.contact.gap = Some(reports);
        is_due.then_some(node)
    }

    /// Whether the next snapshot waits for a follower that has restored the current one.
    pub(crate) fn retains_log(&self, now: Time) -> bool {
        self.advancing_peers(now).any(|peer| peer.retention_bytes > 0)
    }

    /// Whether another snapshot would cost a follower its progress: several chunks, or the entries that it needs next.
    pub(crate) fn is_serving_follower(&self, now: Time) -> bool {
        self.retains_log(now) || self.advancing_peers(now).any(|peer| peer.acknowledged().chunks > Some(1))
    }

    fn advancing_peers(&self, now: Time) -> impl Iterator<Item = &Progress> {
        self.peers().iter().filter(move |peer| !peer.is_stalled(now, self.config.disk_timeout))
    }

    /// The progress of each member, by slot. Empty unless this node leads.
    pub(crate) fn peers(&self) -> &[Progress] {
        if let Role::Leader(leader) = &self.role { &leader.progress } else { &[] }
    }

    /// An upper bound for the size of the current snapshot.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot()
            .map_or(0, |snapshot| snapshot.chunks)
            .saturating_mul(self.config.max_chunk_bytes as u64)
    }
}

/// For the layers that decide when to save a snapshot.
#[cfg(feature = "wire")]
impl<C: Payload> Raft<C> {
    /// Whether a peer replies, and waits for its first chunk. Each peer counts once until it is silent or has the snapshot, so that
    /// fast writes cannot delay its transfer for ever.
    pub(crate) fn take_new_transfers(&mut self, now: Time) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        let mut is_new = false;
        for peer in &mut leader.progress {
            if peer.last_reply().is_none_or(|at| now.since(at) > self.config.election_timeout.max) {
                peer.contact.is_transfer_known = false;
            } else if peer.acknowledged().chunks == Some(0) {
                is_new |= !core::mem::replace(&mut peer.contact.is_transfer_known, true);
            }
        }
        is_new
    }

    /// The next snapshot no longer waits for followers that catch up.
    pub(crate) fn end_retention(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        for peer in &mut leader.progress {
            peer.retention_bytes = 0;
        }
    }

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
        let evicted = self.log.evicted().min(last).0.saturating_sub(stored.0);
        let evicted_bytes = evicted.saturating_mul(self.config.max_command_bytes as u64);
        let log_bytes = evicted_bytes.saturating_add(self.log.cached_bytes(stored, last) as u64);
        let uses_log =
            only_if_smaller && stored >= self.log.start().index && log_bytes < self.snapshot_bytes();
        let Some((_, peer)) = self.peer_mut(slot) else { return };
        peer.mode = match (&peer.mode, uses_log) {
            (Mode::Snapshot(_), true) => Mode::Probe { sent: None },
            (Mode::Snapshot(_), false) | (_, true) => return,
            (_, false) => Mode::Snapshot(super::Transfer::new(last)),
        };
        peer.next = Index(stored.0.saturating_add(1));
    }
}
