//! Log compaction by bytes: a few large values must not fill the disk before the log has enough entries.
//!
//! Sizes are measured with the [codec](Context::codec) of the driver. Without one, only the entries count.

use core::mem::{replace, take};

use super::recent::{Encoded, Recent};
use super::{AntiEntropy, Changes};
use crate::crdt::DotStore;
use crate::machine::Context;

/// A log is compacted once it exceeds these bytes, and two to three times the state.
const MIN_LOG_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LogSize {
    /// The bytes that were appended since the last compaction.
    pub(super) bytes: u64,
    /// The size of the state when it was last measured.
    state_bytes: u64,
    /// The patches that recovery has replayed, until the start has counted them.
    pub(super) replayed_patches: u64,
}
crate::id::no_nodes_inside!(LogSize);

impl<S: DotStore> AntiEntropy<S> {
    /// Estimates the log of earlier runs, since recovery has no codec. The retained deltas are a sample of its entries. A patch counts
    /// as a whole state, and takes as long to replay. Those deltas are encoded too.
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

    /// Counts a new entry. Returns whether the log has outgrown the state.
    pub(super) fn count_entry(&mut self, entry_bytes: u64, cx: &impl Context<Self>) -> bool {
        if entry_bytes == 0 {
            return false;
        }
        let bytes = self.log_size.bytes.saturating_add(entry_bytes);
        self.log_size.bytes = bytes;
        // The two factors differ, so a growing state is measured again only once its log has grown by half.
        bytes > MIN_LOG_BYTES && bytes / 3 > self.log_size.state_bytes && bytes / 2 > self.measure_state(cx)
    }

    fn measure_state(&mut self, cx: &impl Context<Self>) -> u64 {
        let state = cx.codec().and_then(|codec| Encoded::new(Changes::State(self.data.for_disk()), codec));
        self.log_size.state_bytes = state.as_ref().map_or(0, Encoded::len);
        self.log_size.state_bytes
    }
}

/// `None` without a codec, and for a whole state: those have a limit of their own.
pub(super) fn encode_entry<S: DotStore>(
    entry: &Changes<S>,
    cx: &impl Context<AntiEntropy<S>>,
) -> Option<Encoded<S>> {
    let codec = cx.codec().filter(|_| !matches!(entry, Changes::State(_)))?;
    Encoded::new(entry.clone(), codec)
}
