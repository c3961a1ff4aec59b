//! Short digests: a message names a long digest by its hash, so its length does not grow with the starts of the nodes.
//!
//! Beside the hash, the message has the events of each node's latest epoch. The receiver puts them into digests that it has, and
//! compares the hashes. If one is equal, it has the sender's digest, and handles the message as if that had been sent.
//!
//! **A hash proves only equality.** After a mismatch the message counts as lost, and the receiver asks for the whole digest. So causal
//! order and stability rest on exact digests alone, and a poor guess costs only bytes.
//!
//! Only the driver knows whether a peer reads short digests. So a message retains the whole digest until it is encoded.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};

use super::digest::{DigestHash, DigestHasher};
use super::{AntiEntropy, Changes, Digest, Message, Purpose, TransferMessage};
use crate::clock::{Actor, CausalContext, Epoch};
use crate::crdt::DotStore;
use crate::crdt::store::Derived;
use crate::id::NodeId;
use crate::machine::{Capabilities, Context};

/// The most bytes that the events of one epoch take in a message.
const EPOCH_BYTES: usize = 32;

/// A message with a [short digest](super#short-digests).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(bound(deserialize = "S: DotStore + serde::Deserialize<'de>")))]
pub struct ShortMessage<S> {
    hash: DigestHash,
    /// All events of some epochs.
    latest: CausalContext,
    body: Body<S>,
    /// The digest, for a peer that reads no short one. Never encoded.
    #[cfg_attr(feature = "serde", serde(skip))]
    whole: Derived<Option<Box<Digest>>>,
}

/// A [`Message`] without its digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(bound(deserialize = "S: DotStore + serde::Deserialize<'de>")))]
#[allow(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(super) enum Body<S> {
    Exchange(Purpose, Changes<S>),
    Holders(BTreeSet<NodeId>),
    /// The present run of the collector.
    Collector(Actor),
    /// An offer whose digest is empty.
    Offer(TransferMessage<S>),
}

impl<S> Body<S> {
    fn with(self, mut digest: Digest) -> Message<S> {
        match self {
            Self::Exchange(purpose, changes) => Message::Exchange { digest, purpose, changes },
            Self::Holders(holders) => Message::Holders { digest, holders },
            Self::Collector(run) => {
                // The collections of this run seal. Under load, the receiver would never have all of its events.
                digest.seen = digest.seen.of_actors(|actor| actor != run);
                Message::Collector { digest }
            }
            Self::Offer(offer) => Message::Transfer(offer.with_digest(digest)),
        }
    }
}

impl<S: DotStore> ShortMessage<S> {
    /// The form for a peer that reads no short digests.
    pub(super) fn into_whole(self) -> Option<Message<S>> {
        Some(self.body.with(*self.whole.0?))
    }

    pub(super) fn pack(&mut self, peer: Capabilities) {
        match &mut self.body {
            Body::Exchange(_, changes) => changes.pack(),
            Body::Offer(offer) => offer.prefer_form(peer),
            Body::Holders(_) | Body::Collector(_) => {}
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
        // A random hash would match no digest.
        let digest: Digest = u.arbitrary()?;
        let hash = DigestHasher::default().hash(&digest);
        Ok(Self { hash, latest: digest.seen, body, whole: Derived(None) })
    }
}

/// The volatile state of short digests. It remains empty while no digest is long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Shortening {
    /// For each replica, the epoch of which this run has last joined an event.
    latest: BTreeMap<NodeId, Epoch>,
    /// The peers whose latest exchange had a short digest.
    readers: BTreeSet<NodeId>,
    /// The peers that have shown that they send no short digests.
    older: BTreeSet<NodeId>,
    /// The peers that wait for the whole digest.
    pub(super) asking: BTreeSet<NodeId>,
    #[cfg_attr(feature = "check", permute(skip))]
    hasher: Derived<DigestHasher>,
}

impl<S: DotStore> AntiEntropy<S> {
    /// The message with this body and digest. It is short if the digest is long.
    pub(super) fn shortened(&mut self, body: Body<S>, digest: Digest, cx: &impl Context<Self>) -> Message<S> {
        if !digest.is_long() {
            return body.with(digest);
        }
        let latest = self.latest_events(&digest, cx);
        let hash = self.short.hasher.0.hash(&digest);
        Message::Short(ShortMessage { hash, latest, body, whole: Derived(Some(Box::new(digest))) })
    }

