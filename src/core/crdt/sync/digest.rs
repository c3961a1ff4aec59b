//! The summary of a replica that each message contains.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Generation, Membership};
use crate::clock::{CausalContext, DotRange};
use crate::id::NodeId;

/// A digest with more epochs beyond one for each node is long.
const MAX_EARLIER_EPOCHS: usize = 4;
/// So is a digest with more epochs, generations and decisions in all.
const MAX_ENTRIES: usize = 64;
/// An odd number without a pattern: 2^128 divided by the golden ratio.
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
    /// Whether `other` has something that this replica can join and does not have.
    pub(super) fn lacks(&self, other: &Self) -> bool {
        has_newer(&other.decisions, &self.decisions)
            || has_newer(&other.generations, &self.generations)
            || self.generations == other.generations && !self.seen.is_superset(&other.seen)
    }

    /// Whether messages have its [short form](super::short).
    pub(super) fn is_long(&self) -> bool {
        is_long(&self.seen, self.generations.len() + self.decisions.len())
    }

    /// Replaces the events of the epochs that `events` names.
    pub(super) fn with_epochs(mut self, events: &CausalContext) -> Self {
        // Usually the epochs have only grown, and the union replaces them in place.
        if !events.runs().iter().all(|run| run.first == 1 && self.seen.last(run.actor) <= run.last) {
            self.seen = self.seen.of_actors(|actor| events.last(actor) == 0);
        }
        self.seen.union(events);
        self
    }
}

/// Hashes digests, and reuses its work on the runs that precede the first difference from the last digest.
///
/// It compares each digest with the runs that it has hashed. So its content never changes a result, and nothing has to invalidate it.
/// The hash is a chain over the sorted runs, so those behind a changed one are hashed again.
#[derive(Clone, Default)]
pub(super) struct DigestHasher {
    /// The numbers of runs, generations and decisions, with which the chain begins.
    lengths: [u64; 3],
    runs: Vec<DotRange>,
    /// The value of the chain after each of these runs.
    chain: Vec<u128>,
}

impl DigestHasher {
    /// The result is part of the wire format. It is no protection against an attacker: replicas trust each other.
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

#[inline]
fn absorb(mut hash: u128, words: &[u64]) -> u128 {
    for word in words {
        hash = (hash ^ u128::from(*word)).wrapping_mul(MULTIPLIER);
        hash = (hash ^ (hash >> 64)).wrapping_mul(MULTIPLIER);
    }
    hash
}

/// Whether a digest with these events, and so many generations and decisions, is long.
pub(super) fn is_long(seen: &CausalContext, other_entries: usize) -> bool {
    let runs = seen.runs();
    runs.len() + other_entries > MAX_ENTRIES
        || runs.len() > runs.chunk_by(|a, b| a.actor.node == b.actor.node).count() + MAX_EARLIER_EPOCHS
}

/// Whether `these` has a greater value than `those` for some node.
pub(super) fn has_newer<T: Ord>(these: &BTreeMap<NodeId, T>, those: &BTreeMap<NodeId, T>) -> bool {
    these.iter().any(|(node, value)| Some(value) > those.get(node))
}
