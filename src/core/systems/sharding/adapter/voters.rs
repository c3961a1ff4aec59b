//! Maintains the voters of the map's own Raft group. Its leader replaces voters that are draining, are down,
//! or share a failure domain, with one membership change at a time.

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

/// The number of voters that the map should have. We aim for the number that it `had` before, as far as there
/// are usable nodes, but never for fewer than `least`.
pub(super) fn wanted(layout: &Layout, goals: &Goals, had: usize) -> usize {
    let nodes = || layout.nodes().filter(|(_, node)| is_fit(node));
    let possible = had.min(nodes().count());
    let domains: BTreeSet<_> =
        nodes().map(|(id, node)| (&node.domain, node.domain.is_empty().then_some(id))).collect();
    // Round an even number down if voters would have to share a failure domain. With four voters in three
    // domains, losing the domain with two of them loses the majority, whereas three voters survive the loss
    // of any domain.
    let has_surplus = possible.is_multiple_of(2) && domains.len() < possible;
    (possible - usize::from(has_surplus)).max(least(goals))
}

/// The number of usable voters, rounded down to an odd number. Replacing a voter briefly adds one, and that
/// must not raise the number that the map aims for.
pub(super) fn lasting_count(layout: &Layout, members: &[(NodeId, Status)]) -> usize {
    fit_voters(layout, members).saturating_sub(1) | 1
}

/// Whether the map has fewer voters than it could and should have.
pub(super) fn is_short(layout: &Layout, members: &[(NodeId, Status)], wanted: usize) -> bool {
    fit_voters(layout, members) < wanted.min(layout.nodes().filter(|(_, node)| is_fit(node)).count())
}

/// The next step toward `wanted` voters, or `None` if there is nothing to do.
///
/// A voter that is draining or down is demoted after its replacement has been promoted. If no node can
/// replace it, it is demoted only if enough voters remain. It stays a learner until it is removed from the
/// layout, so that it can be promoted again.
///
/// `joining_store` returns the store id of a node's replica that waits to be added. The `avoided` nodes keep
/// their vote if they have one, but are not promoted.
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
    // Deal with unfinished membership changes before we start a new one.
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
    // As a new voter, prefer a node in the failure domain with the fewest voters, and then one that already
    // has a replica of the map.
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
    // Voters can end up crowded in one failure domain, for example after another domain has returned from an
    // outage. Once all voters are healthy, we promote a node in an emptier domain, and then demote one in the
    // most crowded domain.
    let is_settled = unfit.is_empty() && fit.iter().all(|id| !avoided.contains(id));
    let crowded = fit.iter().filter_map(|id| Some((crowd(layout.node(*id)?), *id))).max();
    let crowded = crowded.filter(|(most, _)| is_settled && *most > 1);
    // This is the demotion. An even number of voters tolerates no more failures than one voter fewer, so it
    // costs nothing.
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
            // We may have invited a node to replace a voter that has since returned. Add its new replica as a
            // learner anyway, because it would otherwise wait to join for ever and never become ready.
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
