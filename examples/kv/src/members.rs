//! The nodes of the cluster: their addresses, and changes of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use quorate::driver::service::{Address, Service};
use quorate::id::NodeId;
use quorate::raft::{MemberChange, Refusal, StoreId};
use quorate::replicated::{Cause, Error};

use crate::args::Addresses;
use crate::reply::Reply;
use crate::state::State;

/// A change that an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChangeRequest {
    /// The node to remove.
    pub(crate) old: Option<NodeId>,
    /// The node to add, with its store.
    pub(crate) new: Option<(NodeId, StoreId, Addresses)>,
    /// Whether the change may leave the cluster without a running majority.
    pub(crate) force: bool,
}

/// Changes the nodes. The reply comes once the first step is committed. A follower redirects to the leader.
pub(crate) async fn change(
    service: &Service<State>,
    ChangeRequest { old, new, force }: ChangeRequest,
) -> Reply {
    let changes = match new {
        Some((node, store, addresses)) => vec![
            MemberChange::Add { node, store, address: Address::from(addresses).to_bytes() },
            MemberChange::Promote { node, replaces: old },
        ],
        None => old.into_iter().map(|node| MemberChange::Remove { node }).collect(),
    };
    let changes = changes.into_iter().chain(force.then_some(MemberChange::Force));
    let Err(error) = service.change_members(changes).await else { return Reply::OK };
    if let Error::NotApplied(Cause::Refused(Refusal::NotLeader { leader: Some(leader) })) = error
        && let Some(address) = clients(service).get(&leader)
    {
        return Reply::error(format!("MOVED 0 {address}"));
    }
    error.into()
}

/// The addresses for clients.
pub(crate) fn clients(service: &Service<State>) -> BTreeMap<NodeId, SocketAddr> {
    let members = service.members().into_iter();
    members.filter_map(|member| Some((member.node, member.address?.metadata.parse().ok()?))).collect()
}

impl From<Addresses> for Address {
    fn from(Addresses { listen, client }: Addresses) -> Self {
        Self { socket: listen, metadata: client.to_string() }
    }
}

/// Describes how the members in the log differ from the nodes that the command line names.
pub(crate) fn difference(members: &BTreeSet<NodeId>, named: &BTreeSet<NodeId>) -> Option<String> {
    let list =
        |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(", ");
    (!members.is_empty() && members != named).then(|| {
        format!(
            "the nodes of the cluster are {}, as its log says; --id and --peer name {}, which changes nothing",
            list(members),
            list(named)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_list_of_nodes_is_described() {
        let nodes = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
        assert_eq!(difference(&nodes(&[1, 2]), &nodes(&[2, 1])), None);
        let text = difference(&nodes(&[1, 2]), &nodes(&[1, 2, 3])).expect("a difference");
        assert!(text.contains("are 1, 2,") && text.contains("name 1, 2, 3,"), "{text}");
        assert_eq!(difference(&nodes(&[]), &nodes(&[1])), None, "the node waits to join");
    }
}
