//! Short digests: a message carries the hash of a long digest instead of the digest, so that messages do not
//! grow with every restart of a node.
//!
//! Along with the hash, the message lists the events of each node's latest epoch, which are the part of a
//! digest that usually changes. The receiver substitutes these events into digests that it already has, and
//! hashes each result. If a hash matches, the receiver has reconstructed the sender's digest, and handles the
//! message as if that digest had been sent.
//!
//! If no hash matches, the receiver drops the message and asks for the whole digest. So causal order and
//! stability are only ever decided from exact digests, and a wrong guess costs only bandwidth.

use alloc::collections::{BTreeMap, BTreeSet};

use super::digest::{DigestHash, DigestHasher};
use super::{AntiEntropy, Changes, Digest, Message, Purpose, TransferMessage};
use crate::clock::{Actor, CausalContext, Epoch};
use crate::crdt::DotStore;
use crate::crdt::store::Derived;
use crate::id::NodeId;
use crate::machine::Context;

/// The most bytes that the events of one epoch take in a message.
const EPOCH_BYTES: usize = 32;

/// A message with a [short digest](super#short-digests).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(bound(deserialize = "S: DotStore + serde::Serialize + serde::Deserialize<'de>"))
)]
pub struct ShortMessage<S> {
    hash: DigestHash,
    /// The sender's events of the most recently active epochs, from which the receiver reconstructs the
    /// digest.
    latest: CausalContext,
    pub(super) body: Body<S>,
}

/// A [`Message`] without its digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(bound(deserialize = "S: DotStore + serde::Serialize + serde::Deserialize<'de>"))
)]
#[allow(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(super) enum Body<S> {
    Exchange(Purpose, Changes<S>),
    Holders(BTreeSet<NodeId>),
    /// A `Message::Collector`, with the collector's current epoch. `Body::with` removes that epoch from the
    /// digest.
    Collector(Actor),
    /// The offer of a chunked transfer, with an empty digest as a placeholder.
    Offer(TransferMessage<S>),
}

impl<S> Body<S> {
    fn with(self, mut digest: Digest) -> Message<S> {
        match self {
            Self::Exchange(purpose, changes) => Message::Exchange { digest, purpose, changes },
            Self::Holders(holders) => Message::Holders { digest, holders },
            Self::Collector(run) => {
                // The receiver waits until it has all events in this digest, in case one is a collection by
                // an older release. Leave out the collector's current epoch: that runs a release that seals,
                // and under load the receiver would never catch up with it.
                digest.seen = digest.seen.of_actors(|actor| actor != run);
                Message::Collector { digest }
            }
            Self::Offer(offer) => Message::Transfer(offer.with_digest(digest)),
        }
    }
}

#[cfg(feature = "arbitrary")]
impl<'a, S: DotStore<Op: arbitrary::Arbitrary<'a>>> arbitrary::Arbitrary<'a> for ShortMessage<S> {
    fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        let body = match u.int_in_range(0..=3)? {
            0 => Body::Exchange(u.arbitrary()?, u.arbitrary()?),
            1 => Body::Holders(u.arbitrary()?),
            2 => Body::Collector(u.arbitrary()?),
            _ => Body::Offer(u.arbitrary()?),
        };
        // Hash a real digest, because a random hash would never match and the fuzzer would not get past that
        // check.
        let digest: Digest = u.arbitrary()?;
        let hash = DigestHasher::default().hash(&digest);
        Ok(Self { hash, latest: digest.seen, body })
    }
}

/// The volatile state of short digests. It remains empty while no digest is long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Shortening {
    /// For each replica, the epoch of the last of its events that we joined since our start.
    latest: BTreeMap<NodeId, Epoch>,
    /// The peers that have sent `AskDigest` and are waiting for our whole digest.
    pub(super) asking: BTreeSet<NodeId>,
    #[cfg_attr(feature = "check", permute(skip))]
    hasher: Derived<DigestHasher>,
}

impl<S: DotStore> AntiEntropy<S> {
    /// Builds a message from `body` and `digest`. A long digest is replaced by its hash.
    pub(super) fn shortened(&mut self, body: Body<S>, digest: Digest, cx: &impl Context<Self>) -> Message<S> {
        if !digest.is_long() {
            return body.with(digest);
        }
        let latest = self.latest_events(&digest, cx);
        let hash = self.short.hasher.0.hash(&digest);
        Message::Short(ShortMessage { hash, latest, body })
    }

