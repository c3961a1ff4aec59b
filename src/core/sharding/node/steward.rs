//! The steward: the leader of the map detects failures from heartbeats, ends stuck moves, and runs the planner.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use super::voters::{self, VoterStep};
use super::{News, Objection, Progress, Request, Timing};
use crate::id::{GroupId, NodeId};
use crate::raft::{MemberChange, Status, StoreId};
use crate::sharding::{
    Change, Epoch, Goals, Layout, LayoutUpdate, MAP, MovePhase, Obstacle, Partitioning, Plan, ShardMove, plan,
};

/// A node is silent after this many missed heartbeats.
const SILENT_AFTER: u32 = 6;

/// What one leader of the map has observed. Each leadership begins with a new steward.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Steward {
    goals: Goals,
    timing: Timing,
    partitioning: Partitioning,
    /// The time since each node's last heartbeat, or since the leadership began.
    silence: BTreeMap<NodeId, Duration>,
    /// The nodes with a heartbeat in this leadership, and the store of a replica of the map that waits to be added.
    heard: BTreeMap<NodeId, Option<StoreId>>,
    /// Why a group has given up a move, and for how long that is still reported.
    obstacles: BTreeMap<GroupId, (Obstacle, Duration)>,
    /// The halted replicas of each node, as of its last heartbeat.
    halted: BTreeMap<NodeId, Vec<GroupId>>,
    /// The node that should create a replica of the map.
    invited: Option<NodeId>,
}

/// What the leader of the map should do next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Agenda {
    /// The changes of the steward itself.
    upkeep: Vec<Change>,
    step: Option<VoterStep>,
    /// The nodes that miss heartbeats, and are not down yet.
    silent: Vec<NodeId>,
    down: Vec<NodeId>,
    halted: Vec<(NodeId, GroupId)>,
    obstacles: Vec<(GroupId, Obstacle)>,
    /// The members of the map. Before the first shards, they are the founders.
    members: Vec<NodeId>,
    layout: Layout,
    goals: Goals,
    partitioning: Partitioning,
}

impl Steward {
    pub const fn new(goals: Goals, timing: Timing, partitioning: Partitioning) -> Self {
        Self {
            goals,
            timing,
            partitioning,
            silence: BTreeMap::new(),
            heard: BTreeMap::new(),
            obstacles: BTreeMap::new(),
            halted: BTreeMap::new(),
            invited: None,
        }
    }

    /// A heartbeat from another disk than the registered one does not count: the replicas of that node are lost.
    pub fn on_heartbeat(
        &mut self,
        layout: &Layout,
        node: NodeId,
        disk: u64,
        joining: Option<StoreId>,
        halted: Vec<GroupId>,
    ) {
        if layout.node(node).is_some_and(|info| info.disk == disk) {
            self.halted.insert(node, halted);
            self.silence.insert(node, Duration::ZERO);
            self.heard.insert(node, joining);
        }
    }

    /// The answer to a heartbeat of `node`.
    pub fn news(&self, layout: &Layout, node: NodeId, update: LayoutUpdate) -> News {
        News { update, silent: self.silent(layout), is_invited: self.invited == Some(node) }
    }

    /// One interval has passed. A leader that was paused counts one too, so it does not blame others for its own pause.
    pub fn on_tick(&mut self, layout: &Layout) {
        let interval = self.timing.heartbeat_interval;
        let longer = |node| self.silence.get(&node).copied().unwrap_or_default().saturating_add(interval);
        self.silence = layout.nodes().map(|(node, _)| (node, longer(node))).collect();
        self.heard.retain(|node, _| layout.node(*node).is_some());
        self.halted.retain(|node, _| layout.node(*node).is_some());
        self.obstacles.retain(|_, (_, left)| left.checked_sub(interval).map(|less| *left = less).is_some());
    }

    /// The group tries again after `stuck_after`, so a lasting obstacle is reported without gaps.
    pub fn on_obstacle(&mut self, group: GroupId, obstacle: Obstacle) {
        self.obstacles.insert(group, (obstacle, self.timing.stuck_after.saturating_mul(2)));
    }

    /// The changes that carry out the request of an operator. Apply them in order, and stop at a refusal.
    pub fn resolve(&self, request: Request, layout: &Layout) -> Result<Vec<Change>, Objection> {
        request.resolve(layout, &self.goals, &self.silent(layout))
    }

