//! State transfer: a long message travels in chunks, and resumes after lost messages and connections.
//!
//! The sender encodes the message with the [codec](Context::codec) of its driver, and sends an *offer* with
//! the length. The receiver fetches the chunks in order, decodes the message, and handles it like any other
//! delayed message. Chunks are plain bytes, so even a single value may be longer than a frame.
//!
//! The sender repeats the offer at most once per sync interval, and retransmits chunks only when a reply
//! shows that they were lost (see `window.rs`). Timing affects only efficiency: transfer ids and offsets
//! alone decide which bytes the receiver accepts.
//!
//! Only the driver knows whether a peer can read the check of the type (see `packing.rs`). So the sender also
//! encodes the message without it, under another id. `for_peer` makes the offer name that id for an older
//! peer, and the id in the first reply tells the sender which encoding to keep.

use alloc::vec::Vec;
use core::marker::PhantomData;
use core::mem::take;

use super::window::Window;
use super::{AntiEntropy, Changes, Digest, Message, Notice, Purpose, short};
use crate::clock::Epoch;
use crate::crdt::DotStore;
use crate::id::NodeId;
use crate::machine::Context;

const MAX_CHUNK_BYTES: usize = 1 << 20;
/// Both sides drop a transfer after this many sync intervals without a message.
const ABANDONED_INTERVALS: u32 = 120;
/// After this many sync intervals without a message, an incoming transfer no longer makes other senders wait.
const STALLED_INTERVALS: u32 = 4;
/// A receiver fetches only one transfer with more than this many chunks at a time, because long transfers
/// from different peers probably contain the same state.
const LONG_CHUNKS: usize = 4;

/// One message of a transfer in chunks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(bound = ""))]
pub struct TransferMessage<S> {
    header: Header,
    body: Body,
    /// In an offer, the header and the length of the message without its check. Never encoded.
    #[cfg_attr(feature = "serde", serde(skip))]
    unchecked: Option<(Header, u64)>,
    #[cfg_attr(feature = "serde", serde(skip))]
    store: PhantomData<fn() -> S>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
struct Header {
    /// The sender's epoch, and the number of the transfer within that epoch.
    id: (Epoch, u64),
    /// The alternating bit, which the receiver echoes in its reply (see `window.rs`).
    bit: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
enum Body {
    Offer {
        length: u64,
        digest: Digest,
    },
    Chunk {
        offset: u64,
        #[cfg_attr(feature = "serde", serde(with = "crate::serial::bytes"))]
        bytes: Vec<u8>,
    },
    Reply(Reply),
    /// The offer of an exchange without changes: the reply to [`Message::AskDigest`].
    DigestOffer {
        length: u64,
    },
}

/// What the receiver of an offer would gain by fetching it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Digest,
    Changes,
    NothingNew,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
enum Reply {
    Fetch {
        offset: u64,
    },
    /// The receiver is busy with another transfer, or its disk hangs.
    Wait,
    /// The receiver has the message, or does not need it.
    Done,
}

impl Header {
    const fn with<S>(self, body: Body) -> Message<S> {
        Message::Transfer(TransferMessage { header: self, body, unchecked: None, store: PhantomData })
    }
}

impl<S> TransferMessage<S> {
    pub(super) const fn offers_changes(&self) -> bool {
        matches!(self.body, Body::Offer { .. })
    }

    /// Makes this offer name the message without its check. Returns false if that encoding is gone, because
    /// the peer has replied as a newer release before.
    pub(super) const fn offer_unchecked(&mut self) -> bool {
        let (Some(unchecked), Body::Offer { length, .. }) = (self.unchecked, &mut self.body) else {
            return false;
        };
        (self.header, *length) = unchecked;
        true
    }