    /// Builds an exchange with a short digest. Returns `None` if the whole digest should be sent instead, or
    /// if the changes need a chunked transfer.
    pub(super) fn short_exchange(
        &mut self,
        purpose: Purpose,
        changes: &Changes<S>,
        cx: &impl Context<Self>,
    ) -> Option<Message<S>> {
        // A patch or a whole state lists all epochs anyway, so hashing the digest would save little.
        if matches!(changes, Changes::Patch(_) | Changes::State(_)) || !self.has_long_digest() {
            return None;
        }
        let short = self.shortened(Body::Exchange(purpose, changes.clone()), self.digest(), cx);
        if matches!(changes, Changes::None) {
            return Some(short);
        }
        (encoded_len(&short, cx) <= Self::chunk_bytes(cx)).then_some(short)
    }

    /// Whether a peer whose digest is `theirs` can reconstruct our digest from its own and the events in our
    /// short message.
    pub(super) fn is_guessable_from(&self, theirs: &Digest, cx: &impl Context<Self>) -> bool {
        let mine = self.digest();
        theirs.clone().with_epochs(&self.latest_events(&mine, cx)) == mine
    }

    fn is_latest(&self, actor: Actor) -> bool {
        actor == self.actor() || self.short.latest.get(&actor.node) == Some(&actor.epoch)
    }

    fn latest_events(&self, digest: &Digest, cx: &impl Context<Self>) -> CausalContext {
        let latest = self.short.latest.iter().map(|(&node, &epoch)| Actor { node, epoch });
        let mut events = CausalContext::default();
        for actor in latest.chain([self.actor()]) {
            digest.seen.runs_of(actor).iter().for_each(|run| events.insert_run(*run));
        }
        if events.runs().len() <= Self::chunk_bytes(cx) / EPOCH_BYTES {
            events
        } else {
            events.of_actors(|actor| actor == self.actor())
        }
    }

    /// Records the epochs of the changes that we just joined as the latest of their nodes, so that our short
    /// digests list them.
    pub(super) fn note_epochs(&mut self, changes: &Changes<S>) {
        if !self.has_long_digest() {
            return;
        }
        let events = match changes {
            Changes::Delta(delta) => delta.events(),
            Changes::Patch(patch) => &patch.rest.seen().difference(&patch.base),
            Changes::None | Changes::State(_) => return,
        };
        for Actor { node, epoch } in events.runs().iter().map(|run| run.actor) {
            if self.is_replica(node) {
                self.short.latest.insert(node, epoch);
            }
        }
    }

    /// Reconstructs the full message from a short one. Returns `None` if we cannot find a digest with the
    /// right hash.
    pub(super) fn expand(
        &mut self,
        from: NodeId,
        message: ShortMessage<S>,
        cx: &mut impl Context<Self>,
    ) -> Option<Message<S>> {
        if let Some(digest) = self.guess(from, &message) {
            return Some(message.body.with(digest));
        }
        match message.body {
            Body::Exchange(..) | Body::Holders(_) => {
                // The sender's digest has changed to one that we don't know. Forget the old one, so that the
                // sync timer keeps asking the sender until we learn the new one.
                self.known.remove(&from);
                // The question says nothing about our durable state, so it need not wait for an fsync.
                cx.send_immediate(from, Message::AskDigest);
            }
            // We never ask for this reply.
            Body::Collector(_) => {}
            Body::Offer(offer) => self.on_unknown_offer(from, &offer, cx),
        }
        None
    }

    fn guess(&mut self, from: NodeId, message: &ShortMessage<S>) -> Option<Digest> {
        let previous = self.known.get(&from).cloned();
        let from_previous = previous.and_then(|previous| self.complete(previous, message));
        from_previous.or_else(|| self.complete(self.digest(), message)).or_else(|| {
            // The sender may have missed the latest epoch of a restarted node entirely, and its message then
            // does not mention that epoch. So also try our digest without the latest epochs.
            let seen = self.state().seen().of_actors(|actor| !self.is_latest(actor));
            self.complete(Digest { seen, ..self.digest() }, message)
        })
    }

    /// Substitutes the events listed in `message` into `guess`. If the result has the right hash, it is the
    /// sender's digest.
    fn complete(&mut self, guess: Digest, message: &ShortMessage<S>) -> Option<Digest> {
        let digest = guess.with_epochs(&message.latest);
        (self.short.hasher.0.hash(&digest) == message.hash).then_some(digest)
    }
}

/// The encoded size of `message`, or 0 if the driver has no codec.
fn encoded_len<S: DotStore>(message: &Message<S>, cx: &impl Context<AntiEntropy<S>>) -> usize {
    cx.codec().and_then(|codec| (codec.encode)(message)).map_or(0, |bytes| bytes.len())
}
