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

use super::addresses::{Introductions, Listed, Sightings};
use super::draws::Draws;
use super::reassembly::Reassembly;
use super::{
    JobDoneOf, NodeWarning, PeerAddress, StoreJobOf, TypedAction, TypedNode, WireOptions, WireStartError,
};
use crate::durable::{Identity, OwnedState, Recover, RecoverError};
use crate::id::NodeId;
use crate::machine::{Capabilities, Machine, Origin, RecordOf};
use crate::time::Time;
use crate::wire::frame::packet::{Fragment, greeting};
use crate::wire::frame::{self, Address};
use crate::wire::{EncodeError, decode_in_any_order};

/// The most warnings that wait for `poll`. A flood of bad packets between two polls loses the others.
const MAX_WARNINGS: usize = 64;

/// What a [`WireNode`] asks its event loop to do.
#[allow(clippy::exhaustive_enums, reason = "a loop that skipped an action would break the machine")]
#[allow(missing_debug_implementations, reason = "a machine's component types need not be Debug")]
pub enum WireAction<Mc: Machine, A = NodeId> {
    /// Send a packet: as one datagram, or as the next bytes of a stream. It may be lost, but only as a whole.
    Send {
        /// The receiver.
        to: NodeId,
        /// Where to send the packet.
        address: A,
        /// At most [`WireOptions::max_packet_bytes`].
        packet: Vec<u8>,
        /// Whether the packet should overtake others in a queue: see [`Machine::is_urgent`].
        is_urgent: bool,
    },
    /// Carry out this job on the store, and pass its result to [`WireNode::done`].
    Store(StoreJobOf<Mc>),
    /// Notify the application.
    Notify(Mc::Notice),
    /// Show this to an operator. Every bad packet can cause a warning, so limit their rate in a log.
    Warn(NodeWarning<A>),
}

/// A [`TypedNode`] that sends and receives [frames](crate::wire::frame), over datagrams or streams. See the [module](super).
///
/// It verifies the cluster, sender and receiver of each frame, and exchanges origins, capabilities and [addresses](PeerAddress)
/// with its peers. **It authenticates nobody**: that is the task of the transport.
pub struct WireNode<Mc: Machine, A = NodeId> {
    pub(super) typed: TypedNode<Mc>,
    pub(super) options: WireOptions<A>,
    /// The peers from which we have received a valid frame. Invariant: at most `options.max_peers`.
    pub(super) peers: BTreeMap<NodeId, Peer<A>>,
    /// Packets for `poll` to return, each with its receiver, its destination and whether it is urgent.
    outgoing: VecDeque<(NodeId, A, Vec<u8>, bool)>,
    /// Invariant: at most `MAX_WARNINGS`.
    warnings: VecDeque<NodeWarning<A>>,
    introductions: Introductions,
    /// Generates the number that identifies the fragments of one packet. It is random and not a counter,
    /// because a peer may still hold fragments that we sent before a restart, and must not combine them with
    /// new ones.
    packet_numbers: Draws,
    /// When `poll` should next discard incomplete packets that have expired. This may be earlier than
    /// necessary. `None` if there is nothing to expire.
    pub(super) next_expiry: Option<Time>,
}

/// What a node knows about a peer.
pub(super) struct Peer<A> {
    /// The optional messages that the peer can decode. `None` until the peer has sent a greeting or a
    /// message.
    pub(super) capabilities: Option<Capabilities>,
    /// Whether the peer's last announcement was that of a release before 0.1.1. A peer that has announced
    /// nothing is not outdated, because we may only have missed its greeting.
    pub(super) is_outdated: bool,
    pub(super) heard_at: Time,
    /// When we last sent the peer a greeting, which announces our capabilities.
    pub(super) greeted_at: Option<Time>,
    pub(super) reassembly: Reassembly,
    pub(super) sightings: Sightings<A>,
}

impl<A> Default for Peer<A> {
    fn default() -> Self {
        Self {
            capabilities: None,
            is_outdated: false,
            heard_at: Time::ZERO,
            greeted_at: None,
            reassembly: Reassembly::default(),
            sightings: Sightings::default(),
        }
    }
}

