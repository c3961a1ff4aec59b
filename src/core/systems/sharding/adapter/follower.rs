//! How a node joins its cluster and keeps its layout up to date: it registers itself with the map and sends
//! heartbeats. It stops if it turns out not to belong to the cluster.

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
    /// The nodes that are listed in this node's configuration, with their addresses.
    pub seeds: BTreeMap<NodeId, Arc<str>>,
    /// Whether the saved layout already listed this node when it started. If not, the node must check
    /// [`misfit`](Self::misfit) before it registers.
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

    /// Called when the map has rejected our registration. A new node must stop, because its id is taken. A
    /// former member gets `None`: it learns from the layout whether it was removed.
    pub fn on_refused_registration(&self) -> Option<Objection> {
        (!self.was_member).then_some(Objection::IdInUse(self.id))
    }

    /// Whether the layout has this node, and an owner for every key.
    pub fn is_ready(&self, layout: &Layout) -> bool {
        let is_founded = layout.shard_count() > 0 && layout.moves().all(|it| it.from.is_some());
        is_founded && !awaits_restore(layout) && self.registration(layout).is_none()
    }

    /// The reason why a new node must not add itself to this layout, if there is one. A node that was wrongly
    /// created as a founder has a map of its own, so it could never vote in the real one.
    pub fn misfit(&self, layout: &Layout) -> Option<Objection> {
        // The first shards are created only after all founders have registered. So if there are shards and
        // the layout has never listed us, we are not one of this cluster's founders.
        let is_late =
            layout.shard_count() > 0 && layout.node(self.id).is_none() && !layout.is_removed(self.id);
        let not_joining = (self.is_founder && is_late).then_some(Objection::NotJoining(self.id));
        self.other_partitioning(layout).or(not_joining)
    }

    /// For a founder that receives `layout` from another node before its own map has produced one. Returns
    /// the reason to stop if the layout shows that the cluster was founded without this node's disk.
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

/// Whether we serve `call` from a sender with this `standing`. A new node can prove its membership only after
/// it has learned the cluster's identity, so an unproven sender may read the layout and the progress.
pub fn may_call(from: NodeId, standing: Standing, call: &Call, gate: &Gate) -> bool {
    match (standing, call) {
        (Standing::Member, _)
        | (Standing::Unproven, Call::Map(MapCall::Follow { .. } | MapCall::Progress)) => true,
        // If our cluster has no identity, a new node cannot prove its membership at all. Let it register
        // anyway, provided that its id is not in the layout.
        (Standing::Unproven, Call::Map(MapCall::Command(MapCommand::Change(Change::AddNode { .. })))) => {
            gate.affiliation().identity.is_none() && !gate.knows(from)
        }
        _ => false,
    }
}

/// The state of a node between its heartbeats to the map.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    /// A cached list of this node's halted replicas, and the time at which we computed it.
    halted: Vec<GroupId>,
    listed: Time,
    /// When we last started a survey of the other nodes' origins (see `gate.rs`).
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

    /// The halted replicas to report in the next heartbeat. `list` has to inspect every replica, so we call
    /// it at most once per report interval and cache the result.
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

    /// Decides what to do with the answer to a heartbeat. We adopt its layout only if the gate accepts it as
    /// our cluster's.
    pub fn on_news(news: News, profile: &Profile, gate: &Gate, contacts: &mut Contacts) -> Reaction {
        if gate.admits_update(&news.update) {
            contacts.set_silent(&news.silent);
            return Reaction::Adopt { update: news.update, is_invited: news.is_invited };
        }
        if !gate.awaits_own_map() {
            return Reaction::Ignore(contacts.distrust_leader());
        }
        // We are a founder without a layout, so our heartbeat asked for everything since epoch 0. Applying
        // the update to an empty router therefore yields the sender's whole layout.
        let mut router = Router::default();
        router.update(news.update);
        profile.exclusion(router.layout()).map_or(Reaction::Ignore(None), Reaction::Stop)
    }

    /// Starts a survey of the other nodes' origins (see `gate.rs`), and returns the nodes to
    /// [probe](super::Note::probe). A new survey discards the answers to the previous one, so we first give
    /// those one attempt timeout to arrive.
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
