//! How a node joins its cluster and follows the map: registration, heartbeats, and the refusal of a node that does not fit.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::rescue::awaits_restore;
use super::{Call, Contacts, MapCall, News, Objection, Saved, Timing};
use crate::id::{GroupId, NodeId};
use crate::sharding::gate::{Gate, Standing};
use crate::sharding::{Change, Layout, LayoutUpdate, MapCommand, NodeInfo, Partitioning, Router};
use crate::time::Time;

/// What a node knows about itself at its start.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Profile {
    pub id: NodeId,
    /// This node, as the layout should describe it.
    pub info: NodeInfo,
    pub partitioning: Partitioning,
    /// The nodes of the setup, and their addresses.
    pub seeds: BTreeMap<NodeId, Arc<str>>,
    /// Whether the saved layout had this node at the start. If not, it must check for a [`misfit`](Self::misfit).
    pub was_member: bool,
    is_founder: bool,
}

impl Profile {
    pub fn new(
        id: NodeId,
        info: NodeInfo,
        partitioning: Partitioning,
        seeds: BTreeMap<NodeId, Arc<str>>,
        saved: &Saved,
    ) -> Self {
        Self {
            id,
            info: info.disk(saved.disk),
            partitioning,
            seeds,
            was_member: saved.layout.node(id).is_some(),
            is_founder: !saved.founders.is_empty(),
        }
    }

    /// The change that adds this node to the layout, or updates its description. `None` if the layout has it already.
    pub fn registration(&self, layout: &Layout) -> Option<Change> {
        let own = &self.info;
        let is_registered = layout.node(self.id).is_some_and(|node| {
            (node.disk, &node.address, &node.domain, &node.label)
                == (own.disk, &own.address, &own.domain, &own.label)
        });
        (!is_registered).then(|| Change::AddNode { id: self.id, node: own.clone() })
    }

    /// Why the node must stop if the map has refused its registration. A member that has left learns that from the layout.
    pub fn on_refused_registration(&self) -> Option<Objection> {
        (!self.was_member).then_some(Objection::IdInUse(self.id))
    }

    /// Whether the layout has this node, and an owner for every key.
    pub fn is_ready(&self, layout: &Layout) -> bool {
        let is_founded = layout.shard_count() > 0 && layout.moves().all(|it| it.from.is_some());
        is_founded && !awaits_restore(layout) && self.registration(layout).is_none()
    }

    /// Why a new node must not add itself. A false founder has a map of its own, so it could never vote in the real one.
    pub fn misfit(&self, layout: &Layout) -> Option<Objection> {
        // The first shards wait for all founders.
        let is_late =
            layout.shard_count() > 0 && layout.node(self.id).is_none() && !layout.is_removed(self.id);
        let not_joining = (self.is_founder && is_late).then_some(Objection::NotJoining(self.id));
        self.other_partitioning(layout).or(not_joining)
    }

    /// Why a founder must stop that has received `layout` before it has met its own map: that cluster was founded without its disk.
    fn exclusion(&self, layout: &Layout) -> Option<Objection> {
        let node = layout.node(self.id);
        if node.is_some_and(|node| node.disk == self.info.disk) {
            return None;
        }
        let is_taken = node.is_some() || layout.is_removed(self.id);
        (self.other_partitioning(layout))
            .or(is_taken.then_some(Objection::IdInUse(self.id)))
            .or((layout.shard_count() > 0).then_some(Objection::NotJoining(self.id)))
    }

    fn other_partitioning(&self, layout: &Layout) -> Option<Objection> {
        let own = self.partitioning;
        let cluster = layout.partitioning();
        (layout.shard_count() > 0 && own != cluster).then_some(Objection::OtherPartitioning { own, cluster })
    }
}

/// Whether this node serves `call`. A new node needs the layout and the identity before it can prove that it is a member.
pub fn may_call(from: NodeId, standing: Standing, call: &Call, gate: &Gate) -> bool {
    match (standing, call) {
        (Standing::Member, _)
        | (Standing::Unproven, Call::Map(MapCall::Follow { .. } | MapCall::Progress)) => true,
        // A map without an identity must still accept new nodes.
        (Standing::Unproven, Call::Map(MapCall::Command(MapCommand::Change(Change::AddNode { .. })))) => {
            gate.affiliation().identity.is_none() && !gate.knows(from)
        }
        _ => false,
    }
}

/// The state of a node between its heartbeats to the map.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    /// The replicas of this node that have halted, and when they were listed.
    halted: Vec<GroupId>,
    listed: Time,
    /// When the gate's last survey began.
    surveyed: Option<Time>,
}

/// What a node does with the answer to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reaction {
    /// Adopt the layout, and then call [`Follower::survey`]. The node `is_invited` if it should create a replica of the map.
    Adopt { update: LayoutUpdate, is_invited: bool },
    /// Wait for one interval. If a node is named, report that it belongs to another cluster.
    Ignore(Option<NodeId>),
    /// Stop the node.
    Stop(Objection),
}

impl Follower {
    pub const fn new(now: Time) -> Self {
        Self { halted: Vec::new(), listed: now, surveyed: None }
    }

    /// The halted replicas for the next heartbeat. `list` inspects all replicas, so it is called once in a report interval.
    pub fn halted(
        &mut self,
        timing: &Timing,
        now: Time,
        list: impl FnOnce() -> Vec<GroupId>,
    ) -> Vec<GroupId> {
        if now.since(self.listed) >= timing.report_interval {
            self.halted = list();
            self.listed = now;
        }
        self.halted.clone()
    }

    /// Judges the answer to a heartbeat.
    pub fn on_news(news: News, profile: &Profile, gate: &Gate, contacts: &mut Contacts) -> Reaction {
        if gate.admits_update(&news.update) {
            contacts.set_silent(&news.silent);
            return Reaction::Adopt { update: news.update, is_invited: news.is_invited };
        }
        if !gate.awaits_own_map() {
            return Reaction::Ignore(contacts.distrust_leader());
        }
        // The founder has no layout yet, so the update is complete.
        let mut router = Router::default();
        router.update(news.update);
        profile.exclusion(router.layout()).map_or(Reaction::Ignore(None), Reaction::Stop)
    }

    /// The nodes to [probe](super::Note::probe). A survey begins only after the answers to the last one were due.
    pub fn survey(
        &mut self,
        gate: &mut Gate,
        layout: &Layout,
        timing: &Timing,
        now: Time,
    ) -> BTreeSet<NodeId> {
        if self.surveyed.is_some_and(|at| now.since(at) < timing.attempt_timeout(0)) {
            return BTreeSet::new();
        }
        self.surveyed = (layout.shard_count() > 0).then_some(now);
        gate.survey(layout)
    }
}