    /// Sets the digest of an offer.
    pub(super) fn with_digest(mut self, new: Digest) -> Self {
        if let Body::Offer { digest, .. } = &mut self.body {
            *digest = new;
        }
        self
    }
}

#[cfg(feature = "arbitrary")]
impl<'a, S> arbitrary::Arbitrary<'a> for TransferMessage<S> {
    fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        Ok(Self { header: u.arbitrary()?, body: u.arbitrary()?, unchecked: None, store: PhantomData })
    }
}

/// An encoded message that a peer fetches.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Outgoing {
    id: (Epoch, u64),
    window: Window,
    bytes: Vec<u8>,
    /// The id and the bytes of the message without its check, until the peer's first reply.
    unchecked: Option<((Epoch, u64), Vec<u8>)>,
    /// Whether `bytes` has the check.
    is_checked: bool,
    /// Whether the peer has replied. The first offer is held back until the content is fsynced, so a reply
    /// proves that the content is durable.
    is_answered: bool,
    pub(super) has_changes: bool,
}

impl Outgoing {
    /// The sync intervals for which the sender waits for the first reply.
    pub(super) const UNANSWERED_INTERVALS: u32 = 8;

    const fn header(&self) -> Header {
        Header { id: self.id, bit: self.window.bit }
    }

    /// Keeps only the encoding that a reply with this id has asked for.
    fn select_encoding(&mut self, replied: (Epoch, u64)) {
        if let Some((id, bytes)) = self.unchecked.take_if(|(id, _)| *id == replied) {
            (self.id, self.bytes, self.is_checked) = (id, bytes, false);
        } else if self.id == replied {
            self.unchecked = None;
        }
    }
}

/// The latest transfer from a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Incoming {
    id: (Epoch, u64),
    length: u64,
    bytes: Vec<u8>,
    reply: Reply,
    /// Whether the transfer carries changes and needs more than [`LONG_CHUNKS`] chunks.
    is_long: bool,
    /// The sync intervals since the last message.
    idle: u32,
}
crate::id::no_nodes_inside!(Incoming);

impl Incoming {
    pub(super) fn is_open(&self) -> bool {
        self.reply != Reply::Done
    }

    fn close(&mut self) -> Vec<u8> {
        self.reply = Reply::Done;
        take(&mut self.bytes)
    }
}

impl<S: DotStore> AntiEntropy<S> {
    pub(super) fn chunk_bytes(cx: &impl Context<Self>) -> usize {
        cx.codec().map_or(MAX_CHUNK_BYTES, |codec| (codec.max_bytes / 2).clamp(1, MAX_CHUNK_BYTES))
    }

    /// Begins a transfer and returns its offer, if `message` is longer than a chunk. Otherwise returns `message`.
    pub(super) fn offer_if_long(
        &mut self,
        to: NodeId,
        mut message: Message<S>,
        cx: &impl Context<Self>,
    ) -> Message<S> {
        let encode = |message: &Message<S>| cx.codec().and_then(|codec| (codec.encode)(message));
        let bytes = encode(&message).unwrap_or_default();
        if bytes.len() <= Self::chunk_bytes(cx) {
            return message;
        }
        let has_changes = !matches!(message, Message::Exchange { changes: Changes::None, .. });
        message.remove_check();
        // The checked encoding gets the greater id, because a receiver that is offered both keeps that one.
        let unchecked = has_changes.then(|| encode(&message)).flatten().map(|bytes| (self.next_id(), bytes));
        let outgoing = Outgoing {
            id: self.next_id(),
            window: Window::default(),
            bytes,
            unchecked,
            is_checked: has_changes,
            is_answered: false,
            has_changes,
        };
        let offer = self.offer(&outgoing, self.digest(), cx);
        self.begin_flight(to, Some(outgoing));
        offer
    }

    fn offer(&mut self, outgoing: &Outgoing, digest: Digest, cx: &impl Context<Self>) -> Message<S> {
        let length = outgoing.bytes.len() as u64;
        if !outgoing.has_changes {
            return outgoing.header().with(Body::DigestOffer { length });
        }
        let body = Body::Offer { length, digest: Digest::default() };
        let header = outgoing.header();
        let unchecked = match &outgoing.unchecked {
            Some((id, bytes)) => Some((Header { id: *id, ..header }, bytes.len() as u64)),
            None => (!outgoing.is_checked).then_some((header, length)),
        };
        let offer = TransferMessage { header, body, unchecked, store: PhantomData };
        self.shortened(short::Body::Offer(offer), digest, cx)
    }

