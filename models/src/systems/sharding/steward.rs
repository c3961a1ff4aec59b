//! The steward of a map with four nodes, while a node dies or drains.
//!
//! The steward is no state machine on Raft, so it lives in the only client, with the layout. Raft's membership changes and the
//! movers have worlds of their own. Here each is reduced to its effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{PlanBasis, Request, Steward, Timing};
use quorate::raft::{MemberChange, Status, StoreId, Term};
use quorate::sharding::{Change, Goals, Layout, MovePhase, NodeInfo, Partitioning, ShardMap};
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::spec::ensure;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};

const DOWN_LATE: &str = "a node is marked down only after its silence has lasted for down_after";
const DOWN_SOON: &str = "the wait for a dead node survives an election";
const WRITTEN_OFF: &str = "only an operator writes a node off";
const UP_HEARD: &str = "a node is marked up only after a heartbeat";
const REPLACED_FIRST: &str = "a voter of the map loses its vote only after another node has got one";
const NO_SILENT_MEMBER: &str = "no group is created with a silent node";
const REMOVED_DEAD: &str = "only a silent node is removed as dead";
const ENOUGH_NODES: &str = "a drain leaves enough nodes for the replicas";
const REPAIRS: &str = "the steward comes to rest, and replaces the nodes that are down or drain";
pub(super) const RETURNS: &str = "a node that was down is up again";
pub(super) const NEW_VOTER: &str = "the spare node votes in the map";
pub(super) const FORGOTTEN: &str = "a drained node leaves the layout";
pub(super) const UNSTUCK: &str = "the steward undoes a move";

const NODES: [NodeId; 4] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4)];
const REPLICAS: usize = 3;
/// In heartbeat intervals. After one tick of the world a stopped node is silent, and after two it is down.
const TICK: u32 = 7;
const DOWN_AFTER: u32 = 12;

type Checked = Result<(), &'static str>;

