//! The nodes of the cluster: their addresses, and changes of them.

use std::collections::{BTreeMap, BTreeSet};

use quorate::driver::Endpoint;
use quorate::driver::service::{Location, Service};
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
            MemberChange::Add { node, store, address: location(addresses).to_bytes() },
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
pub(crate) fn clients(service: &Service<State>) -> BTreeMap<NodeId, Endpoint> {
    let members = service.members().into_iter();
    members.filter_map(|member| Some((member.node, member.location?.metadata.parse().ok()?))).collect()
}

/// The address for clients is the metadata. Clients are sent there, so a wildcard is replaced by the host of the node.
pub(crate) fn location(Addresses { listen, client }: Addresses) -> Location {
    let metadata = match listen.to_string().rsplit_once(':') {
        Some((host, _)) if client.is_wildcard() => format!("{host}:{}", client.port()),
        _ => client.to_string(),
    };
    Location::new(listen, metadata)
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
    fn clients_are_never_sent_to_a_wildcard() {
        for (listen, client, expected) in [
            ("db1:7", "0.0.0.0:6", "db1:6"),
            ("[::1]:7", "[::]:6", "[::1]:6"),
            ("db1:7", "front:6", "front:6"),
        ] {
            let addresses = Addresses { listen: listen.parse().unwrap(), client: client.parse().unwrap() };
            assert_eq!(location(addresses).metadata, expected);
        }
    }

    #[test]
    fn another_list_of_nodes_is_described() {
        let nodes = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
        assert_eq!(difference(&nodes(&[1, 2]), &nodes(&[2, 1])), None);
        let text = difference(&nodes(&[1, 2]), &nodes(&[1, 2, 3])).expect("a difference");
        assert!(text.contains("are 1, 2,") && text.contains("name 1, 2, 3,"), "{text}");
        assert_eq!(difference(&nodes(&[]), &nodes(&[1])), None, "the node waits to join");
    }
}
