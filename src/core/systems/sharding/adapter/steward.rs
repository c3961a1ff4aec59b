//! The steward, which runs on the leader of the map. It detects failed nodes from their heartbeats, ends
//! stuck moves, and runs the planner.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use super::briefing::{Briefing, Stamp};
use super::diagnosis::Diagnosis;
use super::rescue::{awaits_restore, found_for_restore, is_of_one_shard};
use super::voters::{self, VoterStep};
use super::{Hindrance, News, NodeReport, Objection, Paused, Progress, Request, Timing};
use crate::id::{GroupId, NodeId};
use crate::raft::{MemberChange, Status, StoreId, Term};
use crate::sharding::planner::{Outlook, indivisible, lightest_nodes, plan_with};
use crate::sharding::{
    Change, Epoch, Goals, KeyRange, Layout, LayoutUpdate, MAP, MovePhase, Obstacle, Partitioning, Plan,
    ShardMove, Shortfall,
};
use crate::time::Time;

/// A node is silent after this many missed heartbeats.
const SILENT_AFTER: u32 = 6;
/// How long operators see the reason for a failed move, in multiples of `stuck_after`. That lasts until the
/// next attempt has failed too, so a persistent obstacle is shown without gaps.
const OBSTACLE_LIFE: u32 = 3;
/// How long a shard whose move has failed lets the other shards of its group go first, in multiples of
/// `stuck_after`.
const DEFERRAL_LIFE: u32 = 60;

/// What one leader of the map has observed. Each leadership begins with a new steward, which continues from a [`Briefing`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Steward {
    goals: Goals,
    timing: Timing,
    partitioning: Partitioning,
    /// The time since each node's last heartbeat, or since the leadership began.
    silence: BTreeMap<NodeId, Duration>,
    /// The additional silence that earlier leaders have counted for each node that has sent us no heartbeat
    /// yet.
    inherited: BTreeMap<NodeId, Duration>,
    /// The stamp of the briefing from which `inherited` was taken.
    adopted: Stamp,
    /// The nodes that have sent their copy of a briefing.
    briefed_by: BTreeSet<NodeId>,
    /// The highest number of voters that the map has had, which it tries to regain after losing one.
    voters: usize,
    /// The nodes that have sent a heartbeat during this leadership. The value is the store id of the node's
    /// replica of the map, if that replica waits to be added.
    heard: BTreeMap<NodeId, Option<StoreId>>,
    /// Why a group has given up a move, and the time since then.
    obstacles: BTreeMap<GroupId, (Obstacle, Duration)>,
    /// The shards whose move has failed because of their own keys or values, with the time since that
    /// failure. The latest is last.
    deferred: Vec<(KeyRange, Duration)>,
    /// The halted replicas of each node, as of its last heartbeat.
    halted: BTreeMap<NodeId, Vec<GroupId>>,
    /// The node that should create a replica of the map.
    invited: Option<NodeId>,
    diagnosis: Diagnosis,
    /// The node that has paused the planner, and the time that is left.
    pause: Option<(NodeId, Duration)>,
    /// Whether a new cluster waits for a backup, instead of beginning empty.
    is_restoring: bool,
}

/// What the leader of the map should do next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Agenda {
    /// The changes that `Steward::upkeep` wants. They take precedence over the planner's.
    upkeep: Vec<Change>,
    step: Option<VoterStep>,
    /// Whether the map has too few voters although a node could become one, at the latest after its
    /// probation.
    lacks_voter: bool,
    /// The nodes that miss heartbeats, and are not down yet.
    silent: Vec<NodeId>,
    down: Vec<NodeId>,
    halted: Vec<(NodeId, GroupId)>,
    obstacles: Vec<(GroupId, Obstacle)>,
    hindrances: Vec<Hindrance>,
    /// The next changes that found the cluster. `None` once the first shards exist.
    founding: Option<Vec<Change>>,
    is_paused: bool,
    basis: PlanBasis,
    layout: Layout,
    goals: Goals,
}

