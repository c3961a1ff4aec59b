//! How a [`WireNode`] receives datagrams and streams.

use alloc::vec::Vec;
use core::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::framed::Peer;
use super::provenance::Provenance;
use super::reassembly::EXPIRY;
use super::{NodeWarning, PacketError, PeerAddress, WireNode};
use crate::id::NodeId;
use crate::machine::Machine;
use crate::time::Time;
use crate::versions::is_outdated;
use crate::wire::frame::packet::{PACKET_OVERHEAD, take_frame};
use crate::wire::frame::{Decoder, Expected, Frame};

/// While we receive messages from a peer, we announce our capabilities to it again at this interval. That is
/// how the peer finds out if we have been upgraded or downgraded.
const GREETING_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest time between two keep-alives that `receive_stream` returns for one connection.
const REPLY_INTERVAL: Duration = Duration::from_millis(10);

/// The receiving side of one connection. See [`WireNode::accept`].
#[derive(Clone, Debug)]
pub struct InboundStream {
    decoder: Decoder,
    provenance: Provenance,
    replied_at: Option<Time>,
}

impl InboundStream {
    /// The peer, from its first frame on.
    #[must_use]
    pub const fn sender(&self) -> Option<NodeId> {
        self.provenance.sender()
    }
}

/// What to do with a connection after [`WireNode::receive_stream`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a connection with bad bytes must be closed"]
#[allow(clippy::exhaustive_enums, reason = "a loop must handle each of them")]
pub enum StreamStep {
    /// Continue to read.
    Continue,
    /// Continue to read, and write this keep-alive to the other direction of the same connection. A node of `quorate::driver`
    /// waits for it. Another `WireNode` does not need it.
    Reply(Vec<u8>),
    /// Close the connection. The next poll returns a warning with the reason.
    Close,
}

impl<Mc: Machine<Message: Serialize + DeserializeOwned>, A: PeerAddress> WireNode<Mc, A> {
    /// Receives one datagram from `source`. If it is bad, the next poll returns a warning.
    pub fn receive(&mut self, source: A, datagram: &[u8], now: Time) {
        self.receive_datagram(None, source, datagram, now);
    }

    /// As [`receive`](Self::receive), if the transport has authenticated the `sender`. Refuses frames that name another one.
    pub fn receive_certified(&mut self, sender: NodeId, source: A, datagram: &[u8], now: Time) {
        self.receive_datagram(Some(sender), source, datagram, now);
    }

    fn receive_datagram(&mut self, certified: Option<NodeId>, source: A, datagram: &[u8], now: Time) {
        let is_reassembled = false;
        let provenance = Provenance::new(certified);
        if let Err(error) = self.receive_packet(provenance, Some(&source), datagram, is_reassembled, now) {
            self.warn(NodeWarning::BadPacket { source: Some(source), error });
        }
    }

    /// Begins to receive from a new connection. If the transport has authenticated the peer, pass it as `certified`: frames that
    /// name another sender are then refused.
    #[must_use]
    pub fn accept(&self, certified: Option<NodeId>) -> InboundStream {
        InboundStream {
            decoder: Decoder::of_packets(self.expected()),
            provenance: Provenance::new(certified),
            replied_at: None,
        }
    }

    /// Receives the next bytes of a connection. They may end anywhere.
    ///
    /// With a node of the driver as the peer, also pass in the bytes of the connections that you have opened, because the driver
    /// announces its capabilities there. Give such a node packets of 8 MiB, since the driver accepts no fragments. It closes a
    /// connection that is idle for 1.5 s: connect again.
    pub fn receive_stream(&mut self, stream: &mut InboundStream, bytes: &[u8], now: Time) -> StreamStep {
        match self.read_stream(stream, bytes, now) {
            Ok(reply) => reply.map_or(StreamStep::Continue, StreamStep::Reply),
            Err(error) => {
                self.warn(NodeWarning::BadPacket { source: None, error });
                StreamStep::Close
            }
        }
    }

    /// Returns a keep-alive for the other direction of the connection, if one is due.
    fn read_stream(
        &mut self,
        stream: &mut InboundStream,
        bytes: &[u8],
        now: Time,
    ) -> Result<Option<Vec<u8>>, PacketError> {
        let InboundStream { decoder, provenance, replied_at } = stream;
        decoder.push(bytes);
        let mut wants_reply = false;
        while let Some(frame) =
            decoder.poll(|from| self.accepts(provenance, from)).map_err(PacketError::Frame)?
        {
            // Reply to every frame except a keep-alive with a body. Our own reply is such a keep-alive, so
            // two nodes cannot keep replying to each other's replies.
            wants_reply |= !frame.is_keep_alive() || frame.body().is_empty();
            self.receive_frame(provenance, &frame, now)?;
        }
        // Also reply while a long frame is still arriving. On a slow link that takes seconds, and a peer that
        // runs `quorate::driver` would close the connection if it received nothing in that time.
        wants_reply |= decoder.pending() > self.options.max_fragmented_bytes;
        let is_due = wants_reply && replied_at.is_none_or(|at| now.since(at) >= REPLY_INTERVAL);
        let Some(peer) = provenance.sender().filter(|_| is_due) else { return Ok(None) };
        *replied_at = Some(now);
        Ok(Some(self.bare_greeting(peer)))
    }

