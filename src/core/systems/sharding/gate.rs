//! Cluster identity: lets the nodes of two sharded clusters reject each other, even if they were configured
//! with the same cluster id and the same node ids.
//!
//! The identity is the random number that the map's Raft group has drawn. Every message carries the sender's
//! [`Origin`]: its random disk id, and the identity if it knows it. Until both sides know the identity, a
//! sender counts as a member only if the layout lists its disk id.
//!
//! Nodes of an earlier release send no origin, so we have to admit such messages during an upgrade. To find
//! out when that is over, a node runs a *survey*: it asks all other nodes for any answer. Once each has sent
//! an origin, the gate is *sealed*, and rejects messages without one from then on.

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
    /// The disk id of each node in our latest layout.
    disks: BTreeMap<NodeId, u64>,
    /// The nodes from which the current survey still awaits a message with an origin. `None` if no survey is
    /// running.
    awaited: Option<BTreeSet<NodeId>>,
}

/// The durable part of a [`Gate`], which a node saves together with its layout.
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
    /// The sender may be a new node of this cluster. It may read the layout. It may also send Raft messages
    /// to the map's group, because Raft checks their cluster identity itself.
    Unproven,
    /// It belongs to another cluster.
    Stranger,
}

impl Gate {
    /// Creates the gate when node `me` starts. Pass the node's saved layout to [`on_layout`](Self::on_layout)
    /// next.
    #[must_use]
    pub const fn new(me: NodeId, disk: u64, is_founder: bool, affiliation: Affiliation) -> Self {
        Self { me, disk, is_founder, affiliation, disks: BTreeMap::new(), awaited: None }
    }

    /// The origin to attach to every message that this node sends.
    #[must_use]
    pub const fn origin(&self) -> Origin {
        Origin::new(self.disk, self.affiliation.identity)
    }

    /// The state to save with the layout, and to pass to `new` after a restart.
    #[must_use]
    pub const fn affiliation(&self) -> Affiliation {
        self.affiliation
    }

    /// Decides whether the sender of a message belongs to our cluster. If it proves that it does, and we do
    /// not know the cluster's identity yet, we adopt the one in its origin.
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

    /// Like `admit`, for the answer to one of our own calls. A node that knows neither an identity nor a
    /// layout has nothing to check against, so it trusts the answer. If it is joining, it also adopts that
    /// answer's identity. A founder does not, because its own map will provide the identity.
    pub fn admit_answer(&mut self, from: NodeId, origin: Option<Origin>) -> Standing {
        if !self.is_blank() {
            return self.admit(from, origin);
        }
        if !self.is_founder {
            self.learn(origin.and_then(|origin| origin.cluster));
        }
        Standing::Member
    }

    /// Whether this node is a founder that has learned neither an identity nor a layout from its own replica
    /// of the map. It cannot tell yet whether a layout from another node belongs to its cluster.
    #[must_use]
    pub fn awaits_own_map(&self) -> bool {
        self.is_founder && self.is_blank()
    }

    /// Whether we may adopt a layout update from an admitted sender. Until the gate is sealed, a sender
    /// without an origin is admitted unchecked, and could be from another cluster. So we accept a whole
    /// layout only if it shares a node and its disk id with the layout that we have, if any.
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

    /// Sets the cluster's identity, unless we already know it. Pass the identity of this node's replica of
    /// the map only after that replica has applied an entry, because a new leader can replace it until then.
    pub fn learn(&mut self, identity: Option<u64>) {
        self.affiliation.identity = self.affiliation.identity.or(identity);
    }

    /// Records the disk ids of a layout that the node has adopted.
    pub fn on_layout(&mut self, layout: &Layout) {
        self.disks = layout.nodes().map(|(id, node)| (id, node.disk)).collect();
    }

    /// Starts a survey (see the module header), and returns the nodes that the caller should probe. `layout`
    /// must be current. Answers to earlier surveys no longer count, because a node may have been downgraded
    /// since.
    pub fn survey(&mut self, layout: &Layout) -> BTreeSet<NodeId> {
        // Until the first shards exist, some founders may be missing from the layout, and the survey would
        // overlook them.
        let is_due = !self.affiliation.is_sealed && layout.shard_count() > 0;
        self.awaited = is_due.then(|| layout.nodes().map(|(id, _)| id).filter(|id| *id != self.me).collect());
        self.seal();
        self.awaited.clone().unwrap_or_default()
    }

    /// Whether our latest layout lists `node`.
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
