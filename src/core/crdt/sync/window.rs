//! Flow control of a [transfer](super::transfer): a sliding window of chunks (go-back-N).
//!
//! The receiver replies to chunks and to offers with the number of bytes that it has. A reply without
//! progress normally means that a chunk was lost. There are two exceptions: the reply may answer a message
//! from before our last retransmission, or it may answer an offer that we have since followed with chunks. To
//! recognise such stale replies, the sender flips a bit at these two moments, and the receiver echoes the bit
//! (alternating bit protocol). So a connection that is merely slow carries no chunk twice.
//!
//! The window is one chunk at first, and again after each loss or silence. Each acknowledgement widens it by
//! one chunk.

use core::mem::take;
use core::ops::Range;

/// The most bytes in flight, unless a single chunk is longer. The limit is low because a transport with short
/// messages also has small buffers.
const MAX_BYTES: usize = 32 << 10;
const MAX_CHUNKS: usize = 8;

/// The sender's view of a transfer. Offsets are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Window {
    pub(super) bit: bool,
    acknowledged: usize,
    sent: usize,
    /// How many chunks may be in flight in addition to the first.
    further_chunks: usize,
    /// Whether an offer was repeated since the last chunk.
    has_offered: bool,
    /// Whether the receiver has acknowledged a chunk in this sync interval.
    has_advanced: bool,
    /// Whether we have gone back to retransmit, and the receiver has acknowledged nothing new since.
    is_repeating: bool,
}

impl Window {
    /// Handles a reply which says that the receiver has the bytes before `offset`. `bit` is the alternating
    /// bit that it echoes.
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
            // No progress, so go back and retransmit. An `offset` below `acknowledged` is normally just a
            // reordered reply, and we resume at `acknowledged`. But if it answers an offer or a
            // retransmission, the receiver has restarted and lost its bytes. Resume at `offset` then, or it
            // would keep giving the same reply.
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
        // If we have just repeated the offer, the reply to it will not acknowledge this chunk. Flip the bit,
        // so that we don't mistake that reply for a loss.
        self.bit ^= take(&mut self.has_offered);
        let chunk = self.sent..self.sent.saturating_add(chunk_bytes).min(length);
        self.sent = chunk.end;
        Some(chunk)
    }

    /// Called once per sync interval. Returns whether to repeat the offer. The reply to it reveals a lost
    /// chunk even if no later chunk has arrived to trigger a reply.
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