/// A line of the script. It happens at any time after the previous one.
#[derive(Clone, Debug, Hash)]
pub(super) enum Incident {
    Stop(NodeId),
    Start(NodeId),
    /// An election after which no node has a briefing.
    NewLeader,
    /// An election after which each running node returns the last briefing.
    Succession,
    Operate(Request),
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Incident,
    Tick,
    Heartbeats,
    /// The leader submits its agenda.
    Work,
    /// Learners catch up, and movers take a step.
    Progress,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Office {
    /// The next line is the last.
    script: Vec<Incident>,
    steward: Steward,
    at_rest: Option<PlanBasis>,
    layout: Layout,
    members: BTreeMap<NodeId, Status>,
    stopped: BTreeSet<NodeId>,
    /// The nodes with a replica of the map that waits to be added.
    joining: BTreeSet<NodeId>,
    /// The intervals since each node's last heartbeat to this leader, and whether there was one.
    missed: BTreeMap<NodeId, (u32, bool)>,
    /// The intervals that nodes without such a heartbeat had missed before a succession.
    missed_earlier: BTreeMap<NodeId, u32>,
    has_returned: bool,
}

/// Nodes 1 to 3 vote in the map, and form the only group. Node 4 is spare.
pub(super) fn world(script: &[Incident], goals: &[&'static str]) -> (Office, Scope) {
    let founders = &NODES[..REPLICAS];
    let mut layout = Layout::default();
    let nodes = NODES.map(|id| Change::AddNode { id, node: NodeInfo::new("").disk(id.0) });
    let founding = [
        Change::SetVoters(founders.into()),
        Change::SetBalancing(false),
        Change::CreateGroup { id: GroupId(1), members: founders.into() },
        Change::Found { partitioning: Partitioning::Order, groups: vec![GroupId(1)] },
    ];
    for change in nodes.iter().chain(&founding) {
        let _refusal_leaves_the_goals_unreached = layout.apply(change);
    }
    let mut office = Office {
        script: script.iter().rev().cloned().collect(),
        steward: new_steward(),
        at_rest: None,
        layout,
        members: founders.iter().map(|id| (*id, Status::Voter)).collect(),
        stopped: BTreeSet::new(),
        joining: BTreeSet::new(),
        missed: NODES.map(|id| (id, (0, false))).into(),
        missed_earlier: BTreeMap::new(),
        has_returned: false,
    };
    office.progress();
    office.tick();
    (office, Scope::new(1).goals(goals))
}

/// As [`world`], with nodes 1 and 4 in one of three zones.
pub(super) fn in_zones(script: &[Incident], goals: &[&'static str]) -> (Office, Scope) {
    let (mut office, scope) = world(script, goals);
    for (id, zone) in NODES.into_iter().zip(["a", "b", "c", "a"]) {
        let node = NodeInfo::new("").disk(id.0).domain(zone);
        let _known_disk_is_not_refused = office.layout.apply(&Change::AddNode { id, node });
    }
    (office, scope)
}

fn new_steward() -> Steward {
    let mut timing = Timing::default();
    timing.down_after = Duration::saturating_mul(timing.heartbeat_interval, DOWN_AFTER);
    Steward::new(Goals::default(), timing, Partitioning::Order)
}

impl Office {
    fn step(&mut self, action: Action) -> Checked {
        match action {
            Action::Incident => return self.incident(),
            Action::Work => return self.work(),
            Action::Tick => self.tick(),
            Action::Heartbeats => self.heartbeats(),
            Action::Progress => self.progress(),
        }
        Ok(())
    }

    fn incident(&mut self) -> Checked {
        match self.script.pop() {
            Some(Incident::Stop(node)) => _ = self.stopped.insert(node),
            Some(Incident::Start(node)) => _ = self.stopped.remove(&node),
            Some(Incident::NewLeader) => self.elect(),
            Some(Incident::Succession) => {
                let briefing = self.steward.briefing(Term(1), Time::ZERO);
                self.missed_earlier =
                    self.missed.iter().map(|(node, (missed, _))| (*node, *missed)).collect();
                self.elect();
                for node in NODES.into_iter().filter(|node| !self.stopped.contains(node)) {
                    self.steward.on_briefing(Term(2), node, briefing.clone());
                }
            }
            Some(Incident::Operate(request)) => return self.operate(&request),
            None => {}
        }
        Ok(())
    }

    fn elect(&mut self) {
        self.steward = new_steward();
        self.at_rest = None;
        self.missed.values_mut().for_each(|missed| *missed = (0, false));
    }

    fn is_overdue(&self, node: NodeId) -> bool {
        self.missed[&node].0 + self.missed_earlier.get(&node).unwrap_or(&0) > DOWN_AFTER
    }

    fn operate(&mut self, request: &Request) -> Checked {
        let Ok(changes) = self.steward.resolve(request.clone(), &self.layout) else { return Ok(()) };
        if let Request::Remove(node) = request
            && !changes.is_empty()
        {
            ensure(self.missed[node].0 >= TICK || self.is_down(*node), REMOVED_DEAD)?;
        }
        for change in &changes {
            let _refused = self.layout.apply(change);
        }
        ensure(self.layout.nodes().filter(|(_, node)| !node.is_draining).count() >= REPLICAS, ENOUGH_NODES)
    }

    /// A running node sends a heartbeat in each interval. With longer gaps it would count as one that comes and goes.
    fn tick(&mut self) {
        for _ in 0..TICK {
            self.steward.on_tick(&self.layout);
            self.missed.values_mut().for_each(|(missed, _)| *missed += 1);
            self.heartbeats();
        }
    }

    fn heartbeats(&mut self) {
        for node in NODES.into_iter().filter(|node| !self.stopped.contains(node)) {
            let joining = self.joining.contains(&node).then_some(StoreId(node.0));
            self.steward.on_heartbeat(&self.layout, node, node.0, joining, Vec::new());
            self.missed.insert(node, (0, true));
            self.missed_earlier.remove(&node);
            let news = self.steward.news(&self.layout, node, Layout::default().into());
            self.joining.extend(news.is_invited.then_some(node));
        }
    }

    fn work(&mut self) -> Checked {
        let members: Vec<_> = self.members.iter().map(|(node, status)| (*node, *status)).collect();
        let agenda = self.steward.agenda(&self.layout, &members);
        for change in agenda.changes(&mut self.at_rest) {
            self.check(&change)?;
            self.has_returned |= matches!(change, Change::SetDown { is_down: false, .. });
            let _refused = self.layout.apply(&change);
        }
        let mut silent = self.missed_earlier.keys().filter(|node| self.missed[*node].0 >= TICK);
        ensure(silent.all(|node| !self.is_overdue(*node) || self.is_down(*node)), DOWN_SOON)?;
        match agenda.member_change() {
            Some(MemberChange::Add { node, .. }) => {
                self.joining.remove(&node);
                self.members.insert(node, Status::Learner);
            }
            Some(MemberChange::Promote { node, replaces }) => {
                self.members.insert(node, Status::Promoting { replaces });
            }
            Some(MemberChange::Demote { node }) => _ = self.members.insert(node, Status::Learner),
            Some(MemberChange::Remove { node }) => _ = self.members.remove(&node),
            _ => {}
        }
        ensure(self.voters().count() >= REPLICAS, REPLACED_FIRST)
    }

    fn check(&self, change: &Change) -> Checked {
        match change {
            Change::SetDown { node, is_down: true } => {
                ensure(self.is_overdue(*node), DOWN_LATE)?;
                ensure(self.layout.node(*node).is_some_and(|node| !node.is_draining), WRITTEN_OFF)
            }
            Change::SetDown { node, is_down: false } => ensure(self.missed[node] == (0, true), UP_HEARD),
            Change::CreateGroup { members, .. } => {
                ensure(members.iter().all(|node| self.missed[node].0 < TICK), NO_SILENT_MEMBER)
            }
            _ => Ok(()),
        }
    }

    /// A new group elects its first leader only while all of its members run.
    fn progress(&mut self) {
        for (node, status) in &mut self.members {
            if matches!(status, Status::Promoting { .. }) && !self.stopped.contains(node) {
                *status = Status::Voter;
            }
        }
        let layout = self.layout.clone();
        for task in layout.moves() {
            let members = layout.group(task.to).into_iter().flat_map(|group| &group.members);
            let is_formed = members.into_iter().all(|node| !self.stopped.contains(node));
            let is_freed =
                task.from.and_then(|id| layout.group(id)).is_none_or(|it| it.moving != Some(task.id));
            let change = match task.phase {
                MovePhase::Copying if is_formed => Change::Complete(task.id),
                MovePhase::Undone if !is_formed && !is_freed => Change::Free(task.id),
                MovePhase::Copying | MovePhase::Undone if !is_formed => continue,
                _ => Change::Forget(task.id),
            };
            let _refused = self.layout.apply(&change);
        }
    }

    /// Liveness: runs the steward fairly, without further incidents. A violation of safety on the way has its own name.
    fn comes_to_rest(&self) -> Checked {
        const ROUNDS_MAX: usize = 16;
        let mut office = self.clone();
        for _ in 0..ROUNDS_MAX {
            // This outlasts the delay before a repair, and any probation.
            office.tick();
            office.tick();
            let before = (office.layout.epoch(), office.members.clone(), office.joining.clone());
            office.heartbeats();
            office.work()?;
            office.heartbeats();
            office.progress();
            if before == (office.layout.epoch(), office.members.clone(), office.joining.clone()) {
                return ensure(office.is_repaired(), REPAIRS);
            }
        }
        Err(REPAIRS)
    }

    fn is_repaired(&self) -> bool {
        let layout = &self.layout;
        let should_be_down = |id| self.stopped.contains(&id) && !layout.is_in_maintenance(id);
        let is_detected = layout.nodes().all(|(id, node)| node.is_down == should_be_down(id));
        let fit = layout.nodes().filter(|(_, node)| !node.is_down && !node.is_draining).map(|(id, _)| id);
        let fit: Vec<_> = fit.collect();
        let is_replaced = self.voters().all(|node| fit.contains(&node))
            && layout.groups().all(|(_, group)| group.members.iter().all(|node| fit.contains(node)))
            && layout.nodes().all(|(_, node)| !node.is_draining);
        let zone = |id| layout.node(id).map(|node| &node.domain);
        let is_spread = fit.iter().all(|node| self.voters().any(|voter| zone(voter) == zone(*node)));
        is_detected && is_spread && layout.moves().count() == 0 && (is_replaced || fit.len() < REPLICAS)
    }

    fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|(_, status)| **status == Status::Voter).map(|(node, _)| *node)
    }

    fn is_down(&self, node: NodeId) -> bool {
        self.layout.node(node).is_some_and(|node| node.is_down)
    }
}

impl Model for Office {
    type State = ShardMap;
    type Action = Action;
    type Tag = ();
    type Ghost = ();

