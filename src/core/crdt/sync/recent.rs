//! A cache of the latest deltas, bounded in number and in bytes, from which we answer peers that are slightly
//! behind.
//!
//! If the driver provides a codec, the deltas are kept in encoded form. That is often much smaller: a decoded
//! delta contains the whole struct of each record, even if it sets only one field.

use alloc::borrow::Cow;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Changes, Digest, Message, Purpose};
use crate::clock::CausalContext;
use crate::crdt::store::Derived;
use crate::crdt::{Delta, DotStore};
use crate::machine::Codec;

/// The limit on the total size of the cached deltas.
const MAX_BYTES: u64 = 8 << 20;
/// The memory that we charge for each event of a packed delta. Such a delta is small in the cache, but to
/// answer a peer we unpack it, and each list item then has its own dot and parent.
const UNPACKED_EVENT_BYTES: u64 = 64;
/// Recovery has no codec, so it caches decoded deltas and cannot measure their bytes. Instead, it limits the
/// total number of entries that they write or remove.
const MAX_REPLAYED_ENTRIES: u64 = 1 << 14;

/// The latest changes, own and received: what other nodes are most likely to lack.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Recent<S> {
    /// Oldest first.
    deltas: VecDeque<Retained<S>>,
    bytes: u64,
    entries: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Retained<S> {
    events: CausalContext,
    /// The size that counts against `MAX_BYTES`, or 0 if there is no codec to measure it.
    bytes: u64,
    /// An estimate of how many entries the delta writes or removes.
    entries: u64,
    content: Content<S>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
enum Content<S> {
    Value(Arc<Delta<S>>),
    Bytes(Encoded<S>),
}

impl<S: DotStore> Recent<S> {
    pub(super) const fn new() -> Self {
        Self { deltas: VecDeque::new(), bytes: 0, entries: 0 }
    }

    /// Joins the cached deltas that a peer with the events `known` lacks into one. Returns `None` if they do
    /// not cover all of `missing`, in which case the peer needs a patch.
    pub(super) fn group(&self, known: &CausalContext, missing: &CausalContext) -> Option<Delta<S>> {
        // Check the coverage first, so that we don't decode deltas only to find that the peer needs a patch.
        let mut events = CausalContext::default();
        self.beyond(known).for_each(|retained| events.union(&retained.events));
        if !events.is_superset(missing) {
            return None;
        }
        let mut group = Delta::default();
        for retained in self.beyond(known) {
            group.join(retained.delta()?.as_ref());
        }
        Some(group)
    }

    /// The bytes of the deltas that a node with the events `known` lacks.
    pub(super) fn bytes_beyond(&self, known: &CausalContext) -> u64 {
        self.beyond(known).map(|retained| retained.bytes).fold(0, u64::saturating_add)
    }

    fn beyond(&self, known: &CausalContext) -> impl Iterator<Item = &Retained<S>> {
        self.deltas.iter().filter(|retained| !known.is_superset(&retained.events))
    }

    pub(super) fn len(&self) -> usize {
        self.deltas.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Cow<'_, Delta<S>>> {
        self.deltas.iter().filter_map(Retained::delta)
    }

    /// Caches a delta, and evicts the oldest ones while a limit is exceeded. `entry` is the delta's encoded
    /// log entry, if there is a codec.
    pub(super) fn push(&mut self, delta: &Delta<S>, entry: Option<Encoded<S>>, max_deltas: usize) {
        let retained = Retained::new(delta, entry);
        self.bytes = self.bytes.saturating_add(retained.bytes);
        self.entries = self.entries.saturating_add(retained.entries);
        self.deltas.push_back(retained);
        while !self.deltas.is_empty() && (self.deltas.len() > max_deltas || self.bytes > MAX_BYTES) {
            self.drop_oldest();
        }
    }

    /// Evicts old deltas during recovery, to bound its memory. Always keeps the latest delta, which
    /// `estimate_log` uses as a sample of the log.
    pub(super) fn limit_replayed(&mut self) {
        while self.deltas.len() > 1 && self.entries > MAX_REPLAYED_ENTRIES {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(dropped) = self.deltas.pop_front() {
            self.bytes = self.bytes.saturating_sub(dropped.bytes);
            self.entries = self.entries.saturating_sub(dropped.entries);
        }
    }
}

impl<S: DotStore> Retained<S> {
    fn new(delta: &Delta<S>, entry: Option<Encoded<S>>) -> Self {
        let events = delta.events().clone();
        let entries = events.len().max(delta.history.overtaken.as_context().len());
        let Some(mut entry) = entry else {
            return Self { events, bytes: 0, entries, content: Content::Value(Arc::new(delta.clone())) };
        };
        entry.bytes.shrink_to_fit();
        let unpacking = if entry.is_packed { events.len().saturating_mul(UNPACKED_EVENT_BYTES) } else { 0 };
        Self { events, bytes: entry.len().saturating_add(unpacking), entries, content: Content::Bytes(entry) }
    }

    /// The delta, which may be in packed form. Returns `None` if the codec cannot decode it.
    fn delta(&self) -> Option<Cow<'_, Delta<S>>> {
        match &self.content {
            Content::Value(delta) => Some(Cow::Borrowed(delta)),
            Content::Bytes(entry) => entry.delta().map(Cow::Owned),
        }
    }
}

/// Encoded changes. The driver's codec encodes only messages, so we wrap the changes in a push with an empty
/// digest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Encoded<S> {
    bytes: Vec<u8>,
    /// Whether `bytes` holds a packed delta.
    is_packed: bool,
    codec: Derived<Codec<Message<S>>>,
}

impl<S> Encoded<S> {
    pub(super) fn new(changes: Changes<S>, codec: Codec<Message<S>>) -> Option<Self> {
        let is_packed = matches!(&changes, Changes::Delta(delta) if delta.history.is_packed());
        let push = Message::Exchange { digest: Digest::default(), purpose: Purpose::Push, changes };
        Some(Self { bytes: (codec.encode)(&push)?, is_packed, codec: Derived(codec) })
    }

    pub(super) const fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn delta(&self) -> Option<Delta<S>> {
        match (self.codec.0.decode)(&self.bytes)? {
            Message::Exchange { changes: Changes::Delta(delta), .. } => Some(delta),
            _ => None,
        }
    }
}

#[cfg(feature = "check")]
impl<S: crate::id::Permute + Clone> crate::id::Permute for Encoded<S> {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        let Some(mut delta) = self.delta() else { return };
        delta.permute(by);
        if let Some(renamed) = Self::new(Changes::Delta(delta), self.codec.0) {
            *self = renamed;
        }
    }
}
