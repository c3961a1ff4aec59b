//! The summary of a replica that each message contains.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Generation, Membership};
use crate::clock::{CausalContext, DotRange};
use crate::id::NodeId;

/// A digest counts as long, and is sent as a hash (see `short.rs`), if it has more than this many epochs in
/// addition to one per node.
const MAX_EARLIER_EPOCHS: usize = 4;
/// A digest also counts as long if it has more than this many epochs, generations and decisions in total.
const MAX_ENTRIES: usize = 64;
/// The multiplier of the hash: an odd number with well-mixed bits, 2^128 divided by the golden ratio.
const MULTIPLIER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

pub(super) type DigestHash = [u8; 16];

/// What a replica has. Replicas with equal digests have equal states.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on the wire")]
pub struct Digest {
    /// The events, without the pruned ones.
    pub seen: CausalContext,
    /// The latest pruning of each node that has pruned its epochs.
    pub generations: BTreeMap<NodeId, Generation>,
    /// The nodes that were admitted or retired.
    pub decisions: BTreeMap<NodeId, Membership>,
}

impl Digest {
    /// Whether `other` has something that this digest lacks: a newer membership decision, a newer pruning, or
    /// further events. Events count only if both sides have the same prunings, because they cannot be joined
    /// otherwise.
    pub(super) fn lacks(&self, other: &Self) -> bool {
        has_newer(&other.decisions, &self.decisions)
            || has_newer(&other.generations, &self.generations)
            || self.generations == other.generations && !self.seen.is_superset(&other.seen)
    }

    /// Whether this digest is so long that messages carry its [hash](super::short) instead.
    pub(super) fn is_long(&self) -> bool {
        is_long(&self.seen, self.generations.len() + self.decisions.len())
    }

    /// For each epoch that occurs in `events`, replaces this digest's events by the ones in `events`.
    pub(super) fn with_epochs(mut self, events: &CausalContext) -> Self {
        // Usually `events` is a superset of what we have for these epochs, so the union below is enough.
        // Otherwise, drop our events of these epochs first.
        if !events.runs().iter().all(|run| run.first == 1 && self.seen.last(run.actor) <= run.last) {
            self.seen = self.seen.of_actors(|actor| events.last(actor) == 0);
        }
        self.seen.union(events);
        self
    }
}

/// Hashes digests incrementally. The hash is a chain over the sorted ranges of events, and we cache the chain
/// of the previous digest. Only the ranges from the first difference onwards are hashed again.
///
/// Each call compares the new digest with the cached ranges. So the cache cannot affect the result, and never
/// has to be invalidated.
#[derive(Clone, Default)]
pub(super) struct DigestHasher {
    /// How many ranges, generations and decisions the cached digest has. The hash chain starts with these
    /// numbers.
    lengths: [u64; 3],
    runs: Vec<DotRange>,
    /// The intermediate hash after each range in `runs`.
    chain: Vec<u128>,
}

impl DigestHasher {
    /// The hash is part of the wire format, so the algorithm must not change. It is not cryptographic,
    /// because replicas trust each other.
    pub(super) fn hash(&mut self, digest: &Digest) -> DigestHash {
        let runs = digest.seen.runs();
        let lengths = [runs.len(), digest.generations.len(), digest.decisions.len()].map(|len| len as u64);
        if self.lengths != lengths {
            *self = Self { lengths, ..Self::default() };
        }
        let shared = self.runs.iter().zip(runs).take_while(|(hashed, run)| hashed == run).count();
        let rest = runs.get(shared..).unwrap_or_default();
        self.runs.truncate(shared);
        self.runs.extend_from_slice(rest);
        self.chain.truncate(shared);

        let mut hash = self.chain.last().copied().unwrap_or_else(|| absorb(MULTIPLIER, &lengths));
        for run in rest {
            hash = absorb(hash, &[run.actor.node.0, run.actor.epoch.0, run.first, run.last]);
            self.chain.push(hash);
        }
        for (node, generation) in &digest.generations {
            hash =
                absorb(hash, &[node.0, generation.number(), generation.stable_events, generation.author.0]);
        }
        for (node, decision) in &digest.decisions {
            hash = absorb(hash, &[node.0, decision.version, decision.is_member.into()]);
        }
        hash.to_le_bytes()
    }
}

/// A hash of the latest pruning of each node, or 0 if there is none (see `crdt/lineage.rs`). Saved states
/// contain it, so the algorithm must not change.
pub(super) fn lineage(generations: impl Iterator<Item = (NodeId, Generation)>) -> u64 {
    let hash = generations.fold(0, |hash, (node, generation)| {
        absorb(hash, &[node.0, generation.number(), generation.stable_events, generation.author.0])
    });
    u64::try_from(hash >> 64).unwrap_or_default()
}

#[inline]
fn absorb(mut hash: u128, words: &[u64]) -> u128 {
    for word in words {
        hash = (hash ^ u128::from(*word)).wrapping_mul(MULTIPLIER);
        hash = (hash ^ (hash >> 64)).wrapping_mul(MULTIPLIER);
    }
    hash
}

/// Whether a digest is long enough to be sent as a hash. `other_entries` is its number of generations and
/// decisions.
pub(super) fn is_long(seen: &CausalContext, other_entries: usize) -> bool {
    let runs = seen.runs();
    runs.len() + other_entries > MAX_ENTRIES
        || runs.len() > runs.chunk_by(|a, b| a.actor.node == b.actor.node).count() + MAX_EARLIER_EPOCHS
}

/// Whether `these` has a greater value than `those` for some node.
pub(super) fn has_newer<T: Ord>(these: &BTreeMap<NodeId, T>, those: &BTreeMap<NodeId, T>) -> bool {
    these.iter().any(|(node, value)| Some(value) > those.get(node))
}