    fn actions(&self, _: usize, _: Time) -> Vec<Action> {
        let mut actions = vec![Action::Heartbeats, Action::Work, Action::Progress];
        actions.extend((!self.script.is_empty()).then_some(Action::Incident));
        // Time matters only until each stopped node is overdue.
        let is_awaited = self.stopped.iter().any(|node| self.missed[node].0 <= DOWN_AFTER);
        actions.extend(is_awaited.then_some(Action::Tick));
        actions
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        if let Err(property) = self.step(action).and_then(|()| self.comes_to_rest()) {
            cx.ensure(false, property);
        }
    }

    fn reply(&mut self, (): (), _: Reply<ShardMap>, _: &mut Client<'_, Self>) {}

    fn properties(&self) -> Vec<Property<Self>> {
        let observed = [
            DOWN_LATE,
            DOWN_SOON,
            WRITTEN_OFF,
            UP_HEARD,
            REPLACED_FIRST,
            NO_SILENT_MEMBER,
            REMOVED_DEAD,
            ENOUGH_NODES,
            REPAIRS,
        ];
        let mut properties = vec![
            Property::sometimes(RETURNS, |view: &View<'_, Self>| view.model.has_returned),
            Property::sometimes(NEW_VOTER, |view: &View<'_, Self>| {
                view.model.voters().any(|it| it == NODES[3])
            }),
            Property::sometimes(FORGOTTEN, |view: &View<'_, Self>| view.model.layout.is_removed(NODES[2])),
            Property::sometimes(UNSTUCK, |view: &View<'_, Self>| {
                view.model.layout.moves().any(|it| it.phase == MovePhase::Undone)
            }),
        ];
        properties.extend(observed.map(Property::observed));
        properties
    }

    fn sampled(_: &mut Rng) -> (Self, Scope) {
        world(&[Incident::Stop(NODES[2])], &[NEW_VOTER])
    }
}
