//! Log compaction by size. With only a limit on the number of entries, a few large values could fill the
//! disk.
//!
//! Sizes are measured with the [codec](Context::codec) of the driver. Without one, only the entries count.

use core::mem::{replace, take};

use super::recent::{Encoded, Recent};
use super::{AntiEntropy, Changes};
use crate::crdt::DotStore;
use crate::machine::Context;

/// A log below this size is not compacted for its size. Above it, the log must also be two to three times as
/// large as the state (see `count_entry`).
const MIN_LOG_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LogSize {
    /// The bytes that were appended since the last compaction.
    pub(super) bytes: u64,
    /// The size of the state when it was last measured.
    state_bytes: u64,
    /// How many patches recovery has replayed. `estimate_log` takes this count at startup.
    pub(super) replayed_patches: u64,
}
crate::id::no_nodes_inside!(LogSize);

impl<S: DotStore> AntiEntropy<S> {
    /// Estimates the size of the recovered log. This runs at startup, because recovery has no codec to
    /// measure it with.
    ///
    /// We take the recent deltas as a sample of the entries, and keep them in encoded form from now on. Each
    /// patch counts as a whole state, because it takes as long to replay.
    pub(super) fn estimate_log(&mut self, cx: &impl Context<Self>) {
        let patches = take(&mut self.log_size.replayed_patches);
        if cx.codec().is_none() {
            return;
        }
        let sample = replace(&mut self.recent, Recent::new());
        let sample_len = sample.len() as u64;
        let mut sample_bytes = 0_u64;
        for delta in sample.iter() {
            let entry = encode_entry(&self.entry_for_disk(&Changes::Delta(delta.as_ref().clone())), cx);
            sample_bytes = sample_bytes.saturating_add(entry.as_ref().map_or(0, Encoded::len));
            self.recent.push(&delta, entry, self.config.max_recent_deltas);
        }
        let mean = sample_bytes.checked_div(sample_len).unwrap_or(0);
        let patch_bytes = if patches > 0 { patches.saturating_mul(self.measure_state(cx)) } else { 0 };
        self.log_size.bytes = mean.saturating_mul(self.log_entries).saturating_add(patch_bytes);
    }

    /// Adds a new entry to the size of the log. Returns whether the log is now so large, compared with the
    /// state, that it should be compacted.
    pub(super) fn count_entry(&mut self, entry_bytes: u64, cx: &impl Context<Self>) -> bool {
        if entry_bytes == 0 {
            return false;
        }
        let bytes = self.log_size.bytes.saturating_add(entry_bytes);
        self.log_size.bytes = bytes;
        // `measure_state` encodes the whole state, so call it only if the log exceeds three times the last
        // measurement. Then compact if the log exceeds twice the new one. The gap between the two factors
        // means that otherwise the log must grow by half before we measure again.
        bytes > MIN_LOG_BYTES && bytes / 3 > self.log_size.state_bytes && bytes / 2 > self.measure_state(cx)
    }

    fn measure_state(&mut self, cx: &impl Context<Self>) -> u64 {
        let state = cx.codec().and_then(|codec| Encoded::new(Changes::State(self.data.for_disk()), codec));
        self.log_size.state_bytes = state.as_ref().map_or(0, Encoded::len);
        self.log_size.state_bytes
    }
}

/// Encodes a log entry to measure it. Returns `None` without a codec, and for a whole state, because
/// `discard_after_prunings` limits those entries separately.
pub(super) fn encode_entry<S: DotStore>(
    entry: &Changes<S>,
    cx: &impl Context<AntiEntropy<S>>,
) -> Option<Encoded<S>> {
    let codec = cx.codec().filter(|_| !matches!(entry, Changes::State(_)))?;
    Encoded::new(entry.clone(), codec)
}
