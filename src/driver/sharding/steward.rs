//! The decisions of the map's leader, apart from those of the planner. Nothing here does I/O or reads a clock.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Objection, Timing};
use crate::id::{GroupId, NodeId};
use crate::raft::{MemberChange, Status, StoreId};
use crate::sharding::{
    Change, Goals, Key, Layout, MAP, MapError, MovePhase, NodeInfo, Obstacle, Partitioning, ShardMove,
};

/// A node is silent after this many missed heartbeats.
const SILENT_AFTER: u32 = 6;
/// The map has at least this many voters, if there are as many nodes.
const VOTERS_MIN: usize = 3;

/// A request of an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Drain(NodeId),
    CancelDrain(NodeId),
    Remove(NodeId),
    Split(Key),
    Merge(Key),
    Move(Key, GroupId),
    SetBalancing(bool),
}

/// The next step toward the voters that the map should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VoterStep {
    Change(MemberChange),
    /// The node should create a replica of the map.
    Invite(NodeId),
    /// A change is in progress.
    Wait,
}

/// What one leader of the map has observed.
#[derive(Default)]
pub(super) struct Steward {
    /// The time since each node's last heartbeat, or since the leadership began.
    silence: BTreeMap<NodeId, Duration>,
    /// The nodes with a heartbeat in this leadership, and the store of a replica of the map that waits to be added.
    heard: BTreeMap<NodeId, Option<StoreId>>,
    /// Why a group has given up a move, and for how long that is still reported.
    obstacles: BTreeMap<GroupId, (Obstacle, Duration)>,
    /// The halted replicas of each node, as of its last heartbeat.
    halted: BTreeMap<NodeId, Vec<GroupId>>,
    pub(super) invited: Option<NodeId>,
}

const fn is_fit(node: &NodeInfo) -> bool {
    !node.is_down && !node.is_draining
}

impl Steward {
    pub(super) fn on_heartbeat(&mut self, node: NodeId, joining: Option<StoreId>, halted: Vec<GroupId>) {
        self.halted.insert(node, halted);
        self.silence.insert(node, Duration::ZERO);
        self.heard.insert(node, joining);
    }

    /// One interval has passed. A leader that was paused counts one too, so it does not blame others for its own pause.
    pub(super) fn on_tick(&mut self, layout: &Layout, interval: Duration) {
        let longer = |node| self.silence.get(&node).copied().unwrap_or_default().saturating_add(interval);
        self.silence = layout.nodes().map(|(node, _)| (node, longer(node))).collect();
        self.heard.retain(|node, _| layout.node(*node).is_some());
        self.halted.retain(|node, _| layout.node(*node).is_some());
        self.obstacles.retain(|_, (_, left)| left.checked_sub(interval).map(|less| *left = less).is_some());
    }

    /// The group tries again after `stuck_after`, so a lasting obstacle is reported without gaps.
    pub(super) fn on_obstacle(&mut self, group: GroupId, obstacle: Obstacle, timing: &Timing) {
        self.obstacles.insert(group, (obstacle, timing.stuck_after.saturating_mul(2)));
    }

    pub(super) fn obstacles(&self) -> Vec<(GroupId, Obstacle)> {
        self.obstacles.iter().map(|(group, (obstacle, _))| (*group, *obstacle)).collect()
    }

    pub(super) fn halted(&self, layout: &Layout) -> Vec<(NodeId, GroupId)> {
        let halted = self.halted.iter().flat_map(|(node, groups)| groups.iter().map(|group| (*node, *group)));
        halted.filter(|(_, group)| *group == MAP || layout.group(*group).is_some()).collect()
    }

    fn is_silent_for(&self, node: NodeId, duration: Duration) -> bool {
        self.silence.get(&node).is_some_and(|silence| *silence > duration)
    }

    /// The nodes that are down, or will be unless their heartbeats resume.
    pub(super) fn silent(&self, layout: &Layout, timing: &Timing) -> Vec<NodeId> {
        let limit = timing.heartbeat_interval.saturating_mul(SILENT_AFTER);
        layout
            .nodes()
            .filter(|(id, node)| node.is_down || self.is_silent_for(*id, limit))
            .map(|(id, _)| id)
            .collect()
    }