impl<Mc: Machine<Message: Serialize + DeserializeOwned>, A: PeerAddress> WireNode<Mc, A> {
    /// Recovers the machine from `stored`, unless another node owns that. For `applied`, see [`Recover::recover`].
    ///
    /// The node first [fits](Machine::fit_to_messages) `config` to the transport, and [mixes](Machine::seed_config) its seed into it.
    ///
    /// # Errors
    /// [`WireStartError`].
    pub fn recover(
        options: WireOptions<A>,
        config: Mc::Config,
        stored: &(impl OwnedState<Mc::Cell, Mc::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, WireStartError>
    where
        Mc: Recover,
    {
        Self::recover_with(options, config, stored, |config| Mc::recover(config, stored, applied))
    }

    /// As [`recover`](Self::recover), for a machine that has another constructor. `recover` receives the fitted configuration.
    ///
    /// # Errors
    /// [`WireStartError`].
    pub fn recover_with(
        options: WireOptions<A>,
        mut config: Mc::Config,
        stored: &(impl OwnedState<Mc::Cell, Mc::Entry> + ?Sized),
        recover: impl FnOnce(Mc::Config) -> Result<Mc, RecoverError>,
    ) -> Result<Self, WireStartError> {
        options.validate().map_err(WireStartError::Limits)?;
        options.check_node(Mc::configured_node(&config)).map_err(WireStartError::Limits)?;
        let max_bytes = options.max_message_bytes();
        Mc::fit_to_messages(&mut config, max_bytes).map_err(WireStartError::Limits)?;
        let typed = TypedNode::recover_with(options.identity, options.seed, config, stored, recover);
        Ok(Self {
            typed: typed.map_err(WireStartError::Recover)?.with_wire_encoding(max_bytes),
            peers: BTreeMap::new(),
            outgoing: VecDeque::new(),
            warnings: VecDeque::new(),
            introductions: Introductions::default(),
            packet_numbers: Draws::new(options.seed),
            next_expiry: None,
            options,
        })
    }

    /// As [`TypedNode::poll`].
    pub fn poll(&mut self, now: Time) -> Option<WireAction<Mc, A>>
    where
        RecordOf<Mc>: Clone,
    {
        if self.next_expiry.is_some_and(|at| at <= now) {
            self.next_expiry = self.peers.values_mut().filter_map(|peer| peer.reassembly.expire(now)).min();
        }
        loop {
            if let Some(warning) = self.warnings.pop_front() {
                return Some(WireAction::Warn(warning));
            }
            if let Some((to, address, packet, is_urgent)) = self.outgoing.pop_front() {
                return Some(WireAction::Send { to, address, packet, is_urgent });
            }
            return Some(match self.typed.poll(now)? {
                TypedAction::Send { to, origin, message } => match self.send(to, origin, message, now) {
                    Ok(()) => continue,
                    Err(error) => WireAction::Warn(NodeWarning::Unsendable { to, error }),
                },
                TypedAction::Store(job) => WireAction::Store(job),
                TypedAction::Notify(notice) => WireAction::Notify(notice),
                TypedAction::Warn(warning) => WireAction::Warn(NodeWarning::Store(warning)),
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
        let address = self.envelope(to);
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
        let is_outdated = self.peers.get(&to).is_some_and(|peer| peer.is_outdated);
        let adapted = Mc::for_peer(message, capabilities.unwrap_or_default()).filter(|_| !is_outdated);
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
        self.introduce(to, now);
        self.queue(to, packet, is_urgent, now);
        if is_readable { Ok(()) } else { Err(EncodeError::Unreadable) }
    }

    /// Queues a packet with our own address, if we know it and an introduction is due.
    ///
    /// The address cannot travel in the greeting. An older peer would read it as an origin, and would reject
    /// the longest packets if they grew.
    fn introduce(&mut self, to: NodeId, now: Time) {
        let me = self.options.identity.node;
        if A::of_node(me).is_some() || !self.introductions.is_due(to, now) {
            return;
        }
        // Prefer our options, because our copy of the log may predate our move.
        let [logged, configured] = self.listed(me);
        if let Some(own) = configured.or(logged) {
            let is_urgent = true;
            self.queue(to, frame::name_announcement(self.envelope(to), &own.to_bytes()), is_urgent, now);
        }
    }

    /// Queues a packet, in fragments if it is too long.
    fn queue(&mut self, to: NodeId, packet: Vec<u8>, is_urgent: bool, now: Time) {
        let destinations = self.destinations(to, now);
        if destinations.is_empty() {
            return self.warn(NodeWarning::NoAddress { to });
        }
        if packet.len() <= self.options.max_packet_bytes {
            let copies = core::iter::repeat_n(packet, destinations.len());
            let sends = destinations.into_iter().zip(copies);
            return self
                .outgoing
                .extend(sends.map(|(destination, packet)| (to, destination, packet, is_urgent)));
        }
        let address = self.envelope(to);
        // `WireOptions::validate` ensures that no packet needs more than 255 fragments, so `count` fits into
        // a `u8`.
        let pieces = packet.chunks(self.options.piece_bytes());
        let count = u8::try_from(pieces.len()).unwrap_or(u8::MAX);
        self.packet_numbers.mix(now.0);
        let number = self.packet_numbers.next_u64();
        for (index, piece) in (0..count).zip(pieces) {
            let fragment = Fragment { packet: number, index, count, piece };
            for destination in &destinations {
                self.outgoing.push_back((to, destination.clone(), fragment.encode(address), is_urgent));
            }
        }
    }

    /// Queues a packet that only announces this node's capabilities.
    pub(super) fn greet(&mut self, to: NodeId, now: Time) {
        let is_urgent = true;
        self.queue(to, self.bare_greeting(to), is_urgent, now);
        self.peers.entry(to).and_modify(|peer| peer.greeted_at = Some(now));
    }

    pub(super) fn bare_greeting(&self, to: NodeId) -> Vec<u8> {
        greeting(self.envelope(to), Mc::CAPABILITIES, None)
    }

    /// Where to send a packet for `to`. See `addresses.rs`.
    fn destinations(&self, to: NodeId, now: Time) -> Vec<A> {
        if let Some(address) = A::of_node(to) {
            return Vec::from([address]);
        }
        let unseen = Sightings::default();
        self.peers.get(&to).map_or(&unseen, |peer| &peer.sightings).destinations(self.listed(to), now)
    }

    pub(super) fn listed(&self, node: NodeId) -> Listed<A> {
        let logged = self.machine().member_address(node).filter(|bytes| !bytes.is_empty());
        [logged.and_then(A::from_bytes), self.options.addresses.get(&node).cloned()]
    }

    pub(super) fn warn(&mut self, warning: NodeWarning<A>) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push_back(warning);
        }
    }

    const fn envelope(&self, receiver: NodeId) -> Address {
        Address { cluster: self.options.identity.cluster, sender: self.options.identity.node, receiver }
    }
}

impl<Mc: Machine, A> WireNode<Mc, A> {
    /// This node and its cluster.
    #[must_use]
    pub const fn identity(&self) -> Identity {
        self.options.identity
    }

    /// The machine. Its state may be ahead of the disk: reply to clients from notices.
    #[must_use]
    pub const fn machine(&self) -> &Mc {
        self.typed.machine()
    }

    /// Passes a request of the application to the machine.
    pub fn request(&mut self, request: Mc::Request, now: Time) {
        self.typed.request(request, now);
    }

    /// Takes the result of the job of [`WireAction::Store`]. The node issues its next job only after this.
    pub fn done(&mut self, done: JobDoneOf<Mc>, now: Time) {
        self.typed.done(done, now);
    }

    /// Adds or replaces an address of [`WireOptions::with_addresses`], until the node stops. Use it for a new peer of a machine
    /// that has no list of addresses, such as a coordinator or a CRDT replica.
    pub fn set_address(&mut self, node: NodeId, address: A) {
        self.options.addresses.insert(node, address);
    }

    /// When to [`poll`](Self::poll) again, unless an input arrives first. It is [`Time::ZERO`] while an action is ready.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if !self.outgoing.is_empty() || !self.warnings.is_empty() {
            return Some(Time::ZERO);
        }
        self.typed.deadline().into_iter().chain(self.next_expiry).min()
    }
}

impl<Mc: Machine, A: fmt::Debug> fmt::Debug for WireNode<Mc, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WireNode")
            .field("options", &self.options)
            .field("deadline", &self.deadline())
            .finish_non_exhaustive()
    }
}
