//! The members and their addresses: from the setup at first, then from the log.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::Run;
use crate::driver::network::endpoint::{Endpoint, InvalidEndpoint};
use crate::driver::network::peers::Directory;
use crate::id::NodeId;
use crate::internal::replicated::{AddressBook, PeerChange, Place};
use crate::raft::{MemberChange, MemberInfo, Membership, Refusal, Status};

/// The address of a member: a host name or an IP address with a port, and a text of the application.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Location {
    /// Where the other nodes connect.
    pub endpoint: Endpoint,
    /// A short text of the application, for example the address for its clients.
    pub metadata: String,
}

impl Location {
    /// An endpoint with a text of the application.
    #[must_use]
    pub fn new(endpoint: Endpoint, metadata: impl Into<String>) -> Self {
        Self { endpoint, metadata: metadata.into() }
    }

    /// The bytes for a [`MemberChange`]: the endpoint as text, a space, and the metadata. A change is refused if they exceed
    /// [`MAX_ADDRESS_BYTES`](crate::raft::MAX_ADDRESS_BYTES).
    #[must_use]
    pub fn to_bytes(&self) -> Run<u8> {
        format!("{} {}", self.endpoint, self.metadata).into_bytes().into()
    }

    /// Reads what [`to_bytes`](Self::to_bytes) wrote.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?;
        let (endpoint, metadata) = text.split_once(' ').unwrap_or((text, ""));
        Some(Self::new(endpoint.parse().ok()?, metadata))
    }
}

impl From<Endpoint> for Location {
    fn from(endpoint: Endpoint) -> Self {
        Self::new(endpoint, "")
    }
}

impl<A: Into<Address>> From<A> for Location {
    fn from(address: A) -> Self {
        let Address { socket, metadata } = address.into();
        Self::new(socket.into(), metadata)
    }
}

/// Parses an [`Endpoint`].
impl TryFrom<&str> for Location {
    type Error = InvalidEndpoint;

    fn try_from(text: &str) -> Result<Self, InvalidEndpoint> {
        text.parse::<Endpoint>().map(Self::from)
    }
}

/// Parses an [`Endpoint`].
impl TryFrom<String> for Location {
    type Error = InvalidEndpoint;

    fn try_from(text: String) -> Result<Self, InvalidEndpoint> {
        Self::try_from(text.as_str())
    }
}

/// A [`Location`] with an IP address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "made by the application")]
pub struct Address {
    /// Where the other nodes connect.
    pub socket: SocketAddr,
    /// A short text of the application, for example the address for its clients.
    pub metadata: String,
}

impl Address {
    /// The bytes for a [`MemberChange`]: the socket as text, a space, and the metadata.
    #[must_use]
    pub fn to_bytes(&self) -> Run<u8> {
        Location::from(self.clone()).to_bytes()
    }
}

impl From<SocketAddr> for Address {
    fn from(socket: SocketAddr) -> Self {
        Self { socket, metadata: String::new() }
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its id.
    pub node: NodeId,
    /// Whether it votes. Never [`Status::Removed`].
    pub status: Status,
    /// Its [`location`](Self::location), unless that is a host name.
    pub address: Option<Address>,
    /// Its address in the log, or else in the [`Setup`](super::Setup). For a member that has moved since the log recorded it, the
    /// address at which it answers.
    pub location: Option<Location>,
}

impl<S: super::Served> super::Service<S> {
    /// The text that `node` has [announced](crate::driver::Options::announce). `None` until it has connected to this run of this node.
    #[must_use]
    pub fn announcement(&self, node: NodeId) -> Option<String> {
        self.node().handle.shared.peers.announcement(node)
    }
}

impl Place for Location {
    type Endpoint = Endpoint;

    fn decode(bytes: &[u8]) -> Option<Self> {
        Self::from_bytes(bytes)
    }

    fn encode(&self) -> Run<u8> {
        self.to_bytes()
    }

    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn is_wildcard(&self) -> bool {
        self.endpoint.is_wildcard()
    }

    fn moved_to(self, endpoint: Endpoint) -> Self {
        Self { endpoint, ..self }
    }
}

/// One node's view of the members.
pub(super) struct View {
    pub(super) book: AddressBook<Location>,
    /// The transport's table of peers. `None` until the first call of `follow`.
    peers: Option<Arc<dyn Directory>>,
}

impl View {
    pub(super) const fn new(book: AddressBook<Location>) -> Self {
        Self { book, peers: None }
    }

    pub(super) fn members(&self) -> Vec<Member> {
        let describe = |member: &MemberInfo| {
            let location = self.book.location(member, &|node| self.answers_at(node));
            let address = location.as_ref().and_then(|Location { endpoint, metadata }| {
                Some(Address { socket: endpoint.socket()?, metadata: metadata.clone() })
            });
            Member { node: member.node, status: member.status, address, location }
        };
        self.book.present().map(describe).collect()
    }

    pub(super) fn with_addresses(&self, changes: Vec<MemberChange>) -> Result<Vec<MemberChange>, Refusal> {
        self.book.with_addresses(changes, &|node| self.answers_at(node))
    }

    /// Adopts new members, and connects to them.
    pub(super) fn follow(
        &mut self,
        membership: Arc<Membership>,
        peers: &Arc<dyn Directory>,
    ) -> io::Result<()> {
        self.peers = Some(Arc::clone(peers));
        for change in self.book.follow(membership, &|node| peers.answers_at(node)) {
            match change {
                PeerChange::Remove(node) => peers.remove(node),
                PeerChange::Assign { node, configured, logged } => {
                    peers.assign(node, configured.as_ref(), logged.as_ref())?;
                }
            }
        }
        Ok(())
    }

    fn answers_at(&self, node: NodeId) -> Option<Endpoint> {
        self.peers.as_ref()?.answers_at(node)
    }
}
