//! Fuzzing of failure detection, from the founding of a cluster on: nodes stop, disks hang or fill, and links break.
//!
//! Each node observes itself, and the leader of the map draws its conclusions. The fixture knows the real faults, and compares.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{GroupId, NodeId};
use quorate::internal::replicated::HostSpace;
use quorate::internal::sharding::{
    Affiliation, Answer, Checkup, Hindrance, NodeReport, PlanBasis, Profile, Progress, Request, Saved,
    Steward, Timing, validate_timing,
};
use quorate::raft::Status;

use quorate::sharding::{Change, Goals, Key, Layout, Measure, NodeInfo, Partitioning};
use quorate::time::Time;
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

const REAL_FAULT: &str = "a reported fault of a disk or a link existed a short time ago";
const RUNNING_ENDS: &str = "a link to a silent node is not reported as broken";
const LINK_FOUND: &str = "a link that stays broken between two running nodes is reported";
const SOUND_MEMBERS: &str = "no group is created with a node whose disk is reported as hung";
const OPEN_RELAY: &str = "a call is relayed only over an open link";
const ONE_PAUSE: &str = "only one node at a time has paused the planner";
const PAUSED: &str = "no move begins while the planner is paused";
const REGISTERED: &str = "the layout has the address with which a node has registered";
const SAVED: &str = "the saved layout has the current nodes, voters and owners";
const EXPLAINED: &str = "the progress that an operator reads names every hindrance";
const FORGIVEN: &str = "no node is blamed long after the faults have ended";

const NODES: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];
const FOUNDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const EVENTS_MAX: u64 = 60;
/// The interval of both heartbeats and reports.
const INTERVAL: Duration = Duration::from_millis(250);
/// For how long a report or a pause counts, with these intervals.
const LEASE: Duration = Duration::from_secs(5);
/// These intervals outlast a lease and the longest probation.
const HEALING_INTERVALS: u32 = 60;

type Checked = Result<(), String>;

struct Node {
    profile: Profile,
    saved: Saved,
    checkup: Checkup,
    is_running: bool,
    has_hung_disk: bool,
    space: Option<HostSpace>,
    /// The last interval in which the node ran with a hung disk.
    hung_at: Option<Time>,
}

struct Fixture {
    timing: Timing,
    steward: Steward,
    at_rest: Option<PlanBasis>,
    layout: Layout,
    nodes: BTreeMap<NodeId, Node>,
    cut_links: BTreeSet<(NodeId, NodeId)>,
    /// The last interval in which a running node could not reach another.
    closed_at: BTreeMap<(NodeId, NodeId), Time>,
    /// The node that has paused the planner, and when.
    pause: Option<(NodeId, Time)>,
    now: Time,
}

/// Applies the faults and requests that the bytes choose. Afterwards the faults end, and so must the complaints.
///
/// # Errors
/// The violated property.
#[inline]
pub fn health(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok(&[settings]) = u.bytes(1) else { return Ok(0) };
    let mut fixture = Fixture::new(settings)?;
    let mut events = 0;
    while events < EVENTS_MAX
        && let Ok(&[kind, number]) = u.bytes(2)
    {
        events += 1;
        fixture.apply(kind, number, &mut u)?;
    }
    fixture.heal()?;
    Ok(events)
}

fn any_request(node: NodeId, u: &mut Unstructured<'_>) -> Drawn<Request> {
    let key = Key::ordered([u.arbitrary::<u8>()?]);
    Ok(match u.int_in_range(0..=8)? {
        0 => Request::Drain(node),
        1 => Request::CancelDrain(node),
        2 => Request::Remove(node),
        3 => Request::Split(key),
        4 => Request::Merge(key),
        5 => Request::Move(key, GroupId(u.int_in_range(1..=6)?)),
        6 => Request::SetBalancing(u.arbitrary()?),
        7 => Request::SetRepairDelay(Some(Duration::from_secs(u.int_in_range(1..=20)?))),
        _ => Request::SetMaintenance(node, u.arbitrary()?),
    })
}

fn profile(id: NodeId, address: u8, saved: &Saved) -> Profile {
    Profile::new(id, NodeInfo::new(address.to_string()), Partitioning::Order, BTreeMap::new(), saved)
}

impl Node {
    fn new(id: NodeId) -> Self {
        let saved = Saved::new(id.0, if FOUNDERS.contains(&id) { FOUNDERS.into() } else { Vec::new() });
        Self {
            profile: profile(id, 0, &saved),
            saved,
            checkup: Checkup::new(Time::ZERO),
            is_running: true,
            has_hung_disk: false,
            space: None,
            hung_at: None,
        }
    }

