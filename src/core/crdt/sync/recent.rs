//! The latest deltas of a replica, bounded in number and in bytes.

use alloc::collections::VecDeque;

use super::Changes;
use crate::clock::CausalContext;
use crate::crdt::{Delta, DotStore};

/// The most bytes of all retained deltas.
const MAX_BYTES: u64 = 8 << 20;
/// A list is measured as packed runs, but retained with a dot and a parent for each item.
const UNPACKED_EVENT_BYTES: u64 = 64;

/// The latest changes, own and received: what other nodes are most likely to lack.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Recent<S> {
    /// Each delta with its bytes, oldest first.
    deltas: VecDeque<(Delta<S>, u64)>,
    bytes: u64,
}

impl<S: DotStore> Recent<S> {
    pub(super) const fn new() -> Self {
        Self { deltas: VecDeque::new(), bytes: 0 }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Delta<S>> {
        self.deltas.iter().map(|(delta, _)| delta)
    }

    /// The bytes of the deltas that a node with the events `known` lacks.
    pub(super) fn bytes_beyond(&self, known: &CausalContext) -> u64 {
        let lacking = self.deltas.iter().filter(|(delta, _)| !known.is_superset(delta.events()));
        lacking.map(|(_, bytes)| *bytes).fold(0, u64::saturating_add)
    }

    pub(super) fn into_deltas(self) -> impl ExactSizeIterator<Item = Delta<S>> {
        self.deltas.into_iter().map(|(delta, _)| delta)
    }

    /// Adds a delta, and drops the oldest ones that exceed a limit.
    pub(super) fn push(&mut self, delta: Delta<S>, bytes: u64, max_deltas: usize) {
        self.deltas.push_back((delta, bytes));
        self.bytes = self.bytes.saturating_add(bytes);
        while (self.deltas.len() > max_deltas || self.bytes > MAX_BYTES)
            && let Some((_, dropped)) = self.deltas.pop_front()
        {
            self.bytes = self.bytes.saturating_sub(dropped);
        }
    }
}

/// The bytes that a delta counts for, if its `entry` in the log has `entry_bytes`. Without a codec, both are 0.
pub(super) fn retained_bytes<S: DotStore>(entry: &Changes<S>, entry_bytes: u64) -> u64 {
    match entry {
        Changes::Delta(delta) if entry_bytes > 0 && delta.history.is_packed() => {
            entry_bytes.saturating_add(delta.events().len().saturating_mul(UNPACKED_EVENT_BYTES))
        }
        _ => entry_bytes,
    }
}
