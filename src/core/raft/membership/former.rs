//! Former members: the nodes whose removal is committed. A transport need not reach them.

use alloc::collections::BTreeSet;

use super::{Membership, Status};
use crate::id::NodeId;
use crate::raft::{Payload, Raft};

impl<C: Payload> Raft<C> {
    /// The nodes that were members, and that neither the committed members nor the latest ones include.
    ///
    /// A founder remembers the other founders for ever. Any other node is forgotten once the log has no list with it.
    pub(crate) fn former_members(&self) -> BTreeSet<NodeId> {
        let memberships = self.log.memberships();
        let Some(committed) = memberships.at(self.commit) else { return BTreeSet::new() };
        let in_snapshot = memberships.in_snapshot();
        let later = memberships.later().iter().filter(|(index, _)| *index <= self.commit);
        let lists = in_snapshot.iter().chain(later.map(|(_, members)| members));
        let listed = lists.flat_map(|list| list.members()).map(|member| member.node);
        // The configured voters prove nothing: an operator may have listed a node that is yet to be added.
        let founders = self.stores.iter().flat_map(|stores| stores.ids.keys().copied());
        let is_former = |node: &NodeId| !includes(&committed, *node) && !includes(self.membership(), *node);
        listed.chain(founders).filter(is_former).collect()
    }
}

fn includes(members: &Membership, node: NodeId) -> bool {
    members.get(node).is_some_and(|member| member.status != Status::Removed)
}
