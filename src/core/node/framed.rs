//! `WireNode`, which exchanges bytes instead of typed messages, and its sending side. `receive.rs` has the
//! receiving side.
//!
//! Each packet is self-contained. It starts with a *greeting*, a frame with the sender's capabilities and
//! origin, and the message follows. So no handshake is needed: packets may be lost or reordered, and a peer
//! may restart or reconnect at any time.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::draws::Draws;
use super::reassembly::Reassembly;
use super::{TypedAction, TypedNode, WireOptions, WireStartError};
use crate::durable::{DurableState, Recover, RecoverError};
use crate::id::{LogId, NodeId};
use crate::machine::{Capabilities, Machine, Origin, RecordOf};
use crate::time::Time;
use crate::wire::frame::packet::{Fragment, greeting};
use crate::wire::frame::{self, Address};
use crate::wire::{EncodeError, decode_in_any_order};

/// What a [`WireNode`] asks its event loop to do.
#[allow(clippy::exhaustive_enums, reason = "a loop that skipped an action would break the machine")]
#[allow(missing_debug_implementations, reason = "a machine's component types need not be Debug")]
pub enum WireAction<Mc: Machine> {
    /// Send a packet: as one datagram, or as the next bytes of a stream. It may be lost, but only as a whole.
    Send {
        /// The receiver.
        to: NodeId,
        /// At most [`WireOptions::max_packet_bytes`].
        packet: Vec<u8>,
        /// Whether the packet should overtake others in a queue: see [`Machine::is_urgent`].
        is_urgent: bool,
    },
    /// Make these records durable, in order, and then call [`WireNode::written`].
    Write(Vec<RecordOf<Mc>>),
    /// Read a range of a log, and pass the entries to [`WireNode::loaded`].
    Load {
        /// The log to read.
        log: LogId,
        /// The first index wanted.
        from: u64,
        /// The last index wanted.
        upto: u64,
    },
    /// Call [`WireNode::measured`], if the store knows its size. Only a machine with a [quota](Machine::space_request) asks.
    Measure,
    /// Notify the application.
    Notify(Mc::Notice),
    /// Report this to an operator: a message was dropped, and so will be its repetitions. Usually it is too long, because it was
    /// stored under higher limits, or your own machine ignores [the limit](crate::machine::Context::max_message_bytes).
    ///
    /// With [`EncodeError::Unreadable`], this node cannot decode its own message, so a peer with the same types drops it.
    /// Postcard has no names or types: it cannot read `serde_json::Value`, serde's `tag` or `untagged`, or a field that
    /// `skip_serializing_if` omits. The packets are still sent, because a peer with other types may read them. Without such a field,
    /// a few values read back as other values instead. Only [`wire::check`](crate::wire::check) finds those.
    Unsendable {
        /// The receiver.
        to: NodeId,
        /// The reason.
        error: EncodeError,
    },
}

/// A [`TypedNode`] that sends and receives [frames](crate::wire::frame), over datagrams or streams. See the [module](super).
///
/// It verifies the cluster, sender and receiver of each frame, and exchanges origins and capabilities with its peers. **It
/// authenticates nobody**: that is the task of the transport.
pub struct WireNode<Mc: Machine> {
    pub(super) typed: TypedNode<Mc>,
    pub(super) options: WireOptions,
    /// The peers from which we have received a valid frame. Invariant: at most `options.max_peers`.
    pub(super) peers: BTreeMap<NodeId, Peer>,
    /// Packets for `poll` to return, each with its receiver and whether it is urgent.
    outgoing: VecDeque<(NodeId, Vec<u8>, bool)>,
    /// Generates the number that identifies the fragments of one packet. It is random and not a counter,
    /// because a peer may still hold fragments that we sent before a restart, and must not combine them with
    /// new ones.
    packet_numbers: Draws,
    /// When `poll` should next discard incomplete packets that have expired. This may be earlier than
    /// necessary. `None` if there is nothing to expire.
    pub(super) next_expiry: Option<Time>,
}

/// What a node knows about a peer.
#[derive(Default)]
pub(super) struct Peer {
    /// The optional messages that the peer can decode. `None` until the peer has sent a greeting or a
    /// message.
    pub(super) capabilities: Option<Capabilities>,
    pub(super) heard_at: Time,
    /// When we last sent the peer a greeting, which announces our capabilities.
    pub(super) greeted_at: Option<Time>,
    pub(super) reassembly: Reassembly,
}

