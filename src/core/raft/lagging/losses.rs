//! Detects a network path that delivers short messages but loses long ones, for example because its MTU is
//! too small.
//!
//! A follower behind such a path receives our short probes but not the data, so it answers every probe with
//! the same *gap*: the first entry or chunk that it lacks. A follower with a hung disk also makes no
//! progress, but it does not answer probes at all.

use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::{Index, Notice, Outcome, Payload, Raft};
use crate::time::Time;

/// How often a peer must report the same gap before we blame the path. Fewer reports could be due to random
/// losses.
const GAP_REPORTS: u8 = 8;

/// The first data that a peer lacks: a log entry, a snapshot chunk, or part of an archive page of a
/// `Replica`.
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
pub(in crate::raft) struct GapReports {
    gap: Gap,
    since: Time,
    count: u8,
    is_notified: bool,
}

#[cfg(feature = "wire")]
impl crate::raft::Progress {
    /// Whether the peer was reported by [`Notice::LongMessagesLost`], and has stored nothing since.
    pub(crate) fn loses_long_messages(&self) -> bool {
        self.contact.gap.is_some_and(|reports| reports.is_notified)
    }
}

impl<C: Payload> Raft<C> {
    /// Counts the reply of the peer at `slot`, if it reports a gap.
    #[inline]
    pub(super) fn observe_loss(&mut self, slot: usize, outcome: Outcome, cx: &mut impl Context<Self>) {
        let gap = match outcome {
            Outcome::Conflict { hint, .. } => Gap::EntryAfter(hint.index),
            Outcome::Chunk { next, missing: true, .. } => Gap::Chunk(next),
            _ => return,
        };
        if let Some(peer) = self.observe_gap(slot, gap, cx.now()) {
            // The notice is only a diagnostic and says nothing about durable state, so it need not wait for
            // an fsync.
            cx.notify_immediate(Notice::LongMessagesLost { peer });
        }
    }

    /// Records that the peer at `slot` reports `gap`. Returns the peer's id when retransmissions have failed
    /// to fill the gap for longer than `disk_timeout`, but only once for each gap.
    pub(crate) fn observe_gap(&mut self, slot: usize, gap: Gap, now: Time) -> Option<NodeId> {
        let timeout = self.config.disk_timeout;
        let (node, peer) = self.peer_mut(slot)?;
        // Restart the count if the gap has changed. Also restart it for a peer whose disk is full, because
        // that peer drops long messages on purpose.
        let known = peer.contact.gap.filter(|reports| reports.gap == gap && !peer.contact.is_full);
        let mut reports = known.unwrap_or(GapReports { gap, since: now, count: 0, is_notified: false });
        reports.count = reports.count.saturating_add(1);
        // A single loss causes a burst of reports, one for each message in flight. So also require that the
        // gap has lasted for a while.
        let is_lasting = reports.count >= GAP_REPORTS && now.since(reports.since) > timeout;
        let is_due = is_lasting && !reports.is_notified;
        reports.is_notified |= is_due;
        peer.contact.gap = Some(reports);
        is_due.then_some(node)
    }
}
