//! Flow control for sending a snapshot: a sliding window of chunks (go-back-N).
//!
//! A follower stores chunks only in order, so one lost chunk wastes all that are in flight behind it. We
//! therefore send a single chunk at the start and after each loss, and open the window only when that chunk
//! is acknowledged. After a loss, the window widens gradually.
//!
//! The follower answers every chunk and probe that arrives after a lost chunk with the same loss report,
//! which does not say what message it answers. Resending for each report would flood the link. So we resend
//! on the first report, count how many more to expect, and ignore that many. If some of those reports are
//! lost too, the replies to later probes use up the count.

use crate::raft::{Config, Index};

/// The most chunks in flight. More would delay the appends of other Raft groups that share the link.
const MAX_WINDOW_CHUNKS: usize = 8;
/// After a loss, the window grows by one chunk for every this many acknowledgements. It grows slowly because
/// another loss would waste the whole window.
const ACKNOWLEDGEMENTS_PER_CHUNK: usize = 3;
/// The most loss reports that we ignore as duplicates. During a partition every probe goes unanswered and
/// raises the count. Without a cap, we could then ignore real reports for a long time.
const MAX_LATE_REPORTS: u64 = 32;
/// While several chunks are in flight, the reply to a later one reveals the loss of an earlier one. So we
/// probe only after this many intervals of the probe timer without progress. More frequent probes would fill
/// the queue of a slow link.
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

/// The state of the sliding window. Its chunks are those after `Transfer::chunk`, the first unacknowledged
/// one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Window {
    /// How many chunks are in flight after the first unacknowledged one. `limit` is how many may be.
    sent: u64,
    limit: u64,
    /// How many more reports of the last loss we expect, and will ignore.
    late_reports: u64,
    /// The number of probes, and of chunks sent before the last loss, that may still cause a loss report.
    #[cfg_attr(feature = "serde", serde(default))]
    unanswered: u64,
    /// How often the probe timer has fired since the last probe or acknowledgement.
    #[cfg_attr(feature = "serde", serde(default))]
    quiet_intervals: u8,
    /// A countdown that a loss starts and each acknowledgement decrements. The window is narrowed by
    /// `recovery / ACKNOWLEDGEMENTS_PER_CHUNK` chunks, so it widens again gradually.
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
        // Count this probe as one that may cause a loss report. The cap limits only the count and not the
        // probes: we assume that at most `max_inflight_messages` messages are really in flight, and that two
        // of them are the chunk and its retransmission.
        let most = (config.max_inflight_messages.saturating_sub(2) as u64).min(MAX_LATE_REPORTS);
        window.unanswered = window.unanswered.saturating_add(1).min(most);
        true
    }

    /// Slides the window, because the peer has stored all chunks before `next`. `chunks` is the total number
    /// in the snapshot.
    pub(in crate::raft) fn acknowledge(&mut self, next: u64, chunks: u64, config: &Config) {
        let fitting = config.max_inflight_bytes.checked_div(config.max_chunk_bytes).unwrap_or(0);
        let recovery = self.window.recovery.saturating_sub(1);
        let recovered = MAX_WINDOW_CHUNKS.saturating_sub(recovery / ACKNOWLEDGEMENTS_PER_CHUNK);
        let width = fitting.min(config.max_inflight_messages).min(recovered) as u64;
        let limit = width.min(chunks.saturating_sub(next)).saturating_sub(1);
        let in_flight = self.next_to_send().saturating_sub(next);
        // If every chunk that we sent has arrived, none of the outstanding probes can report a loss.
        let unanswered = if in_flight > 0 { self.window.unanswered } else { 0 };
        self.window =
            Window { sent: in_flight.saturating_sub(1), limit, unanswered, recovery, ..Window::default() };
        self.chunk = next;
        self.sent = in_flight > 0;
    }

    /// Handles a report that the chunk `next` is missing. Goes back to resend from there, unless this is an
    /// expected duplicate of an earlier report.
    pub(in crate::raft) fn rewind(&mut self, next: u64) {
        if next == self.chunk && self.window.late_reports > 0 {
            self.window.late_reports -= 1;
            self.window.unanswered = self.window.unanswered.saturating_sub(1);
            return;
        }
        // Every message that we sent after the lost chunk causes one report. This is the first, so expect one
        // fewer.
        let behind = self.window.sent.saturating_add(self.window.unanswered);
        let late_reports = behind.saturating_sub(1).min(MAX_LATE_REPORTS);
        // Narrow the window only if more chunks were in flight behind the lost one. Otherwise the loss has
        // wasted no bandwidth.
        let longest = (MAX_WINDOW_CHUNKS - 1) * ACKNOWLEDGEMENTS_PER_CHUNK;
        let recovery = if self.window.sent > 0 { longest } else { self.window.recovery };
        self.window = Window { late_reports, unanswered: late_reports, recovery, ..Window::default() };
        self.chunk = next;
        self.sent = false;
    }
}