    const fn next_id(&mut self) -> (Epoch, u64) {
        self.transfers = self.transfers.saturating_add(1);
        (self.actor().epoch, self.transfers)
    }

    pub(super) fn on_transfer(
        &mut self,
        from: NodeId,
        message: TransferMessage<S>,
        cx: &mut impl Context<Self>,
    ) {
        let TransferMessage { header, body, .. } = message;
        match body {
            Body::Offer { length, digest } => {
                let content =
                    if self.digest().lacks(&digest) { Content::Changes } else { Content::NothingNew };
                self.on_offer(from, header, length, content, cx);
            }
            Body::DigestOffer { length } => self.on_offer(from, header, length, Content::Digest, cx),
            Body::Chunk { offset, bytes } => self.on_chunk(from, header, offset, &bytes, cx),
            Body::Reply(reply) => self.on_reply(from, header, reply, cx),
        }
    }

    /// Handles an offer whose hashed digest we could not reconstruct. We cannot tell whether we need the
    /// message, so we fetch it. It contains the whole digest.
    pub(super) fn on_unknown_offer(
        &mut self,
        from: NodeId,
        offer: &TransferMessage<S>,
        cx: &mut impl Context<Self>,
    ) {
        if let Body::Offer { length, .. } = offer.body {
            self.on_offer(from, offer.header, length, Content::Changes, cx);
        }
    }

    fn on_offer(
        &mut self,
        from: NodeId,
        header: Header,
        length: u64,
        content: Content,
        cx: &mut impl Context<Self>,
    ) {
        let id = header.id;
        let is_long = content != Content::Digest && length > (LONG_CHUNKS * Self::chunk_bytes(cx)) as u64;
        let new = Incoming { id, length, bytes: Vec::new(), reply: Reply::Wait, is_long, idle: 0 };
        let incoming = self.incoming.entry(from).or_insert_with(|| new.clone());
        if incoming.id.0 != id.0 || incoming.id.1 < id.1 {
            *incoming = new;
        }
        if incoming.id == id {
            if content == Content::NothingNew {
                incoming.close();
            }
            self.reply(from, header, cx);
        }
    }

    fn on_chunk(
        &mut self,
        from: NodeId,
        header: Header,
        offset: u64,
        bytes: &[u8],
        cx: &mut impl Context<Self>,
    ) {
        // If too many entries are waiting for an fsync, `on_exchange` would drop the completed message. So
        // accept no chunks until the disk catches up.
        let is_full = self.is_full();
        let Some(incoming) = self.incoming.get_mut(&from) else { return };
        let Reply::Fetch { offset: wanted } = incoming.reply else { return };
        if is_full || incoming.id != header.id || offset < wanted {
            return;
        }
        if offset > wanted {
            // An earlier chunk was lost. Reply now with the offset that we need, so that the sender
            // retransmits without waiting for the next sync interval.
            return self.reply(from, header, cx);
        }
        incoming.bytes.extend_from_slice(bytes);
        let is_long = incoming.is_long;
        let complete = (incoming.bytes.len() as u64 >= incoming.length).then(|| incoming.close());
        self.reply(from, header, cx);
        let Some(complete) = complete else { return };
        if is_long {
            // The transfers that we told to wait probably contain the same state. Close them. Their senders
            // then start over from our new digest, and send only what we still lack.
            self.incoming
                .values_mut()
                .filter(|other| other.reply == Reply::Wait)
                .for_each(|other| drop(other.close()));
        }
        match cx.codec().and_then(move |codec| (codec.decode)(&complete)).map(Message::split_ends) {
            // The sender needs our digest to confirm the transfer, so handle the message as an `Ask`,
            // whatever its purpose was.
            Some((Message::Exchange { digest, changes, .. }, ends))
                if self.has_room_for(digest.decisions.keys()) =>
            {
                self.on_exchange(from, digest, Purpose::Ask, changes, ends, cx);
            }
            // We dropped the message and changed nothing, so the notice need not wait for an fsync.
            _ => cx.notify_immediate(Notice::Rejected { from }),
        }
    }