/// The inputs of the planner. If they are unchanged, planning again would give the same result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PlanBasis {
    epoch: Epoch,
    /// The planner treats these nodes as if they drained.
    unreliable: Vec<NodeId>,
    outlook: Outlook,
}

impl Steward {
    pub fn new(goals: Goals, timing: Timing, partitioning: Partitioning) -> Self {
        Self {
            goals,
            timing,
            partitioning,
            silence: BTreeMap::new(),
            inherited: BTreeMap::new(),
            adopted: Stamp::default(),
            briefed_by: BTreeSet::new(),
            voters: 0,
            heard: BTreeMap::new(),
            deferred: Vec::new(),
            obstacles: BTreeMap::new(),
            halted: BTreeMap::new(),
            invited: None,
            diagnosis: Diagnosis::default(),
            pause: None,
            is_restoring: false,
        }
    }

    #[must_use]
    pub fn restoring(self, is_restoring: bool) -> Self {
        Self { is_restoring, ..self }
    }

    pub fn on_report(&mut self, node: NodeId, report: NodeReport) {
        self.diagnosis.on_report(node, report);
    }

    /// Handles a node's copy of a briefing (see `briefing.rs`). `term` is our own term. We use only the
    /// newest briefing from an earlier leader instead of merging them, because a node that is silent in an
    /// older one may have returned since.
    pub fn on_briefing(&mut self, term: Term, from: NodeId, briefing: Briefing) {
        self.briefed_by.insert(from);
        self.voters = self.voters.max(briefing.voters);
        let (author, _) = briefing.stamp;
        if author >= term || briefing.stamp <= self.adopted {
            return;
        }
        self.adopted = briefing.stamp;
        self.diagnosis.records = briefing.records;
        // The deposed leader may have kept counting while we were already counting too. Subtract our own
        // count, so that no interval is counted twice.
        let unheard = briefing.silences.into_iter().filter(|(node, _)| !self.heard.contains_key(node));
        self.inherited =
            unheard.map(|(node, silence)| (node, silence.saturating_sub(self.own_silence(node)))).collect();
    }

    /// What the leader of `term` passes on to its successors.
    pub fn briefing(&self, term: Term, now: Time) -> Briefing {
        let silent = self.silence.keys().filter(|node| self.is_silent(**node)).chain(self.inherited.keys());
        Briefing {
            stamp: (term, now.since(Time::ZERO)),
            voters: self.voters,
            silences: silent.map(|node| (*node, self.total_silence(*node))).collect(),
            records: self.diagnosis.records.clone(),
            leaderless: self.diagnosis.leaderless(&self.timing).collect(),
        }
    }

    /// Pauses the planner on behalf of `node`, which must renew the pause in each report interval. A new
    /// leader of the map knows nothing of the pause, so no caller may rely on it for safety.
    pub fn pause(&mut self, node: NodeId, layout: &Layout) -> Result<Paused, Objection> {
        match self.pause {
            _ if layout.shard_count() == 0 => return Err(Objection::NotFounded),
            Some((other, _)) if other != node => return Err(Objection::Busy(other)),
            _ => self.pause = Some((node, self.timing.lease())),
        }
        let PlanBasis { epoch, unreliable, outlook } = self.basis(layout);
        Ok(Paused { epoch, lightest: lightest_nodes(&drained(layout, &unreliable), &self.goals, &outlook) })
    }

    pub fn resume(&mut self, node: NodeId) {
        self.pause.take_if(|(holder, _)| *holder == node);
    }

