//! The members and their addresses: from the setup at first, then from the log.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::Run;
use crate::driver::peers::{Peers, Source};
use crate::id::NodeId;
use crate::raft::{MemberChange, MemberInfo, Membership, Status, StoreId};
use crate::replicated::Message;

/// The address of a member.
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
        format!("{} {}", self.socket, self.metadata).into_bytes().into()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?;
        let (socket, metadata) = text.split_once(' ').unwrap_or((text, ""));
        Some(Self { socket: socket.parse().ok()?, metadata: metadata.to_owned() })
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
    /// Its address in the log, or else in the [`Setup`](super::Setup).
    pub address: Option<Address>,
}

/// One node's view of the members.
pub(super) struct View {
    configured: BTreeMap<NodeId, Address>,
    pub(super) membership: Arc<Membership>,
    pub(super) joining: Option<StoreId>,
}

impl View {
    pub(super) const fn new(configured: BTreeMap<NodeId, Address>, membership: Arc<Membership>) -> Self {
        Self { configured, membership, joining: None }
    }

    pub(super) fn members(&self) -> Vec<Member> {
        self.present()
            .map(|member| Member { node: member.node, status: member.status, address: self.address(member) })
            .collect()
    }

    /// The changes that record the addresses of the first voters in the log, for nodes that join later.
    pub(super) fn unrecorded_addresses(&self) -> Vec<MemberChange> {
        let record = |member: &MemberInfo| {
            Some(MemberChange::Move { node: member.node, address: self.address(member)?.to_bytes() })
        };
        self.present().filter(|member| member.address.is_empty()).filter_map(record).collect()
    }

    /// Adopts new members: connects to them, and disconnects from nodes that have left the list. Other peers stay, since a node
    /// that catches up sees old lists without its leader.
    pub(super) fn follow(&mut self, membership: Arc<Membership>, peers: &Peers<Message>) -> io::Result<()> {
        let left = self.membership.members().iter().filter(|old| membership.get(old.node).is_none());
        left.for_each(|old| peers.remove(old.node));
        self.joining.take_if(|store| membership.members().iter().any(|member| member.store == *store));
        self.membership = membership;
        for member in self.membership.members() {
            let Some(Address { socket, .. }) = self.address(member) else { continue };
            let is_configured = self.configured.get(&member.node).is_some_and(|own| own.socket == socket);
            peers.set(member.node, socket, if is_configured { Source::Application } else { Source::Log })?;
        }
        Ok(())
    }

    fn present(&self) -> impl Iterator<Item = &MemberInfo> {
        self.membership.members().iter().filter(|member| member.status != Status::Removed)
    }

    fn address(&self, member: &MemberInfo) -> Option<Address> {
        Address::from_bytes(&member.address).or_else(|| self.configured.get(&member.node).cloned())
    }
}
