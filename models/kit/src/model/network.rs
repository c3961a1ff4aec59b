//! The simulated network: the messages in flight, which may be lost, duplicated and reordered.
//!
//! By default the network is a multiset. Any message may be delivered next, so order does not matter. Duplication is
//! modelled by delivering a message while leaving it in flight, which uses up the budget `duplicates`. Equal messages
//! arrive one by one, and all have the latest [`Origin`] of their sender.
//!
//! If the spec [merges equal messages](crate::spec::Spec::merges_equal_messages), or if losses and duplicates are both
//! unlimited, the network is a set.
//!
//! With [ordered channels](crate::spec::Spec::has_ordered_channels), it is a queue for each sender and receiver, and only
//! the oldest message of a queue can arrive or be lost.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate::id::{NodeId, Permutation, Permute};
use quorate::machine::Origin;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smallvec::SmallVec;

use crate::hash::fingerprint;

/// How many messages are stored without allocation.
const INLINE: usize = 4;

/// `message` as a node receives it after it has crossed a real network.
///
/// # Errors
/// Why it cannot be encoded or decoded.
pub(crate) fn transmitted<M: Serialize + DeserializeOwned>(message: &M) -> Result<M, String> {
    let mut bytes = Vec::new();
    quorate::wire::encode(message, usize::MAX, &mut bytes).map_err(|error| error.to_string())?;
    quorate::wire::decode(&bytes).map_err(|error| error.to_string())
}

/// A message in flight. Messages from a node to itself do not pass through the network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Permute)]
pub struct Envelope<M> {
    /// The sender, as the receiver will see it.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message.
    pub message: M,
}

impl<M> Envelope<M> {
    const fn channel(&self) -> (NodeId, NodeId) {
        (self.from, self.to)
    }

    pub(crate) const fn by_ref(&self) -> Envelope<&M> {
        Envelope { from: self.from, to: self.to, message: &self.message }
    }
}

/// An envelope in flight, with values that are costly to compute and shared by all worlds that contain it.
#[derive(Debug, PartialEq, Eq)]
pub struct InFlight<M> {
    fingerprint: u64,
    fingerprint_with_origin: u64,
    signature: u64,
    /// The sender's `Machine::origin` (its cluster identity) at the time of sending.
    origin: Option<Origin>,
    envelope: Envelope<M>,
}

impl<M: Hash> InFlight<M> {
    /// An envelope whose message has this [`message_signature`](crate::spec::Spec::message_signature).
    pub(crate) fn new(envelope: Envelope<M>, origin: Option<Origin>, signature: u64) -> Self {
        let own = fingerprint(&envelope);
        let fingerprint_with_origin = origin.map_or(own, |origin| fingerprint(&(own, origin)));
        Self { fingerprint: own, fingerprint_with_origin, signature, origin, envelope }
    }

    /// The same envelope after renaming nodes.
    pub(crate) fn renamed(&self, by: &Permutation<'_>) -> Self
    where
        M: Permute + Clone,
    {
        let mut envelope = self.envelope.clone();
        envelope.permute(by);
        Self::new(envelope, self.origin, self.signature)
    }
}

impl<M> InFlight<M> {
    /// The fingerprint of the whole envelope.
    #[must_use]
    pub const fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// The fingerprint of the envelope together with the sender's origin.
    pub(crate) const fn fingerprint_with_origin(&self) -> u64 {
        self.fingerprint_with_origin
    }

    pub(crate) const fn origin(&self) -> Option<Origin> {
        self.origin
    }

    /// A summary that does not change when nodes are renamed.
    #[must_use]
    pub const fn signature(&self) -> u64 {
        self.signature
    }

    /// The envelope.
    #[must_use]
    pub const fn envelope(&self) -> &Envelope<M> {
        &self.envelope
    }
}

/// The messages in flight, in the order of their fingerprints. On ordered channels, they are sorted by sender and
/// receiver instead, and then from the oldest to the latest.
#[derive(Debug, PartialEq, Eq)]
pub struct Network<M> {
    messages: SmallVec<Arc<InFlight<M>>, INLINE>,
    is_ordered: bool,
}

impl<M> Default for Network<M> {
    fn default() -> Self {
        Self { messages: SmallVec::new(), is_ordered: false }
    }
}

impl<M> Clone for Network<M> {
    fn clone(&self) -> Self {
        Self { messages: self.messages.clone(), is_ordered: self.is_ordered }
    }
}

impl<M> Hash for Network<M> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.messages.len());
        for flying in &self.messages {
            state.write_u64(flying.fingerprint_with_origin);
        }
    }
}

