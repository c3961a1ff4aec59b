//! Tracks the network addresses of the members.
//!
//! A node knows up to three addresses for a member: the *configured* one from its setup, the *logged* one
//! from the Raft membership, and the one at which the transport actually reaches the member. This module
//! decides which of them to pass to the transport, to write to the log, and to report.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::replace;

use crate::Run;
use crate::id::NodeId;
use crate::raft::{ChangeError, MemberChange, MemberInfo, Membership, Refusal, Status, StoreId};

/// The address of a member, in the format of a particular transport.
pub trait Place: Clone + PartialEq {
    /// The part that other nodes connect to.
    type Endpoint: Clone + PartialEq;

    /// Parses an address from the log. Returns `None` if `bytes` is empty or has another format.
    fn decode(bytes: &[u8]) -> Option<Self>;
    /// The bytes for the log.
    fn encode(&self) -> Run<u8>;
    /// Where other nodes connect.
    fn endpoint(&self) -> &Self::Endpoint;
    /// Whether this is an address like `0.0.0.0`, on which a node can listen but to which other machines
    /// cannot connect.
    fn is_wildcard(&self) -> bool;
    /// This address with another endpoint.
    #[must_use]
    fn moved_to(self, endpoint: Self::Endpoint) -> Self;
}

/// Looks up the endpoint at which the transport currently reaches a peer.
type AnswersAt<'a, P> = &'a dyn Fn(NodeId) -> Option<<P as Place>::Endpoint>;

/// An update of the transport's peers after a membership change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, missing_docs, reason = "no part of the interface")]
pub enum PeerChange<E> {
    Remove(NodeId),
    Assign { node: NodeId, configured: Option<E>, logged: Option<E> },
}

/// One node's view of the members and of their addresses `P`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AddressBook<P> {
    me: NodeId,
    configured: BTreeMap<NodeId, P>,
    /// The members when the node started.
    recovered: Arc<Membership>,
    membership: Arc<Membership>,
    /// Our store id, while we wait to be added to a cluster.
    pub joining: Option<StoreId>,
    /// Whether we are one Raft group of a host, and so share the transport's peers with other groups.
    is_hosted: bool,
    /// Whether `follow` has been called, that is, the node runs and has passed addresses to its transport.
    is_following: bool,
}

impl<P: Place> AddressBook<P> {
    /// The view of a node that has recovered `membership`.
    #[must_use]
    pub fn new(
        me: NodeId,
        configured: BTreeMap<NodeId, P>,
        membership: Arc<Membership>,
        is_hosted: bool,
    ) -> Self {
        let recovered = Arc::clone(&membership);
        Self { me, configured, recovered, membership, joining: None, is_hosted, is_following: false }
    }

    /// The members that were not removed.
    pub fn present(&self) -> impl Iterator<Item = &MemberInfo> {
        self.membership.members().iter().filter(|member| member.status != Status::Removed)
    }

    /// Prepends a `Move` to `changes` for each member whose logged address is missing or outdated. Nodes that
    /// join later learn the addresses of their peers from the log.
    ///
    /// # Errors
    /// A change has a wildcard address.
    pub fn with_addresses(
        &self,
        changes: Vec<MemberChange>,
        answers_at: AnswersAt<'_, P>,
    ) -> Result<Vec<MemberChange>, Refusal> {
        for change in &changes {
            if let MemberChange::Add { node, address, .. } | MemberChange::Move { node, address } = change
                && P::decode(address).is_some_and(|it| it.is_wildcard())
            {
                return Err(Refusal::MemberChange(ChangeError::WildcardAddress(*node)));
            }
        }
        let record = |member: &MemberInfo| {
            let logged = P::decode(&member.address);
            // If the logged bytes are in another format, the application put them there. Don't overwrite
            // them.
            let is_ours = logged.is_some() || member.address.is_empty();
            // Record only configured addresses. One that a peer has announced on a connection may come from a
            // node of another cluster.
            let location = self.configured.get(&member.node).filter(|it| !it.is_wildcard())?;
            let is_news = logged.as_ref() != Some(location)
                && self.location(member, answers_at).as_ref() == Some(location);
            (is_ours && is_news).then(|| MemberChange::Move { node: member.node, address: location.encode() })
        };
        Ok(self.present().filter_map(record).chain(changes).collect())
    }

