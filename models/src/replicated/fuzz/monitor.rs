//! What an adapter derives from its replica: the health of the node, and the addresses of its peers.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::Run;
use quorate::id::NodeId;
use quorate::internal::replicated::{AddressBook, Condition, PeerChange, Place, Publisher, Vitals};
use quorate::raft::MemberChange;
use quorate::time::Time;
use quorate_check::spec::ensure;

use crate::replicated::Node;
use crate::targets::cluster::Checked;

const READY: &str = "a ready node is a member, and knows a leader";
const REACHABLE: &str = "the transport has the address of every member that has one";

pub(super) struct Monitor {
    publisher: Publisher,
    vitals: Vitals,
    book: AddressBook<Port>,
    /// The peers of the transport.
    peers: BTreeMap<NodeId, u8>,
}

#[derive(Clone, PartialEq)]
struct Port(u8);

impl Monitor {
    pub(super) fn new(replica: &Node, now: Time) -> Self {
        let raft = replica.raft();
        let configured = raft.config().voters.iter().map(|node| (*node, Port(9))).collect();
        let is_hosted = false;
        Self {
            publisher: Publisher::default(),
            vitals: Publisher::first_vitals(replica, now),
            book: AddressBook::new(raft.id(), configured, Arc::clone(raft.membership()), is_hosted),
            peers: BTreeMap::new(),
        }
    }

    /// Adds the changes that record configured addresses in the log.
    pub(super) fn with_addresses(&self, changes: Vec<MemberChange>) -> Vec<MemberChange> {
        self.book.with_addresses(changes, &|node| self.peers.get(&node).copied()).unwrap_or_default()
    }

    pub(super) fn check(&mut self, replica: &Node, now: Time) -> Checked {
        let members = replica.raft().membership();
        self.publisher.publish(replica, now, &mut self.vitals);
        self.vitals.at = now;
        let is_stopping = false;
        let health = self.vitals.read(now, is_stopping, None);
        let is_member = members.get(health.node).is_some();
        ensure(health.condition != Condition::Ready || is_member && health.status.leader.is_some(), READY)?;

        for change in self.book.follow(Arc::clone(members), &|node| self.peers.get(&node).copied()) {
            match change {
                PeerChange::Remove(node) => _ = self.peers.remove(&node),
                PeerChange::Assign { node, configured, logged } => {
                    self.peers.extend(logged.or(configured).map(|port| (node, port)));
                }
            }
        }
        let mut addressed = members.members().iter().filter(|member| !member.address.is_empty());
        Ok(ensure(addressed.all(|member| self.peers.get(&member.node) == member.address.first()), REACHABLE)?)
    }
}

impl Place for Port {
    type Endpoint = u8;

    fn decode(bytes: &[u8]) -> Option<Self> {
        bytes.first().copied().map(Self)
    }

    fn encode(&self) -> Run<u8> {
        vec![self.0].into()
    }

    fn endpoint(&self) -> &u8 {
        &self.0
    }

    fn is_wildcard(&self) -> bool {
        self.0 == 0
    }

    fn moved_to(self, endpoint: u8) -> Self {
        Self(endpoint)
    }
}
