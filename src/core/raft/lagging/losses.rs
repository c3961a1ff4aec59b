//! A path that loses long messages, and delivers short ones.
//!
//! The follower at its end answers each probe with the same *gap*. That sets it apart from a follower with a hung disk, which answers
//! no probe.

use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::{Index, Notice, Outcome, Payload, Raft};
use crate::time::Time;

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
    pub(super) fn observe_loss(&mut self, slot: usize, outcome: Outcome, cx: &mut impl Context<Self>) {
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
        // Another gap begins another count. So does each report of a full peer, which drops long messages on purpose.
        let known = peer.contact.gap.filter(|reports| reports.gap == gap && !peer.contact.is_full);
        let mut reports = known.unwrap_or(GapReports { gap, since: now, count: 0, is_notified: false });
        reports.count = reports.count.saturating_add(1);
        // One loss causes a burst of reports, so their number alone proves nothing.
        let is_lasting = reports.count >= GAP_REPORTS && now.since(reports.since) > timeout;
        let is_due = is_lasting && !reports.is_notified;
        reports.is_notified |= is_due;
        peer.contact.gap = Some(reports);
        is_due.then_some(node)
    }
}