impl<M: Ord> Network<M> {
    /// Adds a message. If the same envelope is already in flight, the new one replaces it, because the
    /// sender's origin may have changed. Returns whether the two have merged in this way.
    pub(crate) fn insert(&mut self, flying: Arc<InFlight<M>>) -> bool {
        let position = self.position(&flying);
        match position {
            Ok(at) => self.messages[at] = flying,
            Err(at) => self.messages.insert(at, flying),
        }
        position.is_ok()
    }

    /// Adds a message beside any equal ones. Unless channels are ordered, they all get its origin, because an action
    /// names only the envelope and could not choose among copies that differ.
    pub(crate) fn insert_copy(&mut self, flying: Arc<InFlight<M>>) {
        if self.is_ordered {
            let channel = flying.envelope.channel();
            let end = self.messages.partition_point(|other| other.envelope.channel() <= channel);
            return self.messages.insert(end, flying);
        }
        let position = self.position(&flying);
        if position.is_ok() {
            let copies = self.messages.iter_mut().filter(|other| other.envelope == flying.envelope);
            copies.for_each(|copy| *copy = Arc::clone(&flying));
        }
        let (Ok(at) | Err(at)) = position;
        self.messages.insert(at, flying);
    }

    fn position(&self, wanted: &InFlight<M>) -> Result<usize, usize> {
        // Break ties by comparing the envelopes, so that a hash collision cannot merge two different
        // messages.
        self.messages.binary_search_by(|flying| {
            flying.fingerprint.cmp(&wanted.fingerprint).then_with(|| flying.envelope.cmp(&wanted.envelope))
        })
    }

    /// The network with `each` applied to every message.
    pub(crate) fn map(&self, each: impl FnMut(&Arc<InFlight<M>>) -> Arc<InFlight<M>>) -> Self {
        // Insert one by one instead of sorting. Few messages are in flight, so it is fast enough, and it
        // avoids compiling a generic sort for each protocol's message type.
        let mut mapped = Self::empty(self.is_ordered);
        for flying in self.messages.iter().map(each) {
            mapped.insert_copy(flying);
        }
        mapped
    }
}

impl<M: PartialEq> Network<M> {
    /// Removes a message and returns it; `None` unless it can arrive next.
    pub(crate) fn remove(&mut self, envelope: &Envelope<M>) -> Option<Arc<InFlight<M>>> {
        let at = self.position_of_next(envelope)?;
        Some(self.messages.remove(at))
    }

    /// The message in flight that equals `envelope`, if it can arrive next.
    pub(crate) fn get(&self, envelope: &Envelope<M>) -> Option<&Arc<InFlight<M>>> {
        self.messages.get(self.position_of_next(envelope)?)
    }

    fn position_of_next(&self, envelope: &Envelope<M>) -> Option<usize> {
        let at = self.messages.iter().position(|flying| flying.envelope == *envelope)?;
        self.is_next(at).then_some(at)
    }

    /// The distinct messages that can arrive next.
    pub(crate) fn arrivals(&self) -> impl Iterator<Item = &Arc<InFlight<M>>> {
        self.messages.iter().enumerate().filter(|(at, _)| self.is_next(*at)).map(|(_, flying)| flying)
    }

    /// Whether the message at `at` is the first of its channel or, without ordered channels, the first of its copies.
    fn is_next(&self, at: usize) -> bool {
        let Some([before, this]) = at.checked_sub(1).and_then(|before| self.messages.get(before..=at)) else {
            return true;
        };
        if self.is_ordered {
            before.envelope.channel() != this.envelope.channel()
        } else {
            before.fingerprint != this.fingerprint || before.envelope != this.envelope
        }
    }

    /// How many messages in flight equal `flying` and have its origin.
    pub(crate) fn copies(&self, flying: &InFlight<M>) -> usize {
        self.messages.iter().filter(|other| ***other == *flying).count()
    }

    /// Whether `envelope` is in flight.
    #[must_use]
    pub fn contains(&self, envelope: &Envelope<M>) -> bool {
        self.iter().any(|flying| flying == envelope)
    }
}

impl<M> Network<M> {
    pub(crate) fn empty(is_ordered: bool) -> Self {
        Self { messages: SmallVec::new(), is_ordered }
    }

    /// Keeps only the messages for which `keep` holds.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&Envelope<M>) -> bool) {
        self.messages.retain(|flying| keep(&flying.envelope));
    }

    /// The messages in flight, in a fixed order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Envelope<M>> {
        self.messages.iter().map(|flying| &flying.envelope)
    }

    /// Like `iter`, but returns the `InFlight` wrappers with their cached fingerprints.
    pub(crate) fn messages(&self) -> &[Arc<InFlight<M>>] {
        &self.messages
    }

    /// How many messages are in flight.
    #[must_use]
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    /// Whether nothing is in flight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }
}
