//! The members and their addresses: from the setup at first, then from the log.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::Run;
use crate::driver::peers::Directory;
use crate::driver::{Endpoint, InvalidEndpoint};
use crate::id::NodeId;
use crate::raft::{ChangeError, MemberChange, MemberInfo, Membership, Refusal, Status, StoreId};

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

/// One node's view of the members.
pub(super) struct View {
    configured: BTreeMap<NodeId, Location>,
    /// The members when the node started.
    recovered: Arc<Membership>,
    pub(super) membership: Arc<Membership>,
    pub(super) joining: Option<StoreId>,
    /// Whether other groups use the same peers.
    is_hosted: bool,
    /// Known once the node runs.
    peers: Option<Arc<dyn Directory>>,
}

impl View {
    pub(super) fn new(
        configured: BTreeMap<NodeId, Location>,
        membership: Arc<Membership>,
        is_hosted: bool,
    ) -> Self {
        Self {
            configured,
            recovered: Arc::clone(&membership),
            membership,
            joining: None,
            is_hosted,
            peers: None,
        }
    }

    pub(super) fn members(&self) -> Vec<Member> {
        let describe = |member: &MemberInfo| {
            let location = self.location(member);
            let address = location.as_ref().and_then(|Location { endpoint, metadata }| {
                Some(Address { socket: endpoint.socket()?, metadata: metadata.clone() })
            });
            Member { node: member.node, status: member.status, address, location }
        };
        self.present().map(describe).collect()
    }

    /// `changes`, after those that record missing and outdated addresses in the log, for nodes that join later.
    pub(super) fn with_addresses(&self, changes: Vec<MemberChange>) -> Result<Vec<MemberChange>, Refusal> {
        for change in &changes {
            if let MemberChange::Add { node, address, .. } | MemberChange::Move { node, address } = change
                && Location::from_bytes(address).is_some_and(|it| it.endpoint.is_wildcard())
            {
                return Err(Refusal::MemberChange(ChangeError::WildcardAddress(*node)));
            }
        }
        let record = |member: &MemberInfo| {
            let logged = Location::from_bytes(&member.address);
            // Bytes in another format belong to the application.
            let is_ours = logged.is_some() || member.address.is_empty();
            // An introduced address is not recorded: it may come from a node of another cluster.
            let location = self.configured.get(&member.node).filter(|it| !it.endpoint.is_wildcard())?;
            let is_news =
                logged.as_ref() != Some(location) && self.location(member).as_ref() == Some(location);
            (is_ours && is_news)
                .then(|| MemberChange::Move { node: member.node, address: location.to_bytes() })
        };
        Ok(self.present().filter_map(record).chain(changes).collect())
    }

    /// Adopts new members: connects to them, and disconnects from nodes that have left the list. Other peers stay, since a node
    /// that catches up sees old lists without its leader.
    ///
    /// The peers of a host outlive its groups, whose logs may disagree. So a group removes none, and passes on an address only if it
    /// is new in its log, or if the peer answers at no other.
    pub(super) fn follow(
        &mut self,
        membership: Arc<Membership>,
        peers: &Arc<dyn Directory>,
    ) -> io::Result<()> {
        let left = self.membership.members().iter().filter(|old| membership.get(old.node).is_none());
        left.filter(|_| !self.is_hosted).for_each(|old| peers.remove(old.node));
        self.joining.take_if(|store| membership.members().iter().any(|member| member.store == *store));
        let before = core::mem::replace(&mut self.membership, membership);
        self.peers = Some(Arc::clone(peers));
        for member in self.membership.members() {
            let mut configured = self.configured.get(&member.node).map(|it| &it.endpoint);
            let mut logged = self.logged(member).map(|it| it.endpoint);
            if self.is_hosted {
                let is_new = before.get(member.node).is_none_or(|old| old.address != member.address);
                let is_needed =
                    member.status != Status::Removed && (is_new || peers.answers_at(member.node).is_none());
                (configured, logged) = (None, logged.filter(|_| is_needed));
            }
            if configured.is_some() || logged.is_some() {
                peers.assign(member.node, configured, logged.as_ref())?;
            }
        }
        Ok(())
    }

    fn present(&self) -> impl Iterator<Item = &MemberInfo> {
        self.membership.members().iter().filter(|member| member.status != Status::Removed)
    }

    /// The address in the log. A wildcard counts only if there is no other address: it works among nodes of one machine.
    fn logged(&self, member: &MemberInfo) -> Option<Location> {
        let logged = Location::from_bytes(&member.address)?;
        (!logged.endpoint.is_wildcard() || !self.configured.contains_key(&member.node)).then_some(logged)
    }

    fn location(&self, member: &MemberInfo) -> Option<Location> {
        let configured = self.configured.get(&member.node);
        let Some(logged) = self.logged(member) else { return configured.cloned() };
        let Some(peers) = &self.peers else { return Some(logged) };
        // An address that the log has received since the start is newer than the setup, even if the member has yet to move there.
        let is_old = self.recovered.get(member.node).is_some_and(|then| then.address == member.address);
        let in_use = if member.node == peers.me() {
            configured.map(|own| own.endpoint.clone()).filter(|own| !own.is_wildcard())
        } else {
            peers.answers_at(member.node)
        };
        Some(match in_use.filter(|endpoint| is_old && *endpoint != logged.endpoint) {
            Some(endpoint) => configured
                .filter(|it| it.endpoint == endpoint)
                .cloned()
                .unwrap_or(Location { endpoint, ..logged }),
            None => logged,
        })
    }
}
