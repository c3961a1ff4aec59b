//! Flow control of a [transfer](super::transfer): a sliding window of chunks (go-back-N).
//!
//! The receiver replies to chunks and to offers with the number of bytes that it has. A reply without progress reports a loss, unless
//! it answers a message from before the last repetition, or an offer that chunks have followed. The sender flips a bit at these two
//! moments, and the receiver echoes it (alternating bit). So a slow connection carries no chunk twice.
//!
//! One chunk travels at first, and after each loss or silence. Each acknowledgement adds one.

use core::mem::take;
use core::ops::Range;

/// The most bytes on their way, unless one chunk is longer. A transport with short messages has small buffers.
const MAX_BYTES: usize = 32 << 10;
const MAX_CHUNKS: usize = 8;

/// The sender's view of a transfer. Offsets are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Window {
    pub(super) bit: bool,
    acknowledged: usize,
    sent: usize,
    /// How many chunks may be on their way, beside the first.
    further_chunks: usize,
    /// Whether an offer was repeated since the last chunk.
    has_offered: bool,
    /// Whether the receiver has acknowledged a chunk in this sync interval.
    has_advanced: bool,
    /// Whether the receiver has acknowledged nothing since the last repetition.
    is_repeating: bool,
}

impl Window {
    /// The receiver has the bytes before `offset`, and echoes `bit`.
    pub(super) fn on_fetch(&mut self, offset: usize, bit: bool, chunk_bytes: usize) {
        if offset > self.acknowledged {
            let widest = (MAX_BYTES / chunk_bytes).clamp(1, MAX_CHUNKS);
            self.acknowledged = offset;
            self.sent = self.sent.max(offset);
            self.further_chunks = self.further_chunks.saturating_add(1).min(widest - 1);
            self.has_advanced = true;
            self.is_repeating = false;
            return;
        }
        if bit == self.bit {
            // A smaller offset was overtaken by later replies, unless it answers an offer or a repetition. Then the receiver has
            // restarted, and would answer each further repetition in the same way.
            let offset = if self.has_offered || self.is_repeating { offset } else { self.acknowledged };
            *self =
                Self { bit: !bit, acknowledged: offset, sent: offset, is_repeating: true, ..Self::default() };
        }
    }

    /// The next chunk of a message with `length` bytes, if it may be sent now.
    pub(super) fn take_chunk(&mut self, length: usize, chunk_bytes: usize) -> Option<Range<usize>> {
        let is_full = self.bytes_in_flight() > self.further_chunks.saturating_mul(chunk_bytes);
        if is_full || self.sent >= length {
            return None;
        }
        // The reply to that offer cannot show this chunk.
        self.bit ^= take(&mut self.has_offered);
        let chunk = self.sent..self.sent.saturating_add(chunk_bytes).min(length);
        self.sent = chunk.end;
        Some(chunk)
    }

    /// Counts one sync interval. Returns whether to repeat the offer, which finds a loss that no later chunk has reported.
    pub(super) fn take_offer(&mut self, chunk_bytes: usize) -> bool {
        let has_advanced = take(&mut self.has_advanced);
        if has_advanced && self.bytes_in_flight() > chunk_bytes {
            return false;
        }
        self.further_chunks = 0;
        self.has_offered = true;
        true
    }

    const fn bytes_in_flight(&self) -> usize {
        self.sent.saturating_sub(self.acknowledged)
    }
}
