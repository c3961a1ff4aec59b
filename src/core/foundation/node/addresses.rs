//! The addresses of a node's peers, and the choice among them.
//!
//! We can know four addresses of a peer: from our options, from the machine's list of members, from the peer's
//! *introduction* (a packet with the address at which it listens), and from the source of its datagrams. Any of
//! them can be wrong. The first two become outdated when a node moves while we are down. The last two may come
//! from a node of another cluster with the same ids, or from behind a NAT.
//!
//! No fixed order among them works, because a follower that replies to an outdated address never receives the
//! log entry with the new one. So we send each packet to every distinct address. Usually all four are equal.
//!
//! If the peer has recently *confirmed* one of the first two by using it itself, we send only to that one and to
//! the one in the list of members. We keep the latter because a node that has moved may still introduce itself
//! with the old address from its options.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Debug;
use core::net::SocketAddr;
use core::time::Duration;

use crate::id::NodeId;
use crate::time::Time;

/// How often we introduce ourselves to a peer to which we send messages. An introduction can be lost, and the
/// peer forgets it when it restarts.
const INTRODUCTION_INTERVAL: Duration = Duration::from_secs(1);
/// How long a confirmation holds. It outlasts the loss of two introductions.
const CONFIRMATION: Duration = Duration::from_millis(3500);
/// The longest address that we accept in an introduction.
const MAX_BYTES: usize = 512;

/// Where your transport reaches a node. See [`WireOptions::with_addresses`](super::WireOptions::with_addresses).
///
/// | type | use it if |
/// |---|---|
/// | [`SocketAddr`] | nodes have IP addresses |
/// | [`String`] | nodes have names, such as `db1:7000`, without spaces |
/// | [`NodeId`], the default | your transport finds a node by its id, so the node need not keep addresses |
pub trait PeerAddress: Clone + Debug + PartialEq {
    /// The bytes with which a node introduces itself, and which you pass as the `address` of a change of Raft's members. Peers
    /// ignore more than 512.
    fn to_bytes(&self) -> Vec<u8>;

    /// Reads what [`to_bytes`](Self::to_bytes) wrote. `None` if `bytes` are no address at which a node can be reached.
    fn from_bytes(bytes: &[u8]) -> Option<Self>;

    /// The address of `node`, if it follows from the id. By default it does not.
    #[must_use]
    fn of_node(node: NodeId) -> Option<Self> {
        let _ = node;
        None
    }
}

impl PeerAddress for NodeId {
    fn to_bytes(&self) -> Vec<u8> {
        Vec::new()
    }

    fn from_bytes(_: &[u8]) -> Option<Self> {
        None
    }

    fn of_node(node: NodeId) -> Option<Self> {
        Some(node)
    }
}

impl PeerAddress for SocketAddr {
    fn to_bytes(&self) -> Vec<u8> {
        self.to_string().into_bytes()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        // A wildcard such as `0.0.0.0` would lead to our own host.
        first_word(bytes)?.parse().ok().filter(|address: &Self| !address.ip().is_unspecified())
    }
}

impl PeerAddress for String {
    fn to_bytes(&self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        first_word(bytes).map(Self::from)
    }
}

/// The text before the first space, unless it is empty. The driver stores a text of its application after a
/// member's address.
fn first_word(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok()?.split(' ').next().filter(|word| !word.is_empty())
}

/// What a peer's own packets have told us about its address.
pub(super) struct Sightings<A> {
    introduced: Option<A>,
    source: Option<A>,
    /// An address from our options or the list of members, and until when the peer's confirmation of it holds.
    confirmed: Option<(A, Time)>,
}

impl<A> Default for Sightings<A> {
    fn default() -> Self {
        Self { introduced: None, source: None, confirmed: None }
    }
}

/// The addresses of one peer that do not come from its own packets: from the list of members, and from our
/// options.
pub(super) type Listed<A> = [Option<A>; 2];

impl<A: PeerAddress> Sightings<A> {
    pub(super) fn on_introduction(&mut self, bytes: &[u8], listed: &Listed<A>, now: Time) {
        if let Some(address) = A::from_bytes(bytes).filter(|_| bytes.len() <= MAX_BYTES) {
            self.confirm(&address, listed, now);
            self.introduced = Some(address);
        }
    }

    pub(super) fn on_datagram(&mut self, source: A, listed: &Listed<A>, now: Time) {
        self.confirm(&source, listed, now);
        self.source = Some(source);
    }

    fn confirm(&mut self, address: &A, listed: &Listed<A>, now: Time) {
        if listed.iter().flatten().any(|known| known == address) {
            self.confirmed = Some((address.clone(), now.after(CONFIRMATION)));
        }
    }

    /// Where to send a packet for this peer.
    pub(super) fn destinations(&self, listed: Listed<A>, now: Time) -> Vec<A> {
        let [logged, configured] = listed;
        let candidates = match &self.confirmed {
            Some((confirmed, until)) if now < *until => [logged, Some(confirmed.clone()), None, None],
            _ => [logged, configured, self.introduced.clone(), self.source.clone()],
        };
        let mut distinct = Vec::new();
        for address in candidates.into_iter().flatten() {
            if !distinct.contains(&address) {
                distinct.push(address);
            }
        }
        distinct
    }
}

/// Paces our introductions.
#[derive(Default)]
pub(super) struct Introductions {
    /// The peers that have received one in the current interval.
    sent: BTreeSet<NodeId>,
    interval_end: Time,
}

impl Introductions {
    /// Whether `peer` needs an introduction now. If so, it counts as sent.
    pub(super) fn is_due(&mut self, peer: NodeId, now: Time) -> bool {
        if now >= self.interval_end {
            self.sent.clear();
            self.interval_end = now.after(INTRODUCTION_INTERVAL);
        }
        self.sent.insert(peer)
    }
}
