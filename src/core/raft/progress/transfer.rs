//! Flow control of a snapshot: a sliding window of chunks (go-back-N).
//!
//! A follower stores chunks only in order, so a loss wastes the rest of the window. Therefore a single chunk travels at first, and
//! after each loss. Its acknowledgement opens the window.

use crate::raft::{Config, Index};

/// A wider window would delay the appends of other groups on the same link.
const MAX_WINDOW_CHUNKS: usize = 8;

/// The transfer of a snapshot to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Transfer {
    /// The last index of the snapshot.
    pub last: Index,
    /// The first chunk that the peer has not acknowledged.
    pub chunk: u64,
    /// Whether this chunk was sent. Up to seven more follow it without waiting for a reply.
    pub sent: bool,
    /// Whether the peer has acknowledged a chunk of this snapshot.
    pub advanced: bool,
    #[cfg_attr(feature = "serde", serde(default))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    window: Window,
}

/// The chunks behind the first unacknowledged one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Window {
    /// How many were sent, and how many may be.
    sent: u64,
    limit: u64,
    /// How many further reports of the last loss are expected. Each chunk behind a lost one causes a report.
    late_reports: u64,
}

impl Transfer {
    pub(in crate::raft) fn new(last: Index) -> Self {
        Self { last, chunk: 0, sent: false, advanced: false, window: Window::default() }
    }

    pub(in crate::raft) const fn can_send(&self) -> bool {
        !self.sent || self.window.sent < self.window.limit
    }

    /// The last chunk that was sent, if [`Self::sent`].
    pub(in crate::raft) const fn last_sent(&self) -> u64 {
        self.chunk.saturating_add(self.window.sent)
    }

    pub(in crate::raft) const fn next_to_send(&self) -> u64 {
        if self.sent { self.last_sent().saturating_add(1) } else { self.chunk }
    }

    pub(in crate::raft) const fn record_sent(&mut self) {
        if self.sent {
            self.window.sent = self.window.sent.saturating_add(1);
        }
        self.sent = true;
    }

    /// The peer has stored the chunks before `next`. The snapshot has so many `chunks`.
    pub(in crate::raft) fn acknowledge(&mut self, next: u64, chunks: u64, config: &Config) {
        let fitting = config.max_inflight_bytes.checked_div(config.max_chunk_bytes).unwrap_or(0);
        let width = fitting.min(config.max_inflight_messages).min(MAX_WINDOW_CHUNKS) as u64;
        let limit = width.min(chunks.saturating_sub(next)).saturating_sub(1);
        let in_flight = self.next_to_send().saturating_sub(next);
        self.window = Window { sent: in_flight.saturating_sub(1), limit, late_reports: 0 };
        self.chunk = next;
        self.sent = in_flight > 0;
    }

    /// The chunk `next` has not arrived.
    pub(in crate::raft) fn rewind(&mut self, next: u64) {
        if next == self.chunk && self.window.late_reports > 0 {
            self.window.late_reports -= 1;
            return;
        }
        self.window = Window { late_reports: self.window.sent.saturating_sub(1), ..Window::default() };
        self.chunk = next;
        self.sent = false;
    }
}
