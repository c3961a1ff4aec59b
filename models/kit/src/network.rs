//! The simulated network: a set of messages in flight, which may be lost, duplicated and reordered.
//!
//! A *set* is sufficient. Any message may be delivered next, so order does not matter. Duplication is
//! modelled by delivering a message while leaving it in flight, which uses up the budget `duplicates`.
//!
//! One case is explored only if that budget allows it: the sender retransmits a message while the first copy
//! is still in flight, and *both* copies arrive. The set merges the two. If the sender's [`Origin`] changed
//! in between, the merged message has the later one.
//!
//! With [`keeps_equal_messages`](crate::spec::Spec::keeps_equal_messages), the network is a multiset
//! instead, and each copy arrives by itself. All copies have the latest origin.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate::id::{NodeId, Permutation, Permute};
use quorate::machine::Origin;
use smallvec::SmallVec;

use crate::hash::fingerprint;

/// How many messages are stored without allocation.
const INLINE: usize = 4;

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

/// The messages in flight, in the order of their fingerprints. A message occurs only once, unless the spec
/// [keeps equal messages](crate::spec::Spec::keeps_equal_messages).
#[derive(Debug, PartialEq, Eq)]
pub struct Network<M> {
    messages: SmallVec<[Arc<InFlight<M>>; INLINE]>,
}

impl<M> Default for Network<M> {
    fn default() -> Self {
        Self { messages: SmallVec::new() }
    }
}

impl<M> Clone for Network<M> {
    fn clone(&self) -> Self {
        Self { messages: self.messages.clone() }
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

    /// Adds a message beside any equal ones. They all get its origin, because an action names only the envelope
    /// and could not choose among copies that differ.
    pub(crate) fn insert_copy(&mut self, flying: Arc<InFlight<M>>) {
        let position = self.position(&flying);
        if position.is_ok() {
            let copies = self.messages.iter_mut().filter(|other| other.envelope == flying.envelope);
            copies.for_each(|copy| *copy = Arc::clone(&flying));
        }
        let (Ok(at) | Err(at)) = position;
        self.messages.insert(at, flying);
    }

    pub(crate) fn contains_message(&self, flying: &InFlight<M>) -> bool {
        self.position(flying).is_ok_and(|at| self.messages[at].origin == flying.origin)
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
        let mut mapped = Self::default();
        for flying in self.messages.iter().map(each) {
            mapped.insert_copy(flying);
        }
        mapped
    }
}

impl<M: PartialEq> Network<M> {
    /// Removes a message and returns it; `None` if it was not in flight.
    pub(crate) fn remove(&mut self, envelope: &Envelope<M>) -> Option<Arc<InFlight<M>>> {
        let at = self.messages.iter().position(|flying| flying.envelope == *envelope)?;
        Some(self.messages.remove(at))
    }

    /// The message in flight that equals `envelope`.
    pub(crate) fn get(&self, envelope: &Envelope<M>) -> Option<&Arc<InFlight<M>>> {
        self.messages.iter().find(|flying| flying.envelope == *envelope)
    }

    /// Whether `envelope` is in flight.
    #[must_use]
    pub fn contains(&self, envelope: &Envelope<M>) -> bool {
        self.get(envelope).is_some()
    }
}

impl<M> Network<M> {
    /// Keeps only the messages for which `keep` holds.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&Envelope<M>) -> bool) {
        self.messages.retain(|flying| keep(&flying.envelope));
    }

    /// The messages in flight, in a fixed order.
    #[must_use]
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
