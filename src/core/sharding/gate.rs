//! Cluster identity: the nodes of two sharded clusters reject each other, although their cluster ids and node ids are equal.
//!
//! The identity is that of the map's Raft group. A node shows it in its [`Origin`], together with its random disk id. Until both
//! sides know the identity, the disk ids in the layout prove who is a member.
//!
//! Nodes of an earlier release show no origin. They are admitted until the gate is *sealed*: all nodes have shown one.

use alloc::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::map::Update;
use super::{Layout, LayoutUpdate};
use crate::id::NodeId;
use crate::machine::Origin;

/// Decides which senders belong to the cluster of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Gate {
    me: NodeId,
    disk: u64,
    is_founder: bool,
    affiliation: Affiliation,
    /// The disk of each node in the layout.
    disks: BTreeMap<NodeId, u64>,
    /// The nodes that have shown no origin in the current survey. `None` without a survey.
    awaited: Option<BTreeSet<NodeId>>,
}

/// What a node saves of its [`Gate`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Affiliation {
    /// The identity of the cluster. It never changes.
    pub identity: Option<u64>,
    /// Whether senders without an origin are rejected.
    pub is_sealed: bool,
}

/// The relation of a sender to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a driver must handle each")]
pub enum Standing {
    /// It belongs to the cluster.
    Member,
    /// It may be a new node. It may read the layout, and send Raft messages to the map, which checks them itself.
    Unproven,
    /// It belongs to another cluster.
    Stranger,
}

impl Gate {
    /// The gate of node `me` at its start. Pass its saved layout to [`on_layout`](Self::on_layout).
    #[must_use]
    pub const fn new(me: NodeId, disk: u64, is_founder: bool, affiliation: Affiliation) -> Self {
        Self { me, disk, is_founder, affiliation, disks: BTreeMap::new(), awaited: None }
    }

    /// What each message of this node carries.
    #[must_use]
    pub const fn origin(&self) -> Origin {
        Origin::new(self.disk, self.affiliation.identity)
    }

    /// What to save with the layout.
    #[must_use]
    pub const fn affiliation(&self) -> Affiliation {
        self.affiliation
    }

    /// Judges the sender of a message, and learns the identity from a proven member.
    pub fn admit(&mut self, from: NodeId, origin: Option<Origin>) -> Standing {
        let Some(origin) = origin else {
            return if self.affiliation.is_sealed { Standing::Stranger } else { Standing::Member };
        };
        match self.affiliation.identity.zip(origin.cluster) {
            Some((own, shown)) if own != shown => return Standing::Stranger,
            None if self.disks.get(&from) != Some(&origin.store) => return Standing::Unproven,
            _ => {}
        }
        self.learn(origin.cluster);
        if let Some(awaited) = &mut self.awaited {
            awaited.remove(&from);
        }
        self.seal();
        Standing::Member
    }

    /// Judges the answer to a call of this node. A node that joins takes the identity of the first such answer.
    pub fn admit_answer(&mut self, from: NodeId, origin: Option<Origin>) -> Standing {
        if !self.is_blank() {
            return self.admit(from, origin);
        }
        if !self.is_founder {
            self.learn(origin.and_then(|origin| origin.cluster));
        }
        Standing::Member
    }

    /// Whether this is a founder that has not met its own map yet. Any layout that it receives may be another cluster's.
    #[must_use]
    pub fn awaits_own_map(&self) -> bool {
        self.is_founder && self.is_blank()
    }

    /// Whether a layout from an admitted sender may be adopted. Before the seal, that sender may have shown no origin.
    #[must_use]
    pub fn admits_update(&self, update: &LayoutUpdate) -> bool {
        match &update.0 {
            _ if self.awaits_own_map() => false,
            Update::Whole(layout) if !self.affiliation.is_sealed && !self.disks.is_empty() => {
                layout.nodes().any(|(id, node)| self.disks.get(&id) == Some(&node.disk))
            }
            _ => true,
        }
    }

    /// Sets the identity, unless the node has one. Pass that of its replica of the map, once that has applied an entry.
    pub fn learn(&mut self, identity: Option<u64>) {
        self.affiliation.identity = self.affiliation.identity.or(identity);
    }

    /// The node has adopted a layout.
    pub fn on_layout(&mut self, layout: &Layout) {
        self.disks = layout.nodes().map(|(id, node)| (id, node.disk)).collect();
    }

    /// Begins a survey of a current layout, and returns the nodes from which to request any answer. Earlier answers no longer
    /// count, since a node may have been downgraded.
    pub fn survey(&mut self, layout: &Layout) -> BTreeSet<NodeId> {
        // The first shards wait for all founders.
        let is_due = !self.affiliation.is_sealed && layout.shard_count() > 0;
        self.awaited = is_due.then(|| layout.nodes().map(|(id, _)| id).filter(|id| *id != self.me).collect());
        self.seal();
        self.awaited.clone().unwrap_or_default()
    }

    /// Whether the adopted layout has `node`.
    pub(super) fn knows(&self, node: NodeId) -> bool {
        self.disks.contains_key(&node)
    }

    fn seal(&mut self) {
        if self.affiliation.identity.is_some() && self.awaited.as_ref().is_some_and(BTreeSet::is_empty) {
            self.affiliation.is_sealed = true;
        }
    }

    fn is_blank(&self) -> bool {
        self.affiliation.identity.is_none() && self.disks.is_empty()
    }
}
