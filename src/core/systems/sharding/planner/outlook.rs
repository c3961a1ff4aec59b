//! `Outlook`: facts that the planner must respect but that are not in the layout, such as failing nodes and
//! free disk space. The leader of the map collects them from heartbeats and reports.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::id::{GroupId, NodeId};
use crate::replicated::adapter::allowance::HostSpace;
use crate::sharding::{KeyRange, Shard};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::systems::sharding) struct Outlook {
    /// Nodes that keep their replicas but must not receive new ones, for example because they have just
    /// failed. While there are any, the planner only repairs and does not balance.
    pub(in crate::systems::sharding) avoided: BTreeSet<NodeId>,
    /// Groups that cannot take part in a move now, because they have no leader or have just given up a move,
    /// even if the layout shows a majority of their members as up.
    pub(in crate::systems::sharding) blocked: BTreeSet<GroupId>,
    /// The disk space of the nodes that may run short. A node that is not listed has enough.
    pub(in crate::systems::sharding) spaces: BTreeMap<NodeId, HostSpace>,
    /// Shards whose last move failed because of their own keys or values, the oldest failure first.
    pub(in crate::systems::sharding) deferred: Vec<KeyRange>,
}

/// Why a node would receive a shard.
#[derive(Clone, Copy)]
pub(super) enum Need {
    /// The node is also a member of the source group, so it will free as much space as it receives.
    Rewrite,
    Repair,
    Balance,
}

impl Outlook {
    pub(super) fn accepts(&self, node: NodeId, bytes: u64, need: Need) -> bool {
        let fits = |space: &HostSpace| match need {
            Need::Rewrite => space.move_room > bytes,
            Need::Repair => !space.is_full && space.room > bytes,
            // Balancing must leave a quarter of the capacity free. Shards are moved off a full node, and
            // without this margin we would move them straight back.
            Need::Balance => !space.is_full && space.room.saturating_sub(bytes) > space.capacity / 4,
        };
        !self.avoided.contains(&node) && self.spaces.get(&node).is_none_or(fits)
    }

    /// The position of `shard` in `deferred`. Within a group, only the shards with the lowest value may move.
    /// `None` sorts first, so shards that have not failed go before those that have, which then take turns.
    pub(super) fn turn(&self, shard: &Shard) -> Option<usize> {
        self.deferred.iter().rposition(|range| *range == shard.range)
    }

    pub(super) fn is_full(&self, node: NodeId) -> bool {
        self.spaces.get(&node).is_some_and(|space| space.is_full)
    }
}