    /// An exchange as one short message. `None` if it needs the whole digest, or chunks.
    pub(super) fn short_exchange(
        &mut self,
        to: NodeId,
        purpose: Purpose,
        changes: &Changes<S>,
        cx: &impl Context<Self>,
    ) -> Option<Message<S>> {
        // A patch or a state names all epochs anyway.
        if matches!(changes, Changes::Patch(_) | Changes::State(_)) || !self.has_long_digest() {
            return None;
        }
        let short = self.shortened(Body::Exchange(purpose, changes.clone()), self.digest(), cx);
        if matches!(changes, Changes::None) {
            return Some(short);
        }
        let length = encoded_len(&short, cx);
        // An older peer gets the digest too. If only the two together exceed a message, chunks still reach it.
        let may_need_chunks = !self.short.readers.contains(&to)
            && self.room_beside_digest(cx).is_some_and(|room| length > room);
        (length <= Self::chunk_bytes(cx) && !may_need_chunks).then_some(short)
    }

    /// The bytes that the whole digest leaves of a message. `None` if it exceeds one.
    pub(super) fn room_beside_digest(&self, cx: &impl Context<Self>) -> Option<usize> {
        let bare = Body::Exchange(Purpose::Ask, Changes::None).with(self.digest());
        cx.codec().map_or(usize::MAX, |codec| codec.max_bytes).checked_sub(encoded_len(&bare, cx))
    }

    /// Whether a peer that has `theirs` can complete this replica's short digest from that alone.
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

    /// Notes the epochs of changes that were just joined.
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

    /// The message that the sender has shortened. `None` after a mismatch.
    pub(super) fn expand(
        &mut self,
        from: NodeId,
        message: ShortMessage<S>,
        cx: &mut impl Context<Self>,
    ) -> Option<Message<S>> {
        self.short.readers.insert(from);
        self.short.older.remove(&from);
        if let Some(digest) = self.guess(from, &message) {
            return Some(message.body.with(digest));
        }
        match message.body {
            Body::Exchange(..) | Body::Holders(_) => {
                // The sender has another digest now, so the timer asks it until that is known.
                self.known.remove(&from);
                // The question claims nothing about the disk.
                cx.send_immediate(from, Message::AskDigest);
            }
            // The next exchange repeats the question to the collector.
            Body::Collector(_) => {}
            Body::Offer(offer) => self.on_unknown_offer(from, &offer, cx),
        }
        None
    }

    fn guess(&mut self, from: NodeId, message: &ShortMessage<S>) -> Option<Digest> {
        let previous = self.known.get(&from).cloned();
        let from_previous = previous.and_then(|previous| self.complete(previous, message));
        from_previous.or_else(|| self.complete(self.digest(), message)).or_else(|| {
            // After a start, the sender may lack the newest epochs altogether.
            let seen = self.state().seen().of_actors(|actor| !self.is_latest(actor));
            self.complete(Digest { seen, ..self.digest() }, message)
        })
    }

    /// The sender's digest, if `guess` differs from it only in the epochs that the message names.
    fn complete(&mut self, guess: Digest, message: &ShortMessage<S>) -> Option<Digest> {
        let digest = guess.with_epochs(&message.latest);
        (self.short.hasher.0.hash(&digest) == message.hash).then_some(digest)
    }

    /// Notes that `from` has sent an exchange with its whole digest.
    pub(super) fn note_whole(&mut self, from: NodeId, digest: &Digest, purpose: Purpose) {
        self.short.readers.remove(&from);
        // Only an answer proves that the sender knows this node's capabilities. This release shortens each long one.
        if purpose == Purpose::Answer && digest.is_long() {
            self.short.older.insert(from);
        }
    }

    /// Whether the messages of some member grow with each epoch.
    pub(super) fn has_older_member(&self) -> bool {
        self.others().any(|member| self.short.older.contains(&member))
    }
}

/// 0 without a codec.
fn encoded_len<S: DotStore>(message: &Message<S>, cx: &impl Context<AntiEntropy<S>>) -> usize {
    cx.codec().and_then(|codec| (codec.encode)(message)).map_or(0, |bytes| bytes.len())
}
