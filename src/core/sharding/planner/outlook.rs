//! What the leader of the map knows beyond the layout, and the planner must respect.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::id::{GroupId, NodeId};
use crate::replicated::allowance::HostSpace;
use crate::sharding::{KeyRange, Shard};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::sharding) struct Outlook {
    /// The nodes that retain their replicas, and receive no new ones. Balancing waits for them, and repairs do not.
    pub(in crate::sharding) avoided: BTreeSet<NodeId>,
    /// The groups that cannot take part in a move now, although a majority of their members is not down.
    pub(in crate::sharding) blocked: BTreeSet<GroupId>,
    /// The disks whose space is not ample.
    pub(in crate::sharding) spaces: BTreeMap<NodeId, HostSpace>,
    /// The shards whose own content has obstructed their move, in the order of those attempts.
    pub(in crate::sharding) deferred: Vec<KeyRange>,
}

/// Why a node would receive a shard.
#[derive(Clone, Copy)]
pub(super) enum Need {
    /// It is a member of the source too, so it frees as much as it receives.
    Rewrite,
    Repair,
    Balance,
}

impl Outlook {
    pub(super) fn accepts(&self, node: NodeId, bytes: u64, need: Need) -> bool {
        let fits = |space: &HostSpace| match need {
            Need::Rewrite => space.move_room > bytes,
            Need::Repair => !space.is_full && space.room > bytes,
            // Shards leave a full node. With this gap, they do not return at once.
            Need::Balance => !space.is_full && space.room.saturating_sub(bytes) > space.capacity / 4,
        };
        !self.avoided.contains(&node) && self.spaces.get(&node).is_none_or(fits)
    }

    /// Among the shards of a group, only those with the lowest turn may move.
    pub(super) fn turn(&self, shard: &Shard) -> Option<usize> {
        self.deferred.iter().rposition(|range| *range == shard.range)
    }

    pub(super) fn is_full(&self, node: NodeId) -> bool {
        self.spaces.get(&node).is_some_and(|space| space.is_full)
    }
}
