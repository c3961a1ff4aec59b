//! Finds the former members, whose removal is committed, so that the transport can stop connecting to them.

use alloc::collections::BTreeSet;

use super::{Membership, Status};
use crate::id::NodeId;
use crate::raft::{Payload, Raft};

impl<C: Payload> Raft<C> {
    /// The nodes that were members, and that neither the committed members nor the latest ones include.
    ///
    /// A founding voter always remembers the other founding voters, from registration. Any other former
    /// member drops out of the result once neither the snapshot nor the log has a membership that lists it.
    pub(crate) fn former_members(&self) -> BTreeSet<NodeId> {
        let memberships = self.log.memberships();
        let Some(committed) = memberships.at(self.commit) else { return BTreeSet::new() };
        let in_snapshot = memberships.in_snapshot();
        let later = memberships.later().iter().filter(|(index, _)| *index <= self.commit);
        let lists = in_snapshot.iter().chain(later.map(|(_, members)| members));
        let listed = lists.flat_map(|list| list.members()).map(|member| member.node);
        // Take the founding voters from registration and not from `config.voters`. An operator may have
        // configured a node there that has yet to be added, and it would look like a former member.
        let founders = self.stores.iter().flat_map(|stores| stores.ids.keys().copied());
        let is_former = |node: &NodeId| !includes(&committed, *node) && !includes(self.membership(), *node);
        listed.chain(founders).filter(is_former).collect()
    }
}

fn includes(members: &Membership, node: NodeId) -> bool {
    members.get(node).is_some_and(|member| member.status != Status::Removed)
}
