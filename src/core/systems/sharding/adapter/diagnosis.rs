//! How the leader of the map infers partial (gray) failures from the nodes' reports: broken links, flapping
//! nodes, groups without a leader, and full disks. Safety depends on none of these conclusions.
//!
//! We do not mark a partly failed node as down, because a group may need it for the majority that moves its
//! shards away. Instead, the node is put on *probation*, and receives no new shards. If its failures add up
//! to the repair delay, it is *unreliable*, and the planner moves its shards away.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Hindrance, NodeReport, Timing};
use crate::id::{GroupId, NodeId};
use crate::replicated::adapter::allowance::HostSpace;
use crate::sharding::{Goals, GroupInfo, Layout};

/// The planner ignores a node's disk space while at least half of it is free, and the free space can hold
/// this many shards of the maximum size.
const AMPLE_SHARDS: u64 = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Diagnosis {
    /// The last report of each node, and its age.
    reports: BTreeMap<NodeId, (NodeReport, Duration)>,
    pub(super) records: BTreeMap<NodeId, Record>,
    /// Each pair of running nodes where the first reports that it cannot reach the second, and how long it
    /// has reported that.
    complaints: BTreeMap<(NodeId, NodeId), Duration>,
    /// The `complaints` that have lasted long enough to count as broken links.
    broken: BTreeSet<(NodeId, NodeId)>,
    /// For how long each group has had no leader.
    leaderless: BTreeMap<GroupId, Duration>,
}

/// The recent failures of one node. We delete the record once the node has worked without failure for
/// `Timing::longest_probation`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Record {
    /// The total time for which the node has been failing.
    failed: Duration,
    /// The time since the node last failed.
    sound: Duration,
}

impl Diagnosis {
    pub(super) fn on_report(&mut self, node: NodeId, report: NodeReport) {
        self.reports.insert(node, (report, Duration::ZERO));
    }

    /// One heartbeat interval has passed. `silent` includes the nodes that are down.
    pub(super) fn on_tick(&mut self, layout: &Layout, silent: &[NodeId], timing: &Timing) {
        let interval = timing.heartbeat_interval;
        self.reports.retain(|node, (_, age)| {
            *age = age.saturating_add(interval);
            *age <= timing.lease() && layout.node(*node).is_some()
        });
        let runs = |node: &NodeId| layout.node(*node).is_some() && !silent.contains(node);
        let links =
            self.reports.iter().flat_map(|(from, (it, _))| it.unreachable.iter().map(|to| (*from, *to)));
        let age =
            |link| self.complaints.get(&link).map_or(Duration::ZERO, |age| age.saturating_add(interval));
        self.complaints =
            links.filter(|(from, to)| runs(from) && runs(to)).map(|link| (link, age(link))).collect();
        // When a node restarts, its peers need time to reconnect and to send new reports. Wait that long
        // before we treat a complaint as a broken link.
        let patience = timing.attempt_timeout(0).saturating_add(timing.report_interval.saturating_mul(2));
        self.broken =
            self.complaints.iter().filter(|(_, age)| **age >= patience).map(|(link, _)| *link).collect();

        let longer =
            |group| self.leaderless.get(&group).copied().unwrap_or_default().saturating_add(interval);
        let leaderless = layout.groups().filter(|(id, group)| !self.may_have_leader(*id, group, silent));
        self.leaderless = leaderless.map(|(id, _)| (id, longer(id))).collect();

        let mut failing = self.culprits();
        failing.extend(silent);
        failing.extend(self.reports.iter().filter(|(_, (it, _))| it.is_disk_failing).map(|(node, _)| *node));
        self.update_records(layout, &failing, timing);
    }

    /// The nodes on probation, which receive no new shards. A node stays on probation until it has worked for
    /// as long as it had failed, or until its record expires.
    pub(super) fn on_probation(&self) -> impl Iterator<Item = NodeId> {
        self.records.iter().filter(|(_, record)| record.sound < record.failed).map(|(node, _)| *node)
    }

    /// The nodes whose failures add up to more than `delay`.
    pub(super) fn unreliable(&self, delay: Duration) -> impl Iterator<Item = NodeId> {
        self.records.iter().filter(move |(_, record)| record.failed > delay).map(|(node, _)| *node)
    }