    /// Records a heartbeat. We ignore one whose disk id is not the registered one, because that node has lost
    /// its replicas, or is telling us that its disk hangs.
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
            self.inherited.remove(&node);
            self.heard.insert(node, joining);
        }
    }

    /// The answer to a heartbeat of `node`.
    pub fn news(&self, layout: &Layout, node: NodeId, update: LayoutUpdate) -> News {
        News { update, silent: self.silent(layout), is_invited: self.invited == Some(node) }
    }

    /// Advances all timers by one heartbeat interval. We count ticks instead of reading a clock, so that a
    /// leader whose process was suspended does not take its own pause for the silence of other nodes.
    pub fn on_tick(&mut self, layout: &Layout) {
        let interval = self.timing.heartbeat_interval;
        let longer = |node| self.silence.get(&node).copied().unwrap_or_default().saturating_add(interval);
        self.silence = layout.nodes().map(|(node, _)| (node, longer(node))).collect();
        self.heard.retain(|node, _| layout.node(*node).is_some());
        self.halted.retain(|node, _| layout.node(*node).is_some());
        self.briefed_by.retain(|node| layout.node(*node).is_some());
        self.inherited.retain(|node, _| layout.node(*node).is_some());
        self.deferred.retain_mut(|(_, age)| {
            *age = age.saturating_add(interval);
            *age <= self.timing.stuck_after.saturating_mul(DEFERRAL_LIFE)
        });
        self.obstacles.retain(|group, (_, age)| {
            *age = age.saturating_add(interval);
            *age <= self.timing.stuck_after.saturating_mul(OBSTACLE_LIFE) && layout.group(*group).is_some()
        });
        self.pause = self.pause.and_then(|(node, left)| Some((node, left.checked_sub(interval)?)));
        self.diagnosis.on_tick(layout, &self.silent(layout), &self.timing);
    }

    /// Records that `group` has given up a move. The planner gives it no other move for `stuck_after`, so
    /// that other groups get their turn.
    pub fn on_obstacle(&mut self, layout: &Layout, group: GroupId, obstacle: Obstacle) {
        self.obstacles.insert(group, (obstacle, Duration::ZERO));
        let task = layout.group(group).and_then(|group| layout.shard_move(group.moving?));
        if let Some(task) = task.filter(|_| is_of_one_shard(obstacle)) {
            self.deferred.retain(|(range, _)| *range != task.range);
            self.deferred.push((task.range.clone(), Duration::ZERO));
        }
    }

    /// The changes that carry out the request of an operator. Apply them in order, and stop at a refusal.
    pub fn resolve(&self, request: Request, layout: &Layout) -> Result<Vec<Change>, Objection> {
        let least = self.timing.least_repair_delay();
        if matches!(request, Request::SetRepairDelay(Some(delay)) if delay < least) {
            return Err(Objection::DelayTooShort(least));
        }
        request.resolve(layout, &self.goals, &self.silent(layout))
    }

    /// Decides on the next steps. This does not run the planner: the returned `Agenda` does, so the caller
    /// can first release the lock that heartbeats need.
    pub fn agenda(&mut self, layout: &Layout, members: &[(NodeId, Status)]) -> Agenda {
        self.voters = self.voters.max(voters::lasting_count(layout, members));
        let joining_store = |node| self.heard.get(&node).copied().flatten();
        let basis = self.basis(layout);
        // Take the vote from an unreliable node only after all its replicas have moved away, because that
        // node may be the current leader of the map.
        let is_empty = |node: &NodeId| layout.groups().all(|(_, group)| !group.members.contains(node));
        let emptied: Vec<_> = basis.unreliable.iter().copied().filter(is_empty).collect();
        let avoided = basis.outlook.avoided.iter().chain(&basis.unreliable).copied().collect();
        let reliable = drained(layout, &emptied);
        let wanted = voters::wanted(&reliable, &self.goals, self.voters);
        let step = voters::next_step(&reliable, members, &self.goals, wanted, &avoided, joining_store);
        // Don't change the voters until the first shards exist. A founder that has not registered yet is
        // missing from the layout, and would look like a voter to replace.
        let step = step.filter(|_| layout.shard_count() > 0);
        self.invited = if let Some(VoterStep::Invite(node)) = step { Some(node) } else { None };
        let is_down = |id: &NodeId| layout.node(*id).is_some_and(|node| node.is_down);
        let (down, silent) = self.silent(layout).into_iter().partition(is_down);
        let founders: Vec<_> = members.iter().map(|(node, _)| *node).collect();
        Agenda {
            upkeep: self.upkeep(layout, members),
            step,
            lacks_voter: voters::is_short(&reliable, members, wanted),
            silent,
            down,
            halted: self.halted(layout),
            obstacles: self.obstacles.iter().map(|(group, (obstacle, _))| (*group, *obstacle)).collect(),
            hindrances: self.hindrances(layout, &basis, &founders),
            founding: (layout.shard_count() == 0).then(|| self.founding(layout, &founders)),
            is_paused: self.pause.is_some(),
            basis,
            layout: layout.clone(),
            goals: self.goals.clone(),
        }
    }

    fn basis(&self, layout: &Layout) -> PlanBasis {
        let up = layout.nodes().filter(|(_, node)| !node.is_down && !node.is_draining).map(|(id, _)| id);
        let up: BTreeSet<_> = up.collect();
        // Drain unreliable nodes only as long as `replicas` nodes remain, because an unreliable replica is
        // better than none.
        let spare = up.len().saturating_sub(self.goals.replicas);
        let unreliable = self.diagnosis.unreliable(self.timing.repair_delay(layout));
        let unreliable: Vec<_> = unreliable.filter(|node| up.contains(node)).take(spare).collect();

        // Give no new shards to a silent node. It may return, but a new group that includes it could not form
        // until then.
        let mut avoided: BTreeSet<_> = self.diagnosis.on_probation().chain(self.silent(layout)).collect();
        avoided.extend(up.iter().filter(|node| layout.is_in_maintenance(**node)));
        avoided.retain(|node| up.contains(node) && !unreliable.contains(node));

        let obstructed = self.obstacles.iter().filter(|(_, (_, age))| *age < self.timing.stuck_after);
        let blocked =
            self.diagnosis.leaderless(&self.timing).chain(obstructed.map(|(group, _)| *group)).collect();
        let spaces = self.diagnosis.spaces(layout, &self.goals);
        let deferred = self.deferred.iter().map(|(range, _)| range.clone()).collect();
        PlanBasis {
            epoch: layout.epoch(),
            unreliable,
            outlook: Outlook { avoided, blocked, spaces, deferred },
        }
    }

    fn hindrances(&self, layout: &Layout, basis: &PlanBasis, founders: &[NodeId]) -> Vec<Hindrance> {
        let mut hindrances = self.diagnosis.hindrances();
        let missing =
            founders.iter().filter(|node| layout.shard_count() == 0 && layout.node(**node).is_none());
        hindrances.extend(missing.copied().map(Hindrance::MissingFounder));
        for (node, _) in layout.nodes() {
            if layout.is_in_maintenance(node) {
                hindrances.push(Hindrance::Maintenance(node));
            } else if basis.unreliable.contains(&node) {
                hindrances.push(Hindrance::Unreliable(node));
            } else if basis.outlook.avoided.contains(&node) && !self.is_silent(node) {
                hindrances.push(Hindrance::Probation(node));
            }
        }
        let leaderless = self.diagnosis.leaderless(&self.timing).filter(|group| layout.is_available(*group));
        hindrances.extend(leaderless.map(Hindrance::NoLeader));
        if awaits_restore(layout) {
            hindrances.push(Hindrance::NotRestored);
        } else {
            let lost = layout.groups().filter(|(id, group)| group.shards > 0 && layout.is_lost(*id));
            hindrances.extend(lost.map(|(id, _)| Hindrance::Lost(id)));
        }
        hindrances.extend(self.pause.map(|(node, _)| Hindrance::Paused(node)));
        hindrances
    }

    fn founding(&self, layout: &Layout, founders: &[NodeId]) -> Vec<Change> {
        if founders.iter().any(|node| self.is_silent(*node)) {
            return Vec::new();
        }
        // A cluster is founded either empty or for a restore. If an earlier leader has begun one kind,
        // continue with that, whatever our own setting is.
        let is_restoring = awaits_restore(layout) || (self.is_restoring && layout.groups().next().is_none());
        if is_restoring && founders.iter().all(|node| layout.node(*node).is_some()) {
            return vec![found_for_restore(layout, self.partitioning)];
        }
        founding(layout, founders, &self.goals, self.partitioning)
    }

    fn halted(&self, layout: &Layout) -> Vec<(NodeId, GroupId)> {
        let halted = self.halted.iter().flat_map(|(node, groups)| groups.iter().map(|group| (*node, *group)));
        halted.filter(|(_, group)| *group == MAP || layout.group(*group).is_some()).collect()
    }

    /// The silence of `node` under this leader and its predecessors.
    fn total_silence(&self, node: NodeId) -> Duration {
        self.own_silence(node).saturating_add(self.inherited.get(&node).copied().unwrap_or_default())
    }

    /// Whether `node` has been silent for longer than `delay`.
    ///
    /// A briefing may come from a minority that missed the node's return. So we add the silence counted by
    /// earlier leaders only once a majority of the voters has sent us their briefings, and could have
    /// corrected it.
    fn is_overdue(&self, node: NodeId, voters: &[NodeId], delay: Duration) -> bool {
        let is_confirmed =
            voters.iter().filter(|voter| self.briefed_by.contains(voter)).count() > voters.len() / 2;
        let silence = if is_confirmed { self.total_silence(node) } else { self.own_silence(node) };
        self.is_silent(node) && silence > delay
    }

    fn own_silence(&self, node: NodeId) -> Duration {
        self.silence.get(&node).copied().unwrap_or_default()
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.own_silence(node) > self.timing.heartbeat_interval.saturating_mul(SILENT_AFTER)
    }

    /// The nodes that are down, or will be unless their heartbeats resume.
    fn silent(&self, layout: &Layout) -> Vec<NodeId> {
        layout.nodes().filter(|(id, node)| node.is_down || self.is_silent(*id)).map(|(id, _)| id).collect()
    }

    /// The routine changes to the layout: records the map's voters, marks nodes as down or up, removes nodes
    /// that have finished draining, and ends stuck moves.
    fn upkeep(&self, layout: &Layout, members: &[(NodeId, Status)]) -> Vec<Change> {
        let voters = members.iter().filter(|(_, status)| *status != Status::Learner).map(|(node, _)| *node);
        let voters: Vec<_> = voters.collect();
        let mut changes =
            Vec::from_iter((voters != layout.voters()).then(|| Change::SetVoters(voters.clone())));
        let busy: BTreeSet<_> =
            layout.groups().flat_map(|(_, group)| group.members.iter().copied()).collect();
        let delay = self.timing.repair_delay(layout);
        for (id, node) in layout.nodes() {
            // Never mark a draining node as down. Its shards move away anyway, and down plus draining means
            // that an operator has written the node off, so a recovery would no longer wait for its data.
            let is_spared = node.is_draining || layout.is_in_maintenance(id);
            if node.is_draining && !voters.contains(&id) && !busy.contains(&id) && layout.shard_count() > 0 {
                changes.push(Change::RemoveNode(id));
            } else if !node.is_down && !is_spared && self.is_overdue(id, &voters, delay) {
                changes.push(Change::SetDown { node: id, is_down: true });
            } else if node.is_down && self.heard.contains_key(&id) && !self.is_silent(id) {
                changes.push(Change::SetDown { node: id, is_down: false });
            }
        }
        // While a node has paused the planner, it may be rescuing shards and acting as the source for a lost
        // group. Such a move looks stuck, but we must not undo it.
        let is_rescue = |task: &ShardMove| {
            self.pause.is_some()
                && task.phase == MovePhase::Copying
                && task.from.is_some_and(|it| layout.is_lost(it))
        };
        let leaderless = self.diagnosis.leaderless(&self.timing).collect();
        let tasks = layout.moves().filter(|task| !is_rescue(task));
        changes.extend(tasks.filter_map(|task| unstick(layout, task, &leaderless)));
        changes
    }
}