    /// Adopts a new membership, and returns how the transport must update its peers. We connect to all
    /// members, and disconnect from nodes that were in the previous membership but are not in this one. Other
    /// peers stay connected, because a node that catches up replays old memberships that may lack its current
    /// leader.
    ///
    /// The groups of a host share its peers, and their logs may disagree about an address. So a hosted group
    /// never removes a peer, and passes on an address only if that has just changed in its log, or if the
    /// peer is not reachable anywhere.
    pub fn follow(
        &mut self,
        membership: Arc<Membership>,
        answers_at: AnswersAt<'_, P>,
    ) -> Vec<PeerChange<P::Endpoint>> {
        self.joining.take_if(|store| membership.members().iter().any(|member| member.store == *store));
        self.is_following = true;
        let before = replace(&mut self.membership, membership);
        let left = before.members().iter().filter(|old| self.membership.get(old.node).is_none());
        let mut changes: Vec<_> =
            left.filter(|_| !self.is_hosted).map(|old| PeerChange::Remove(old.node)).collect();
        for member in self.membership.members() {
            let node = member.node;
            let mut configured = self.configured.get(&node).map(|it| it.endpoint().clone());
            let mut logged = self.logged(member).map(|it| it.endpoint().clone());
            if self.is_hosted {
                let is_new = before.get(node).is_none_or(|old| old.address != member.address);
                let is_needed = member.status != Status::Removed && (is_new || answers_at(node).is_none());
                configured = None;
                logged = logged.filter(|_| is_needed);
            }
            if configured.is_some() || logged.is_some() {
                changes.push(PeerChange::Assign { node, configured, logged });
            }
        }
        changes
    }

    /// The best known address of `member`. That is the logged one, or the configured one if the log has none.
    /// If the member has moved without the log being updated, it is the address that is actually in use.
    pub fn location(&self, member: &MemberInfo, answers_at: AnswersAt<'_, P>) -> Option<P> {
        let configured = self.configured.get(&member.node);
        let Some(logged) = self.logged(member) else { return configured.cloned() };
        // If the logged address has changed since we started, it is newer than our setup, so it wins even if
        // the member has yet to move there. Only an unchanged address can be overridden.
        let is_old = self.recovered.get(member.node).is_some_and(|then| then.address == member.address);
        let in_use = if member.node == self.me {
            configured.filter(|own| !own.is_wildcard()).map(|own| own.endpoint().clone())
        } else {
            answers_at(member.node)
        };
        Some(match in_use.filter(|endpoint| self.is_following && is_old && endpoint != logged.endpoint()) {
            Some(endpoint) => configured
                .filter(|it| *it.endpoint() == endpoint)
                .cloned()
                .unwrap_or_else(|| logged.moved_to(endpoint)),
            None => logged,
        })
    }

    /// The logged address of `member`. A wildcard works only among nodes on one machine, so we use it only if
    /// no address is configured.
    fn logged(&self, member: &MemberInfo) -> Option<P> {
        let logged = P::decode(&member.address)?;
        (!logged.is_wildcard() || !self.configured.contains_key(&member.node)).then_some(logged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable::{Image, Recover};
    use crate::id::ClusterId;
    use crate::raft::{Config, Member, Raft};

    /// A port. 0 is the wildcard.
    impl Place for u8 {
        type Endpoint = Self;

        fn decode(bytes: &[u8]) -> Option<Self> {
            bytes.first().copied()
        }

        fn encode(&self) -> Run<u8> {
            vec![*self].into()
        }

        fn endpoint(&self) -> &Self {
            self
        }

        fn is_wildcard(&self) -> bool {
            *self == 0
        }

        fn moved_to(self, endpoint: Self) -> Self {
            endpoint
        }
    }

    fn voters(count: u64) -> Arc<Membership> {
        let member =
            Member { me: NodeId(1), config: Config::new(ClusterId(1), (1..=count).map(NodeId)).into() };
        Arc::clone(Raft::<u64>::recover(member, &Image::default(), 0).unwrap().membership())
    }

    fn book(is_hosted: bool) -> AddressBook<u8> {
        AddressBook::new(NodeId(1), [(NodeId(1), 0), (NodeId(2), 72)].into(), voters(3), is_hosted)
    }

    #[test]
    fn only_a_plain_node_disconnects_a_former_member() {
        assert!(book(false).follow(voters(2), &|_| None).contains(&PeerChange::Remove(NodeId(3))));
        assert_eq!(book(true).follow(voters(2), &|_| None), []);
    }

    #[test]
    fn a_change_records_configured_addresses_but_no_wildcard() {
        let moved = |node, port: u8| MemberChange::Move { node: NodeId(node), address: port.encode() };
        let complete = |change| book(false).with_addresses(vec![change], &|_| None);
        assert_eq!(complete(moved(3, 73)), Ok(vec![moved(2, 72), moved(3, 73)]));
        assert_eq!(
            complete(moved(3, 0)),
            Err(Refusal::MemberChange(ChangeError::WildcardAddress(NodeId(3))))
        );
    }
}