impl<Mc: Machine<Message: Serialize + DeserializeOwned>> WireNode<Mc> {
    /// [Fits](Machine::fit_to_messages) `config` to the transport, and recovers the machine from `stored`. For `applied`, see
    /// [`Recover::recover`]: it is 0 for a state in memory.
    ///
    /// # Errors
    /// [`WireStartError`].
    pub fn recover(
        options: WireOptions,
        config: Mc::Config,
        stored: &(impl DurableState<Mc::Cell, Mc::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, WireStartError>
    where
        Mc: Recover,
    {
        Self::recover_with(options, config, |config| Mc::recover(config, stored, applied))
    }

    /// As [`recover`](Self::recover), for a machine that has another constructor. `recover` receives the fitted configuration.
    ///
    /// # Errors
    /// [`WireStartError`].
    pub fn recover_with(
        options: WireOptions,
        mut config: Mc::Config,
        recover: impl FnOnce(Mc::Config) -> Result<Mc, RecoverError>,
    ) -> Result<Self, WireStartError> {
        options.validate().map_err(WireStartError::Limits)?;
        options.check_node(Mc::configured_node(&config)).map_err(WireStartError::Limits)?;
        let max_bytes = options.max_message_bytes();
        Mc::fit_to_messages(&mut config, max_bytes).map_err(WireStartError::Limits)?;
        let machine = recover(config).map_err(WireStartError::Recover)?;
        let mut draws = Draws::new(options.seed);
        draws.mix(options.identity.cluster.0);
        let typed =
            TypedNode::new(options.identity.node, machine, draws.next_u64()).with_wire_encoding(max_bytes);
        Ok(Self {
            typed,
            options,
            peers: BTreeMap::new(),
            outgoing: VecDeque::new(),
            packet_numbers: draws,
            next_expiry: None,
        })
    }

    /// As [`TypedNode::poll`].
    pub fn poll(&mut self, now: Time) -> Option<WireAction<Mc>>
    where
        RecordOf<Mc>: Clone,
    {
        if self.next_expiry.is_some_and(|at| at <= now) {
            self.next_expiry = self.peers.values_mut().filter_map(|peer| peer.reassembly.expire(now)).min();
        }
        loop {
            if let Some((to, packet, is_urgent)) = self.outgoing.pop_front() {
                return Some(WireAction::Send { to, packet, is_urgent });
            }
            return Some(match self.typed.poll(now)? {
                TypedAction::Send { to, origin, message } => match self.send(to, origin, message, now) {
                    Ok(()) => continue,
                    Err(error) => WireAction::Unsendable { to, error },
                },
                TypedAction::Write(records) => WireAction::Write(records),
                TypedAction::Load { log, from, upto } => WireAction::Load { log, from, upto },
                TypedAction::Measure => WireAction::Measure,
                TypedAction::Notify(notice) => WireAction::Notify(notice),
            });
        }
    }

    /// Encodes a message and queues its packets. Also decodes the message on trial, to report one that the
    /// peer would be unable to read.
    fn send(
        &mut self,
        to: NodeId,
        origin: Option<Origin>,
        message: Mc::Message,
        now: Time,
    ) -> Result<(), EncodeError> {
        let address = self.address_of(to);
        let mut packet = greeting(address, Mc::CAPABILITIES, origin);
        let is_urgent = Mc::is_urgent(&message);
        let capabilities = self.peers.get(&to).and_then(|peer| peer.capabilities);
        let max_body = u32::try_from(self.options.max_message_bytes()).unwrap_or(u32::MAX);
        // If we don't know the peer's capabilities yet, `for_peer` converts the message to the form for the
        // oldest release, which may exceed the size limit although the original fits. That is not an error
        // yet, because the peer may turn out to understand the original.
        let may_fit_later = capabilities.is_none()
            && Mc::CAPABILITIES != Capabilities::NONE
            && frame::encode(address, &message, max_body, &mut Vec::new()).is_ok();
        let adapted = Mc::for_peer(message, capabilities.unwrap_or_default());
        let body_start = packet.len().saturating_add(frame::HEADER_LEN);
        let mut is_readable = true;
        match adapted.map(|message| frame::encode(address, &message, max_body, &mut packet)) {
            Some(Ok(())) => {
                // Check every message and not just a sample, because with `skip_serializing_if` only some
                // values of a type fail to decode.
                let body = packet.get(body_start..).unwrap_or_default();
                is_readable = decode_in_any_order::<Mc::Message>(body).is_ok();
            }
            Some(Err(error)) if !may_fit_later => return Err(error),
            // The message has no usable form for the capabilities that we know of, but the peer may have
            // more. Drop the message and send an empty keep-alive instead, which asks the peer to announce
            // its capabilities.
            None | Some(Err(_)) => packet.extend(frame::keep_alive(address)),
        }
        self.peers.entry(to).and_modify(|peer| peer.greeted_at = Some(now));
        self.queue(to, packet, is_urgent, now);
        if is_readable { Ok(()) } else { Err(EncodeError::Unreadable) }
    }

    /// Queues a packet, in fragments if it is too long.
    fn queue(&mut self, to: NodeId, packet: Vec<u8>, is_urgent: bool, now: Time) {
        if packet.len() <= self.options.max_packet_bytes {
            self.outgoing.push_back((to, packet, is_urgent));
            return;
        }
        let address = self.address_of(to);
        // `WireOptions::validate` ensures that no packet needs more than 255 fragments, so `count` fits into
        // a `u8`.
        let pieces = packet.chunks(self.options.piece_bytes());
        let count = u8::try_from(pieces.len()).unwrap_or(u8::MAX);
        self.packet_numbers.mix(now.0);
        let number = self.packet_numbers.next_u64();
        for (index, piece) in (0..count).zip(pieces) {
            let fragment = Fragment { packet: number, index, count, piece };
            self.outgoing.push_back((to, fragment.encode(address), is_urgent));
        }
    }
}

impl<Mc: Machine> WireNode<Mc> {
    /// The machine. Its state may be ahead of the disk: reply to clients from notices.
    #[must_use]
    pub const fn machine(&self) -> &Mc {
        self.typed.machine()
    }

    /// Passes a request of the application to the machine.
    pub fn request(&mut self, request: Mc::Request, now: Time) {
        self.typed.request(request, now);
    }

    /// Answers [`WireAction::Write`], as [`TypedNode::written`]. After a failed write or sync, drop the node instead.
    pub fn written(&mut self, records: Vec<RecordOf<Mc>>) {
        self.typed.written(records);
    }

    /// Answers [`WireAction::Load`], as [`TypedNode::loaded`].
    pub fn loaded(&mut self, log: LogId, from: u64, entries: Vec<Mc::Entry>, now: Time) {
        self.typed.loaded(log, from, entries, now);
    }

    /// Answers [`WireAction::Measure`], as [`TypedNode::measured`].
    pub fn measured(&mut self, used_bytes: u64, free_bytes: u64, now: Time) {
        self.typed.measured(used_bytes, free_bytes, now);
    }

    /// When to [`poll`](Self::poll) again, unless an input arrives first. It is [`Time::ZERO`] while an action is ready.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if !self.outgoing.is_empty() {
            return Some(Time::ZERO);
        }
        self.typed.deadline().into_iter().chain(self.next_expiry).min()
    }

    /// Queues a packet that only announces this node's capabilities.
    pub(super) fn greet(&mut self, to: NodeId, now: Time) {
        let is_urgent = true;
        self.outgoing.push_back((to, self.bare_greeting(to), is_urgent));
        self.peers.entry(to).and_modify(|peer| peer.greeted_at = Some(now));
    }

    pub(super) fn bare_greeting(&self, to: NodeId) -> Vec<u8> {
        greeting(self.address_of(to), Mc::CAPABILITIES, None)
    }

    const fn address_of(&self, receiver: NodeId) -> Address {
        Address { cluster: self.options.identity.cluster, sender: self.options.identity.node, receiver }
    }
}

impl<Mc: Machine> fmt::Debug for WireNode<Mc> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WireNode")
            .field("options", &self.options)
            .field("deadline", &self.deadline())
            .finish_non_exhaustive()
    }
}