    /// The node starts from its file, with a sound disk.
    fn restart(&mut self, address: u8, layout: &Layout, now: Time) -> Checked {
        self.saved.update(layout, Affiliation::default());
        let file = self.saved.encode().map_err(|error| error.to_string())?;
        self.saved = Saved::decode(&file).map_err(|error| error.to_string())?;
        let saved = &self.saved.layout;
        let has_owners = saved.shards().map(|it| it.group).eq(layout.shards().map(|it| it.group));
        ensure(has_owners && saved.nodes().eq(layout.nodes()) && saved.voters() == layout.voters(), SAVED)?;

        let id = self.profile.id;
        self.profile = profile(id, address, &self.saved);
        self.checkup = Checkup::new(now);
        self.has_hung_disk = false;
        self.is_running = self.saved.check(id, Partitioning::Order, false).is_ok();
        Ok(())
    }

    /// Syncs the disk if that is due, and possible.
    fn probe_disk(&mut self, now: Time) {
        if self.has_hung_disk {
            self.hung_at = Some(now);
        } else if self.checkup.is_probe_due(now) {
            self.checkup.on_synced(false, now);
        }
    }
}

impl Fixture {
    fn new(settings: u8) -> Result<Self, String> {
        let mut timing = Timing::default();
        timing.heartbeat_interval = INTERVAL;
        timing.set_report_interval(INTERVAL);
        timing.stuck_after = Duration::from_secs(1);
        timing.down_after = Duration::from_secs(6);
        validate_timing(&timing).map_err(|error| error.to_string())?;
        let mut goals = Goals::default();
        goals.replicas = 2 + usize::from(settings % 2);
        goals.min_shard_weight = 1000;
        goals.max_shard_weight = 10_000;
        let is_restoring = settings >= 224;
        Ok(Self {
            steward: Steward::new(goals, timing.clone(), Partitioning::Order).restoring(is_restoring),
            timing,
            at_rest: None,
            layout: Layout::default(),
            nodes: NODES.map(|id| (id, Node::new(id))).into(),
            cut_links: BTreeSet::new(),
            closed_at: BTreeMap::new(),
            pause: None,
            now: Time::ZERO,
        })
    }

    fn apply(&mut self, kind: u8, number: u8, u: &mut Unstructured<'_>) -> Checked {
        let id = NODES[usize::from(kind / 16) % NODES.len()];
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        match kind % 16 {
            0 => node.is_running = false,
            1 => node.restart(number, &self.layout, self.now)?,
            2 => node.has_hung_disk = true,
            3 => {
                let free = u64::from(number) * 200;
                node.space = Some(HostSpace::new(51_000 - free, free, 0, 100));
            }
            4 => {
                let link = (id, NODES[usize::from(number) % NODES.len()]);
                if link.0 != link.1 && !self.cut_links.remove(&link) {
                    self.cut_links.insert(link);
                }
            }
            5 => self.set_pause(id, number.is_multiple_of(2))?,
            6 => _ = any_request(id, u).map(|request| self.operate(request)),
            7 => self.grow_shard(number),
            8 => _ = self.layout.apply(&Change::SetVoters(vec![id])),
            9 | 10 => self.finish_moves(),
            _ => self.work(1 + u32::from(number % 32))?,
        }
        Ok(())
    }

    fn set_pause(&mut self, node: NodeId, is_on: bool) -> Checked {
        if !is_on {
            self.steward.resume(node);
            self.pause.take_if(|(holder, _)| *holder == node);
        } else if self.steward.pause(node, &self.layout).is_ok() {
            ensure(self.pauser().is_none_or(|holder| holder == node), ONE_PAUSE)?;
            self.pause = Some((node, self.now));
        }
        Ok(())
    }

    fn pauser(&self) -> Option<NodeId> {
        self.pause.filter(|(_, since)| self.now.since(*since) < LEASE).map(|(node, _)| node)
    }

    fn operate(&mut self, request: Request) {
        let changes = self.steward.resolve(request, &self.layout);
        let _refused = changes.iter().flatten().try_for_each(|change| self.layout.apply(change).map(drop));
    }

    fn grow_shard(&mut self, number: u8) {
        let middle = Key::ordered([number]);
        let Some(shard) = self.layout.shard(&middle) else { return };
        let measure = Measure::new(2, u64::from(number) * 50, (!number.is_multiple_of(4)).then_some(middle));
        let report = Change::Report { group: shard.group, shards: vec![(shard.range.clone(), measure)] };
        let _refused = self.layout.apply(&report);
    }

    fn finish_moves(&mut self) {
        for id in Vec::from_iter(self.layout.moves().map(|it| it.id)) {
            let _decided_already = self.layout.apply(&Change::Complete(id));
            let _refused = self.layout.apply(&Change::Forget(id));
        }
    }

    /// Lets time pass. Then the leader of the map reports, and submits its changes.
    fn work(&mut self, intervals: u32) -> Checked {
        let progress = self.pass(intervals)?;
        self.check_blame(&progress)?;
        // The third report names a link that was closed in two whole intervals. A restart would explain six more.
        if intervals >= 3 + 6 {
            self.check_detection(&progress)?;
        }
        let agenda = self.steward.agenda(&self.layout, &FOUNDERS.map(|id| (id, Status::Voter)));
        for change in agenda.changes(&mut self.at_rest) {
            match &change {
                Change::Move { .. } => ensure(self.pauser().is_none(), PAUSED)?,
                Change::CreateGroup { members, .. } if progress.shards > 0 => {
                    let is_hung = |node: &NodeId| progress.hindrances.contains(&Hindrance::HungDisk(*node));
                    ensure(!members.iter().any(is_hung), SOUND_MEMBERS)?;
                }
                _ => {}
            }
            let _refused = self.layout.apply(&change);
        }
        Ok(())
    }