    /// The groups that have had no leader for `stuck_after`.
    pub(super) fn leaderless(&self, timing: &Timing) -> impl Iterator<Item = GroupId> {
        let patience = timing.stuck_after.max(timing.lease());
        self.leaderless.iter().filter(move |(_, time)| **time > patience).map(|(group, _)| *group)
    }

    /// The disk space of the nodes that may run short. We subtract the shards that have changed since each
    /// node's report, because they may have arrived there in the meantime.
    pub(super) fn spaces(&self, layout: &Layout, goals: &Goals) -> BTreeMap<NodeId, HostSpace> {
        let ample = goals.max_shard_weight.saturating_mul(AMPLE_SHARDS);
        let estimate = |node: NodeId, report: &NodeReport| {
            let mut space = report.space.filter(|space| space.room < ample.max(space.capacity / 2))?;
            let groups = layout.groups().filter(|(_, group)| group.members.contains(&node));
            let shards = groups.flat_map(|(id, _)| layout.shards_of(id));
            for shard in shards.filter(|shard| shard.epoch > report.epoch) {
                space.room = space.room.saturating_sub(shard.weight);
                space.move_room = space.move_room.saturating_sub(shard.weight);
            }
            Some((node, space))
        };
        self.reports.iter().filter_map(|(node, (report, _))| estimate(*node, report)).collect()
    }

    /// The disk and link faults to show to an operator.
    pub(super) fn hindrances(&self) -> Vec<Hindrance> {
        let pairs: BTreeSet<_> = self.broken.iter().map(|&(from, to)| (from.min(to), from.max(to))).collect();
        let disks = self.reports.iter().filter_map(|(&node, (report, _))| match report.space {
            _ if report.is_disk_failing => Some(Hindrance::HungDisk(node)),
            Some(space) if space.is_full => Some(Hindrance::DiskFull(node)),
            Some(space) if space.is_short() => Some(Hindrance::LowSpace(node)),
            _ => None,
        });
        disks.chain(pairs.into_iter().map(|(one, other)| Hindrance::BrokenLink(one, other))).collect()
    }

    /// Whether the group may have a leader: a majority of its members runs, and one of them reports that it
    /// leads. A running member without a report also counts, because earlier releases send none.
    fn may_have_leader(&self, id: GroupId, group: &GroupInfo, silent: &[NodeId]) -> bool {
        let running = || group.members.iter().filter(|node| !silent.contains(node));
        running().count() > group.members.len() / 2
            && running().any(|node| self.reports.get(node).is_none_or(|(report, _)| report.led.contains(&id)))
    }

    /// Chooses a small set of nodes that covers all broken links, by repeatedly blaming the node that the
    /// most others cannot reach. The choice depends only on the links, so a new leader of the map blames the
    /// same nodes and moves no further data.
    fn culprits(&self) -> BTreeSet<NodeId> {
        let mut links = self.broken.clone();
        let mut culprits = BTreeSet::new();
        loop {
            let mut complaints = BTreeMap::<NodeId, usize>::new();
            for (_, to) in &links {
                *complaints.entry(*to).or_default() += 1;
            }
            let Some((worst, _)) = complaints.into_iter().max_by_key(|(node, count)| (*count, *node)) else {
                return culprits;
            };
            links.retain(|(from, to)| *from != worst && *to != worst);
            culprits.insert(worst);
        }
    }

    fn update_records(&mut self, layout: &Layout, failing: &BTreeSet<NodeId>, timing: &Timing) {
        let interval = timing.heartbeat_interval;
        let longest = timing.longest_probation(layout);
        for node in failing {
            self.records.entry(*node).or_default();
        }
        self.records.retain(|id, record| {
            let Some(node) = layout.node(*id).filter(|_| !layout.is_in_maintenance(*id)) else {
                return false;
            };
            if node.is_down {
                // Hold the record of a down node at a value below the repair delay. If the node returns, it
                // is then on probation but not unreliable, so it keeps the replicas that it still has.
                *record = Record { failed: longest / 2, sound: Duration::ZERO };
            } else if failing.contains(id) {
                *record = Record { failed: record.failed.saturating_add(interval), sound: Duration::ZERO };
            } else {
                record.sound = record.sound.saturating_add(interval);
            }
            record.sound < longest
        });
    }
}