    fn receive_packet(
        &mut self,
        mut provenance: Provenance,
        mut source: Option<&A>,
        mut packet: &[u8],
        is_reassembled: bool,
        now: Time,
    ) -> Result<(), PacketError> {
        loop {
            let frame = take_frame(&mut packet, &self.expected(), |from| self.accepts(&provenance, from));
            let frame = frame.map_err(PacketError::Frame)?.ok_or(PacketError::Truncated)?;
            // Reject a fragment inside a reassembled packet. Each level of nesting recurses through
            // `receive_frame`, so deep nesting could overflow the stack.
            if is_reassembled && frame.is_fragment() {
                return Err(PacketError::Fragment);
            }
            // Note the source first, because the frame may ask for a greeting.
            if let Some(source) = source.take() {
                let from = frame.address().sender;
                let listed = self.listed(from);
                self.hear(from, now).sightings.on_datagram(source.clone(), &listed, now);
            }
            self.receive_frame(&mut provenance, &frame, now)?;
            if packet.is_empty() {
                return Ok(());
            }
        }
    }

    fn receive_frame(
        &mut self,
        provenance: &mut Provenance,
        frame: &Frame<'_>,
        now: Time,
    ) -> Result<(), PacketError> {
        provenance.observe(frame);
        let from = frame.address().sender;
        let max_bytes = self.options.max_fragmented_bytes.saturating_add(PACKET_OVERHEAD);
        let max_incomplete = self.options.max_incomplete;
        let peer = self.hear(from, now);
        if frame.is_fragment() {
            let fragment = frame.fragment().ok_or(PacketError::Fragment)?;
            let complete = peer.reassembly.add(fragment, max_bytes, max_incomplete, now)?;
            self.next_expiry.get_or_insert(now.after(EXPIRY));
            if let Some(packet) = complete {
                let is_reassembled = true;
                self.receive_packet(Provenance::new(Some(from)), None, &packet, is_reassembled, now)?;
            }
        } else if frame.is_message() {
            // A node of the driver announces its capabilities only on the connections that we have opened, so
            // its messages still arrive after we have refused its announcement.
            if peer.is_outdated {
                return Err(PacketError::Outdated { from });
            }
            peer.capabilities.get_or_insert_default();
            // Announce our capabilities before we decode the message. If the peer overestimates them,
            // decoding fails and we return early, and that is when the peer most needs the correction.
            if peer.greeted_at.is_none_or(|at| now.since(at) >= GREETING_INTERVAL) {
                self.greet(from, now);
            }
            let message = frame.message().map_err(|error| PacketError::Unreadable { from, error })?;
            self.typed.receive(from, provenance.origin(), message, now);
        } else if frame.body().is_empty() {
            // An empty keep-alive asks for our capabilities. Our greeting has a body, so the peer does not
            // answer it in turn.
            self.greet(from, now);
        } else if let Some(capabilities) = frame.capabilities() {
            peer.capabilities = Some(capabilities);
            peer.is_outdated = is_outdated(capabilities, Mc::CAPABILITIES);
            if peer.is_outdated {
                return Err(PacketError::Outdated { from });
            }
        } else if let Some(bytes) = frame.introduced_address() {
            let listed = self.listed(from);
            self.hear(from, now).sightings.on_introduction(bytes, &listed, now);
        }
        Ok(())
    }

    fn accepts(&self, provenance: &Provenance, from: NodeId) -> bool {
        from != self.options.identity.node && provenance.accepts(from)
    }

    /// Records that `from` has sent a frame, and returns its state. If the table of peers is full, a new peer
    /// evicts the one that has been silent longest.
    fn hear(&mut self, from: NodeId, now: Time) -> &mut Peer<A> {
        if self.peers.len() >= self.options.max_peers && !self.peers.contains_key(&from) {
            let most_silent = self.peers.iter().min_by_key(|(_, peer)| peer.heard_at).map(|(id, _)| *id);
            self.peers.retain(|id, _| Some(*id) != most_silent);
        }
        let peer = self.peers.entry(from).or_default();
        peer.heard_at = now;
        peer
    }

    fn expected(&self) -> Expected {
        // The limit must also admit greetings and fragments, whose bodies can be longer than
        // `max_message_bytes` if that is small.
        let max_body = u32::try_from(self.options.max_message_bytes() + PACKET_OVERHEAD).unwrap_or(u32::MAX);
        Expected { cluster: self.options.identity.cluster, receiver: self.options.identity.node, max_body }
    }
}