    /// Lets time pass, and returns the progress as an operator receives it.
    fn pass(&mut self, intervals: u32) -> Result<Progress, String> {
        for _ in 0..intervals {
            self.now = self.now.after(INTERVAL);
            NODES.into_iter().try_for_each(|id| self.report(id))?;
            self.steward.on_tick(&self.layout);
        }
        let sent = self.steward.agenda(&self.layout, &FOUNDERS.map(|id| (id, Status::Voter))).progress();
        let answer = serde_json::to_vec(&Answer::of_progress(sent.clone()));
        let answer = answer.and_then(|bytes| serde_json::from_slice::<Answer>(&bytes));
        let text = answer.ok().and_then(Answer::into_progress).ok_or(EXPLAINED)?.to_string();
        ensure(sent.hindrances.iter().all(|it| text.contains(&it.to_string())), EXPLAINED)?;
        Ok(sent)
    }

    /// One interval of a node. Its calls reach the leader of the map, through a relay if necessary.
    fn report(&mut self, id: NodeId) -> Checked {
        let is_open = |to: NodeId| self.nodes[&to].is_running && !self.cut_links.contains(&(id, to));
        let links: BTreeMap<_, _> =
            NODES.into_iter().filter(|to| *to != id).map(|to| (to, is_open(to))).collect();
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.is_running) else { return Ok(()) };
        let closed = links.iter().filter(|(_, is_open)| !**is_open);
        self.closed_at.extend(closed.map(|(to, _)| ((id, *to), self.now)));

        if let Some(change) = node.profile.registration(&self.layout) {
            let _refused_after_its_removal = self.layout.apply(&change);
        }
        ensure(self.layout.node(id).is_none_or(|it| it.address == node.profile.info.address), REGISTERED)?;

        node.probe_disk(self.now);
        let unreachable = node.checkup.on_links(links.clone().into_iter());
        if let Some(relay) = node.checkup.relay(FOUNDERS[0], |_| true) {
            ensure(links[&relay], OPEN_RELAY)?;
            node.checkup.on_relay_failed();
        }
        let disk = node.checkup.proven_disk(node.saved.disk, &self.timing, self.now);
        self.steward.on_heartbeat(&self.layout, id, disk, None, Vec::new());
        let report = NodeReport {
            epoch: self.layout.epoch(),
            space: node.space,
            is_disk_failing: node.checkup.is_disk_failing(&self.timing, self.now),
            unreachable,
            led: self.layout.groups().filter(|(_, group)| group.leader == id).map(|(id, _)| id).collect(),
        };
        self.steward.on_report(id, report);
        Ok(())
    }

    fn check_blame(&self, progress: &Progress) -> Checked {
        let is_recent = |at: Option<Time>| at.is_some_and(|at| self.now.since(at) <= LEASE);
        for hindrance in &progress.hindrances {
            match *hindrance {
                Hindrance::HungDisk(node) => ensure(is_recent(self.nodes[&node].hung_at), REAL_FAULT)?,
                Hindrance::BrokenLink(one, other) => {
                    let closed = self.closed_at.get(&(one, other)).max(self.closed_at.get(&(other, one)));
                    ensure(is_recent(closed.copied()), REAL_FAULT)?;
                    ensure(is_heard(progress, one) && is_heard(progress, other), RUNNING_ENDS)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_detection(&self, progress: &Progress) -> Checked {
        let runs =
            |id| self.nodes[&id].is_running && self.layout.node(id).is_some() && is_heard(progress, id);
        for &(from, to) in self.cut_links.iter().filter(|(from, to)| runs(*from) && runs(*to)) {
            let link = Hindrance::BrokenLink(from.min(to), from.max(to));
            ensure(progress.hindrances.contains(&link), LINK_FOUND)?;
        }
        Ok(())
    }

    fn heal(&mut self) -> Checked {
        self.cut_links.clear();
        for node in self.nodes.values_mut() {
            node.restart(0, &self.layout, self.now)?;
        }
        // The leader must first mark the nodes as up.
        self.work(1)?;
        let is_blame = |hindrance: &Hindrance| {
            matches!(
                hindrance,
                Hindrance::HungDisk(_)
                    | Hindrance::BrokenLink(..)
                    | Hindrance::Probation(_)
                    | Hindrance::Unreliable(_)
            )
        };
        Ok(ensure(!self.pass(HEALING_INTERVALS)?.hindrances.iter().any(is_blame), FORGIVEN)?)
    }
}

fn is_heard(progress: &Progress, node: NodeId) -> bool {
    !progress.silent.contains(&node) && !progress.down.contains(&node)
}
