//! Flow control of a snapshot: a sliding window of chunks (go-back-N).
//!
//! A follower stores chunks only in order, so a loss wastes the rest of the window. Therefore a single chunk travels at first, and
//! after each loss. Its acknowledgement opens the window. After a loss, the window widens step by step.
//!
//! Each chunk and each probe behind a lost chunk reports that loss, and a report does not name its cause. So the leader counts these
//! messages, and repeats the chunk only for the first report. If some of them are lost too, further probes use up the count.

use crate::raft::{Config, Index};

/// A wider window would delay the appends of other groups on the same link.
const MAX_WINDOW_CHUNKS: usize = 8;
/// After a loss, the window gains a chunk with so many acknowledgements. Each chunk in it is wasted by the next loss.
const ACKNOWLEDGEMENTS_PER_CHUNK: usize = 3;
/// Limits the probes that a partition leaves unanswered, and so the delay if a repetition after it is lost.
const MAX_LATE_REPORTS: u64 = 32;
/// While several chunks travel, they report each other's loss. A probe then follows only after so many intervals without progress,
/// because probes would fill the queue of a slow link.
const QUIET_INTERVALS: u8 = 8;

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
    /// How many further reports of the last loss are expected.
    late_reports: u64,
    /// The messages that may yet report a loss, other than the chunks of this window.
    #[cfg_attr(feature = "serde", serde(default))]
    unanswered: u64,
    /// The intervals of the probe timer since the last probe or progress.
    #[cfg_attr(feature = "serde", serde(default))]
    quiet_intervals: u8,
    /// The acknowledgements until the window has recovered from a loss.
    #[cfg_attr(feature = "serde", serde(default))]
    recovery: usize,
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

    /// Counts one interval of the probe timer. Returns whether to send a probe.
    pub(in crate::raft) fn take_probe(&mut self, config: &Config) -> bool {
        let window = &mut self.window;
        window.quiet_intervals = window.quiet_intervals.saturating_add(1);
        if window.sent > 0 && window.quiet_intervals < QUIET_INTERVALS {
            return false;
        }
        window.quiet_intervals = 0;
        // With the chunk and its repetition, no more than `max_inflight_messages` count as on their way.
        let most = (config.max_inflight_messages.saturating_sub(2) as u64).min(MAX_LATE_REPORTS);
        window.unanswered = window.unanswered.saturating_add(1).min(most);
        true
    }

    /// The peer has stored the chunks before `next`. The snapshot has so many `chunks`.
    pub(in crate::raft) fn acknowledge(&mut self, next: u64, chunks: u64, config: &Config) {
        let fitting = config.max_inflight_bytes.checked_div(config.max_chunk_bytes).unwrap_or(0);
        let recovery = self.window.recovery.saturating_sub(1);
        let recovered = MAX_WINDOW_CHUNKS.saturating_sub(recovery / ACKNOWLEDGEMENTS_PER_CHUNK);
        let width = fitting.min(config.max_inflight_messages).min(recovered) as u64;
        let limit = width.min(chunks.saturating_sub(next)).saturating_sub(1);
        let in_flight = self.next_to_send().saturating_sub(next);
        // A probe for a chunk that has arrived reports no loss.
        let unanswered = if in_flight > 0 { self.window.unanswered } else { 0 };
        self.window =
            Window { sent: in_flight.saturating_sub(1), limit, unanswered, recovery, ..Window::default() };
        self.chunk = next;
        self.sent = in_flight > 0;
    }

    /// The chunk `next` has not arrived.
    pub(in crate::raft) fn rewind(&mut self, next: u64) {
        if next == self.chunk && self.window.late_reports > 0 {
            self.window.late_reports -= 1;
            self.window.unanswered = self.window.unanswered.saturating_sub(1);
            return;
        }
        // This report answers one of the messages behind the lost chunk.
        let behind = self.window.sent.saturating_add(self.window.unanswered);
        let late_reports = behind.saturating_sub(1).min(MAX_LATE_REPORTS);
        // The loss of a single chunk has wasted nothing.
        let longest = (MAX_WINDOW_CHUNKS - 1) * ACKNOWLEDGEMENTS_PER_CHUNK;
        let recovery = if self.window.sent > 0 { longest } else { self.window.recovery };
        self.window = Window { late_reports, unanswered: late_reports, recovery, ..Window::default() };
        self.chunk = next;
        self.sent = false;
    }
}