    /// Marks nodes as down and up, ends stuck moves, and forgets nodes that have drained.
    pub(super) fn upkeep(
        &self,
        layout: &Layout,
        members: &[(NodeId, Status)],
        timing: &Timing,
    ) -> Vec<Change> {
        let voters = members.iter().filter(|(_, status)| *status != Status::Learner).map(|(node, _)| *node);
        let voters: Vec<_> = voters.collect();
        let mut changes =
            Vec::from_iter((voters != layout.voters()).then(|| Change::SetVoters(voters.clone())));
        let busy: BTreeSet<_> =
            layout.groups().flat_map(|(_, group)| group.members.iter().copied()).collect();
        let limit = timing.heartbeat_interval.saturating_mul(SILENT_AFTER);
        for (id, node) in layout.nodes() {
            if node.is_draining && !voters.contains(&id) && !busy.contains(&id) {
                changes.push(Change::RemoveNode(id));
            } else if !node.is_down && self.is_silent_for(id, timing.down_after) {
                changes.push(Change::SetDown { node: id, is_down: true });
            } else if node.is_down && self.heard.contains_key(&id) && !self.is_silent_for(id, limit) {
                changes.push(Change::SetDown { node: id, is_down: false });
            }
        }
        changes.extend(layout.moves().filter_map(|task| unstick(layout, task)));
        changes
    }

    /// A voter that drains or is down loses its vote after another node has got one. It remains a learner until it leaves the
    /// layout, so that it can vote again.
    pub(super) fn voter_step(
        &self,
        layout: &Layout,
        members: &[(NodeId, Status)],
        goals: &Goals,
    ) -> Option<VoterStep> {
        let is_usable = |id| layout.node(id).is_some_and(is_fit);
        let change = |change| Some(VoterStep::Change(change));
        for &(node, status) in members {
            match status {
                Status::Learner if layout.is_removed(node) => return change(MemberChange::Remove { node }),
                Status::Promoting { .. } if !is_usable(node) => return change(MemberChange::Demote { node }),
                Status::Voter | Status::Learner => {}
                _ => return Some(VoterStep::Wait),
            }
        }
        let voters = members.iter().filter(|(_, status)| *status == Status::Voter).map(|(node, _)| *node);
        let (fit, unfit): (Vec<_>, Vec<_>) = voters.partition(|node| is_usable(*node));
        let domains: Vec<_> = fit.iter().filter_map(|id| layout.node(*id)).map(|node| &node.domain).collect();
        let is_member = |id| members.iter().any(|(member, _)| *member == id);
        let candidates = layout.nodes().filter(|(id, node)| is_fit(node) && !fit.contains(id));
        let is_crowded = |node: &NodeInfo| !node.domain.is_empty() && domains.contains(&&node.domain);
        let candidate = candidates.min_by_key(|(id, node)| (is_crowded(node), !is_member(*id), *id));
        let wanted = goals.replicas.max(VOTERS_MIN);
        match candidate.filter(|_| fit.len() < wanted) {
            Some((node, _)) if is_member(node) => change(MemberChange::Promote { node, replaces: None }),
            Some((node, info)) => match self.heard.get(&node).copied().flatten() {
                Some(store) => change(MemberChange::Add {
                    node,
                    store,
                    address: info.address.as_bytes().to_vec().into(),
                }),
                None => Some(VoterStep::Invite(node)),
            },
            None => {
                let drains = |id| layout.node(id).is_some_and(|node| node.is_draining);
                let may_go =
                    |id: &NodeId| fit.len() >= if drains(*id) { goals.replicas.max(1) } else { wanted };
                change(MemberChange::Demote { node: unfit.into_iter().find(may_go)? })
            }
        }
    }