impl Agenda {
    /// The changes to submit to the map, in order. `at_rest` caches the inputs for which the planner last had
    /// nothing to do, so that we skip planning until they change.
    pub fn changes(&self, at_rest: &mut Option<PlanBasis>) -> Vec<Change> {
        if !self.upkeep.is_empty() || self.is_paused || at_rest.as_ref() == Some(&self.basis) {
            return self.upkeep.clone();
        }
        let (Plan { changes, .. }, _) = self.plan(&self.basis.outlook);
        *at_rest = changes.is_empty().then(|| self.basis.clone());
        changes
    }

    /// The change of the map's own members, to submit after the changes of the layout.
    pub fn member_change(&self) -> Option<MemberChange> {
        if let Some(VoterStep::Change(change)) = &self.step { Some(change.clone()) } else { None }
    }

    /// The report for an operator.
    pub fn progress(mut self) -> Progress {
        let (_, unplaced) = self.plan(&self.basis.outlook);
        self.hindrances.extend(unplaced.into_iter().map(Hindrance::NoDestination));
        // Plan again as if no node or group were temporarily unusable. Changes that are merely postponed then
        // count as planned, so we do not report the cluster as being at rest.
        let lasting =
            Outlook { avoided: BTreeSet::new(), blocked: BTreeSet::new(), ..self.basis.outlook.clone() };
        let (Plan { changes, shortfalls }, _) = self.plan(&lasting);
        if shortfalls.iter().any(|it| matches!(it, Shortfall::Uneven { .. })) {
            let shard = indivisible(&self.layout, &self.goals);
            self.hindrances.extend(shard.map(|shard| Hindrance::Indivisible(shard.range.start.clone())));
        }
        let layout = &self.layout;
        Progress {
            epoch: layout.epoch(),
            shards: layout.shard_count(),
            moves: layout.moves().count(),
            planned: changes.len() + self.upkeep.len() + usize::from(self.step.is_some() || self.lacks_voter),
            leaving: layout.nodes().filter(|(_, node)| node.is_draining).map(|(id, _)| id).collect(),
            silent: self.silent,
            down: self.down,
            halted: self.halted,
            shortfalls,
            obstacles: self.obstacles,
            hindrances: self.hindrances,
        }
    }

