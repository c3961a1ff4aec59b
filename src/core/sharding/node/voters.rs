//! The voters of the map: its leader replaces those that drain, are down or share a failure domain, by one membership change at a time.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::id::NodeId;
use crate::raft::{MemberChange, Status, StoreId};
use crate::sharding::{Goals, Layout, NodeInfo};

/// The map has at least this many voters, if there are as many nodes.
const VOTERS_MIN: usize = 3;

/// The next step toward the voters that the map should have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum VoterStep {
    Change(MemberChange),
    /// The node should create a replica of the map.
    Invite(NodeId),
    /// A change is in progress.
    Wait,
}

/// The number of voters that the map should have, if it once `had` so many.
pub(super) fn wanted(layout: &Layout, goals: &Goals, had: usize) -> usize {
    let nodes = || layout.nodes().filter(|(_, node)| is_fit(node));
    let possible = had.min(nodes().count());
    let domains: BTreeSet<_> =
        nodes().map(|(id, node)| (&node.domain, node.domain.is_empty().then_some(id))).collect();
    // Four voters in three domains do not survive the loss of each domain, as three do.
    let has_surplus = possible.is_multiple_of(2) && domains.len() < possible;
    (possible - usize::from(has_surplus)).max(least(goals))
}

/// The voters that the map has. An even number may be a step of a replacement, so it is rounded down.
pub(super) fn lasting_count(layout: &Layout, members: &[(NodeId, Status)]) -> usize {
    fit_voters(layout, members).saturating_sub(1) | 1
}

/// Whether the map has fewer voters than it could and should have.
pub(super) fn is_short(layout: &Layout, members: &[(NodeId, Status)], wanted: usize) -> bool {
    fit_voters(layout, members) < wanted.min(layout.nodes().filter(|(_, node)| is_fit(node)).count())
}

/// A voter that drains or is down loses its vote after another node has got one, or if enough voters remain and no node can. It
/// remains a learner until it leaves the layout, so that it can vote again. `joining_store` is the store
/// of a node's replica that waits to be added. The `avoided` nodes retain their vote, but get no new one.
pub(super) fn next_step(
    layout: &Layout,
    members: &[(NodeId, Status)],
    goals: &Goals,
    wanted: usize,
    avoided: &BTreeSet<NodeId>,
    joining_store: impl Fn(NodeId) -> Option<StoreId>,
) -> Option<VoterStep> {
    let is_usable = |id| layout.node(id).is_some_and(is_fit);
    let change = |change| Some(VoterStep::Change(change));
    // A change in progress ends first.
    for &(node, status) in members {
        match status {
            Status::Learner if layout.is_removed(node) => return change(MemberChange::Remove { node }),
            Status::Promoting { .. } if !is_usable(node) || avoided.contains(&node) => {
                return change(MemberChange::Demote { node });
            }
            Status::Voter | Status::Learner => {}
            _ => return Some(VoterStep::Wait),
        }
    }
    // The best new voter is in a failure domain without one, and has a replica already.
    let voters = members.iter().filter(|(_, status)| *status == Status::Voter).map(|(node, _)| *node);
    let (fit, unfit): (Vec<_>, Vec<_>) = voters.partition(|node| is_usable(*node));
    let domains: Vec<_> = fit.iter().filter_map(|id| layout.node(*id)).map(|node| &node.domain).collect();
    let is_member = |id| members.iter().any(|(member, _)| *member == id);
    let candidates =
        layout.nodes().filter(|(id, node)| is_fit(node) && !fit.contains(id) && !avoided.contains(id));
    let crowd = |node: &NodeInfo| {
        domains.iter().filter(|domain| !domain.is_empty() && ***domain == node.domain).count()
    };
    let candidate = candidates.min_by_key(|(id, node)| (crowd(node), !is_member(*id), *id));
    let add = |(node, info): (NodeId, &NodeInfo)| {
        let store = joining_store(node)?;
        change(MemberChange::Add { node, store, address: info.address.as_bytes().to_vec().into() })
    };
    // After an outage, a domain has returned without its vote. It gets one, and then the domain with the most loses one.
    let is_settled = unfit.is_empty() && fit.iter().all(|id| !avoided.contains(id));
    let crowded = fit.iter().filter_map(|id| Some((crowd(layout.node(*id)?), *id))).max();
    let crowded = crowded.filter(|(most, _)| is_settled && *most > 1);
    // An even number of voters survives no more failures than one voter fewer.
    if let Some((_, node)) = crowded.filter(|_| fit.len() > wanted && fit.len().is_multiple_of(2)) {
        return change(MemberChange::Demote { node });
    }
    let evens_out = |node: &NodeInfo| crowded.is_some_and(|(most, _)| crowd(node) + 1 < most);
    match candidate.filter(|(_, node)| fit.len() < wanted || evens_out(node)) {
        Some((node, _)) if is_member(node) => change(MemberChange::Promote { node, replaces: None }),
        Some((node, info)) => add((node, info)).or(Some(VoterStep::Invite(node))),
        None => {
            let drains = |id| layout.node(id).is_some_and(|node| node.is_draining);
            let may_go =
                |id: &NodeId| fit.len() >= if drains(*id) { goals.replicas.max(1) } else { least(goals) };
            if let Some(node) = unfit.into_iter().find(may_go) {
                return change(MemberChange::Demote { node });
            }
            // A voter may return after its successor was invited. The new replica becomes a learner, or it would never be ready.
            layout.nodes().filter(|(id, node)| is_fit(node) && !is_member(*id)).find_map(add)
        }
    }
}

fn least(goals: &Goals) -> usize {
    goals.replicas.max(VOTERS_MIN)
}

fn fit_voters(layout: &Layout, members: &[(NodeId, Status)]) -> usize {
    members
        .iter()
        .filter(|(id, status)| *status == Status::Voter && layout.node(*id).is_some_and(is_fit))
        .count()
}

const fn is_fit(node: &NodeInfo) -> bool {
    !node.is_down && !node.is_draining
}