    /// The changes that carry out a request. There are none if it is fulfilled already, so a request may be repeated.
    pub(super) fn resolve(
        &self,
        request: Request,
        layout: &Layout,
        goals: &Goals,
        timing: &Timing,
    ) -> Result<Vec<Change>, Objection> {
        let shard = |key: &Key| layout.shard(key).ok_or(Objection::NotFounded);
        shard(&Key::default())?;
        Ok(match request {
            Request::Drain(node) | Request::Remove(node) if layout.is_removed(node) => Vec::new(),
            Request::Drain(node) => vec![drain(layout, node, goals)?],
            Request::CancelDrain(node) => vec![Change::SetDraining { node, is_draining: false }],
            Request::Remove(node) => {
                let drain = drain(layout, node, goals)?;
                if !self.silent(layout, timing).contains(&node) {
                    return Err(Objection::NodeIsUp(node));
                }
                vec![Change::SetDown { node, is_down: true }, drain]
            }
            Request::Split(ref at) if shard(at)?.range.start == *at => Vec::new(),
            Request::Split(at) => vec![Change::Split { at }],
            Request::Merge(at) => vec![Change::Merge { at }],
            Request::Move(ref key, to) => {
                let (range, from) = shard(key).map(|shard| (shard.range.clone(), shard.group))?;
                let is_under_way = layout
                    .moves()
                    .any(|it| it.range == range && it.to == to && it.phase == MovePhase::Copying);
                Vec::from_iter((from != to && !is_under_way).then_some(Change::Move { range, from, to }))
            }
            Request::SetBalancing(is_on) => vec![Change::SetBalancing(is_on)],
        })
    }
}

/// A group without a leader runs no mover. So its move is undone here. If it is empty and alone in a decided move, it is retired:
/// a group of which one founder has died never elects a leader.
fn unstick(layout: &Layout, task: &ShardMove) -> Option<Change> {
    let mut groups = task.from.into_iter().chain([task.to]);
    if task.phase == MovePhase::Copying {
        let is_down = |id: &NodeId| layout.node(*id).is_some_and(|node| node.is_down);
        let may_be_unformed =
            layout.group(task.to).is_some_and(|to| to.shards == 0 && to.members.iter().any(is_down));
        let is_stuck = may_be_unformed || groups.any(|group| !layout.is_available(group));
        return is_stuck.then_some(Change::Undo(task.id));
    }
    let mut involved =
        groups.filter_map(|id| Some((id, layout.group(id).filter(|it| it.moving == Some(task.id))?)));
    let (id, group) = involved.next()?;
    (group.shards == 0 && involved.next().is_none()).then_some(Change::RetireGroup(id))
}

fn drain(layout: &Layout, node: NodeId, goals: &Goals) -> Result<Change, Objection> {
    layout.node(node).ok_or(Objection::Map(MapError::NoNode(node)))?;
    let remaining = layout.nodes().filter(|(id, other)| *id != node && !other.is_draining).count();
    let replicas = goals.replicas.max(1);
    if remaining < replicas {
        return Err(Objection::TooFewNodes { remaining, replicas });
    }
    Ok(Change::SetDraining { node, is_draining: true })
}

/// The next changes toward the first shards: one group for each founder, which leads it. They wait for all founders.
pub(super) fn founding(
    layout: &Layout,
    founders: &[NodeId],
    goals: &Goals,
    partitioning: Partitioning,
) -> Vec<Change> {
    let nodes: Option<Vec<_>> = founders.iter().map(|id| Some((*id, &layout.node(*id)?.domain))).collect();
    let Some(nodes) = nodes else { return Vec::new() };
    let Some(first) = nodes.get(layout.groups().count()) else {
        return vec![Change::Found { partitioning, groups: layout.groups().map(|(id, _)| id).collect() }];
    };
    let mut members = vec![first];
    let load = |node| layout.groups().filter(|(_, group)| group.members.contains(&node)).count();
    while members.len() < goals.replicas {
        let crowd = |domain: &str| {
            members.iter().filter(|(_, other)| !domain.is_empty() && ***other == *domain).count()
        };
        let others = nodes.iter().filter(|node| !members.contains(node));
        let Some(next) =
            others.min_by_key(|(id, domain)| (crowd(domain), load(*id) + usize::from(*id > first.0)))
        else {
            break;
        };
        members.push(next);
    }
    vec![Change::CreateGroup {
        id: layout.next_group(),
        members: members.iter().map(|(id, _)| *id).collect(),
    }]
}