    fn plan(&self, outlook: &Outlook) -> (Plan, Vec<GroupId>) {
        match &self.founding {
            Some(changes) => (Plan { changes: changes.clone(), shortfalls: Vec::new() }, Vec::new()),
            None => plan_with(&drained(&self.layout, &self.basis.unreliable), &self.goals, outlook),
        }
    }
}

/// The layout as it would be if `nodes` drained.
fn drained(layout: &Layout, nodes: &[NodeId]) -> Layout {
    let mut layout = layout.clone();
    for &node in nodes {
        // This fails only for a node that is not in the layout, which has no replicas to give up.
        _ = layout.apply(&Change::SetDraining { node, is_draining: true });
    }
    layout
}

/// Returns the change that ends `task` if it is stuck. Movers run on the leaders of groups, so nobody else
/// would finish the move of a group without a leader.
///
/// We undo an undecided move if one of its groups cannot work. If a decided move waits only for a group
/// without shards, we retire that group. It may never get a leader, because a new group cannot form once one
/// of its founding members has died.
fn unstick(layout: &Layout, task: &ShardMove, leaderless: &BTreeSet<GroupId>) -> Option<Change> {
    let mut groups = task.from.into_iter().chain([task.to]);
    if task.phase == MovePhase::Copying {
        let is_down = |id: &NodeId| layout.node(*id).is_some_and(|node| node.is_down);
        let may_be_unformed =
            layout.group(task.to).is_some_and(|to| to.shards == 0 && to.members.iter().any(is_down));
        let is_stuck =
            may_be_unformed || groups.any(|group| !layout.is_available(group) || leaderless.contains(&group));
        return is_stuck.then_some(Change::Undo(task.id));
    }
    if layout.needs_source(task) {
        return None;
    }
    let mut involved =
        groups.filter_map(|id| Some((id, layout.group(id).filter(|it| it.moving == Some(task.id))?)));
    let (id, group) = involved.next()?;
    (group.shards == 0 && involved.next().is_none()).then_some(Change::RetireGroup(id))
}

/// The next change that founds the cluster. Once all founders have registered, we create one group for each,
/// with that founder as its preferred leader, and then divide the keys among these groups.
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