    fn reply(&mut self, to: NodeId, header: Header, cx: &mut impl Context<Self>) {
        let is_busy = self.incoming.iter().any(|(peer, other)| {
            let is_running = matches!(other.reply, Reply::Fetch { .. }) && other.idle < STALLED_INTERVALS;
            *peer != to && is_running && other.is_long
        });
        let is_full = self.is_full();
        let Some(incoming) = self.incoming.get_mut(&to) else { return };
        incoming.idle = 0;
        if incoming.is_open() {
            // Only a transfer that is not fetching yet waits for another sender. On a slow link, every
            // transfer looks stalled now and then, so two running transfers would otherwise keep interrupting
            // each other.
            let waits = is_full || is_busy && incoming.is_long && incoming.reply == Reply::Wait;
            incoming.reply =
                if waits { Reply::Wait } else { Reply::Fetch { offset: incoming.bytes.len() as u64 } };
        }
        // The reply need not wait for an fsync, because it only drives the transfer. The sender considers
        // changes delivered only when our digest lists them.
        cx.send_immediate(to, header.with(Body::Reply(incoming.reply)));
    }

    fn on_reply(&mut self, from: NodeId, header: Header, reply: Reply, cx: &mut impl Context<Self>) {
        let Some(flight) = self.flights.get_mut(&from) else { return };
        flight.transfer.iter_mut().for_each(|outgoing| outgoing.select_encoding(header.id));
        let Some(outgoing) = flight.transfer.as_mut().filter(|outgoing| outgoing.id == header.id) else {
            return;
        };
        (outgoing.is_answered, flight.left) = (true, ABANDONED_INTERVALS);
        match reply {
            Reply::Fetch { offset } => {
                let length = outgoing.bytes.len();
                let chunk_bytes = Self::chunk_bytes(cx);
                let Some(offset) = usize::try_from(offset).ok().filter(|offset| *offset < length) else {
                    return;
                };
                outgoing.window.on_fetch(offset, header.bit, chunk_bytes);
                while let Some(chunk) = outgoing.window.take_chunk(length, chunk_bytes) {
                    let offset = chunk.start as u64;
                    let bytes = outgoing.bytes.get(chunk).unwrap_or_default().into();
                    // A chunk need not wait for an fsync: the peer has replied to our offer, which was sent
                    // only after the content was durable.
                    cx.send_immediate(from, outgoing.header().with(Body::Chunk { offset, bytes }));
                }
            }
            Reply::Wait => {}
            // This transfer carried only our digest, and the peer will now ask for changes for the first
            // time. Remove the flight, or we would ignore that request as a duplicate.
            Reply::Done if !outgoing.has_changes => drop(self.flights.remove(&from)),
            // Requests that the peer sent before it finished may still arrive. Keep the flight for one more
            // resend timeout, so that we ignore them.
            Reply::Done => (flight.transfer, flight.left) = (None, self.config.resend_after_intervals),
        }
    }

    /// Runs once per sync interval: repeats our offers where needed, and drops incoming transfers whose
    /// sender has gone silent.
    pub(super) fn age_transfers(&mut self, cx: &mut impl Context<Self>) {
        // `offer` needs `&mut self` for its hash cache, so move the flights out while we iterate. It does not
        // read them.
        let mut flights = take(&mut self.flights);
        for (peer, flight) in &mut flights {
            if let Some(outgoing) = &mut flight.transfer
                && (outgoing.is_answered || self.unwritten == 0)
                && outgoing.window.take_offer(Self::chunk_bytes(cx))
            {
                let offer = self.offer(outgoing, flight.digest.clone(), cx);
                // The offer need not wait for an fsync, because its content is durable: either the peer has
                // replied to the first offer, or no entry is waiting for the disk.
                cx.send_immediate(*peer, offer);
            }
        }
        self.flights = flights;
        self.incoming.retain(|_, incoming| {
            incoming.idle += u32::from(incoming.is_open());
            incoming.idle < ABANDONED_INTERVALS
        });
    }
}