    /// Decides on the next steps. The agenda runs the planner, so that heartbeats need not wait for that.
    pub fn agenda(&mut self, layout: &Layout, members: &[(NodeId, Status)]) -> Agenda {
        let joining_store = |node| self.heard.get(&node).copied().flatten();
        let step = voters::next_step(layout, members, &self.goals, joining_store);
        // Until the first shards exist, founders may be missing from the layout.
        let step = step.filter(|_| layout.shard_count() > 0);
        self.invited = if let Some(VoterStep::Invite(node)) = step { Some(node) } else { None };
        let is_down = |id: &NodeId| layout.node(*id).is_some_and(|node| node.is_down);
        let (down, silent) = self.silent(layout).into_iter().partition(is_down);
        Agenda {
            upkeep: self.upkeep(layout, members),
            step,
            silent,
            down,
            halted: self.halted(layout),
            obstacles: self.obstacles.iter().map(|(group, (obstacle, _))| (*group, *obstacle)).collect(),
            members: members.iter().map(|(node, _)| *node).collect(),
            layout: layout.clone(),
            goals: self.goals.clone(),
            partitioning: self.partitioning,
        }
    }

    fn halted(&self, layout: &Layout) -> Vec<(NodeId, GroupId)> {
        let halted = self.halted.iter().flat_map(|(node, groups)| groups.iter().map(|group| (*node, *group)));
        halted.filter(|(_, group)| *group == MAP || layout.group(*group).is_some()).collect()
    }

    fn is_silent_for(&self, node: NodeId, duration: Duration) -> bool {
        self.silence.get(&node).is_some_and(|silence| *silence > duration)
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.is_silent_for(node, self.timing.heartbeat_interval.saturating_mul(SILENT_AFTER))
    }

    /// The nodes that are down, or will be unless their heartbeats resume.
    fn silent(&self, layout: &Layout) -> Vec<NodeId> {
        layout.nodes().filter(|(id, node)| node.is_down || self.is_silent(*id)).map(|(id, _)| id).collect()
    }

    /// Marks nodes as down and up, ends stuck moves, and forgets nodes that have drained.
    fn upkeep(&self, layout: &Layout, members: &[(NodeId, Status)]) -> Vec<Change> {
        let voters = members.iter().filter(|(_, status)| *status != Status::Learner).map(|(node, _)| *node);
        let voters: Vec<_> = voters.collect();
        let mut changes =
            Vec::from_iter((voters != layout.voters()).then(|| Change::SetVoters(voters.clone())));
        let busy: BTreeSet<_> =
            layout.groups().flat_map(|(_, group)| group.members.iter().copied()).collect();
        for (id, node) in layout.nodes() {
            if node.is_draining && !voters.contains(&id) && !busy.contains(&id) {
                changes.push(Change::RemoveNode(id));
            } else if !node.is_down && self.is_silent_for(id, self.timing.down_after) {
                changes.push(Change::SetDown { node: id, is_down: true });
            } else if node.is_down && self.heard.contains_key(&id) && !self.is_silent(id) {
                changes.push(Change::SetDown { node: id, is_down: false });
            }
        }
        changes.extend(layout.moves().filter_map(|task| unstick(layout, task)));
        changes
    }
}

impl Agenda {
    /// The changes of the layout, to submit in order. `at_rest` is the epoch at which the planner last had nothing to do. It saves
    /// planning again for the same layout.
    pub fn changes(&self, at_rest: &mut Option<Epoch>) -> Vec<Change> {
        let epoch = self.layout.epoch();
        // A silent node may return, and a group with it would not form. So the planner waits until it is up or down.
        if !self.upkeep.is_empty() || !self.silent.is_empty() || *at_rest == Some(epoch) {
            return self.upkeep.clone();
        }
        let changes = self.plan().changes;
        *at_rest = changes.is_empty().then_some(epoch);
        changes
    }

    /// The change of the map's own members, to submit after the changes of the layout.
    pub fn member_change(&self) -> Option<MemberChange> {
        if let Some(VoterStep::Change(change)) = &self.step { Some(change.clone()) } else { None }
    }

    /// The report for an operator.
    pub fn progress(self) -> Progress {
        let Plan { changes, shortfalls } = self.plan();
        let layout = &self.layout;
        Progress {
            epoch: layout.epoch(),
            shards: layout.shard_count(),
            moves: layout.moves().count(),
            planned: changes.len() + self.upkeep.len() + usize::from(self.step.is_some()),
            leaving: layout.nodes().filter(|(_, node)| node.is_draining).map(|(id, _)| id).collect(),
            silent: self.silent,
            down: self.down,
            halted: self.halted,
            shortfalls,
            obstacles: self.obstacles,
        }
    }

    fn plan(&self) -> Plan {
        let mut plan = plan(&self.layout, &self.goals);
        if self.layout.shard_count() == 0 {
            plan.changes = founding(&self.layout, &self.members, &self.goals, self.partitioning);
        }
        plan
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

/// The next changes toward the first shards: one group for each founder, which leads it. They wait for all founders.
fn founding(layout: &Layout, founders: &[NodeId], goals: &Goals, partitioning: Partitioning) -> Vec<Change> {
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
