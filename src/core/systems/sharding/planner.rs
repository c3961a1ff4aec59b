//! The planner: load balancing and replica placement, as a pure function from a [`Layout`] to changes of the map.

// | file | concern |
// |---|---|
// | `loads.rs` | the nodes: their loads, their even shares, and failure domains |
// | `outlook.rs` | failing nodes and groups, and free space |
// | `shapes.rs` | splits and merges |
// | `placement.rs` | the groups: moves, new and retired groups, and leaders |

mod loads;
mod outlook;
mod placement;
mod shapes;

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::{Change, Layout, Partitioning, Shard};
use crate::config::tuning;
use crate::id::{GroupId, NodeId};
pub(super) use outlook::Outlook;
use placement::Placement;

/// A weight in bytes. The type is wide and signed, because we compute sums, differences and squares.
type Weight = i128;

/// Caps `Goals::slot_weight` at the same value at which the map caps the weight of a shard, so that the
/// square of a load cannot overflow.
const SLOT_WEIGHT_MAX: u64 = 1 << 40;

/// Computes the next changes toward `goals`. Apply them in order, skip any that the map refuses, and plan again when the
/// layout has changed. The cluster is at rest when there is neither a change nor a move.
///
/// A node is *up* if it is neither down nor draining. Its *load* is the weight of all shards of its groups. In order of priority:
///
/// 1. **Repair.** Shards leave a group that has a member which is not up, too few members, or more members in one failure
///    domain than necessary. No shard moves to a smaller group.
/// 2. **Balance.** Shards move until the load of each node is within the tolerance of its even share.
/// 3. **Leaders.** Preferred leaders change so that nodes lead similar weights. No data is copied for this alone.
///
/// While [balancing is off](Change::SetBalancing), it only repairs and retires groups, and neither splits nor merges.
///
/// A move copies the shard to all members of the destination, so it costs the same however many replicas change. The planner
/// therefore changes all replicas of a shard at once, and first makes the moves that help the most nodes. It creates a group only
/// if no existing one is nearly as good, and retires empty groups. A node imports one shard at a time.
///
/// # Why it comes to rest
/// A repair lowers the number of misplaced shards. A balancing move misplaces none, and lowers the sum of a convex cost of each
/// load's distance from its tolerated range. A change of a leader affects neither, and lowers the sum of the squares of the led
/// weights. Moves in flight count as done. A shard is split above a limit, and a merged one has at most a quarter of that weight.
///
/// ```
/// use quorate::id::{GroupId, NodeId};
/// use quorate::sharding::{Change, Goals, Layout, NodeInfo, Partitioning, Shortfall, plan};
///
/// let mut layout = Layout::default();
/// layout.apply(&Change::AddNode { id: NodeId(1), node: NodeInfo::new("db1:7000") })?;
/// layout.apply(&Change::CreateGroup { id: GroupId(1), members: vec![NodeId(1)] })?;
/// layout.apply(&Change::Found { partitioning: Partitioning::Slots, groups: vec![GroupId(1)] })?;
///
/// let plan = plan(&layout, &Goals::default());
/// assert_eq!(plan.shortfalls, [Shortfall::TooFewNodes { up: 1, needed: 3 }]);
/// # Ok::<(), quorate::sharding::MapError>(())
/// ```
#[must_use]
pub fn plan(layout: &Layout, goals: &Goals) -> Plan {
    plan_with(layout, goals, &Outlook::default()).0
}

/// Like [`plan`], but also respects `outlook`. Additionally returns the groups whose shards must move out but
/// have no possible destination.
pub(super) fn plan_with(layout: &Layout, goals: &Goals, outlook: &Outlook) -> (Plan, Vec<GroupId>) {
    // A new cluster creates its first groups before `Change::Found` gives them shards. Plan nothing until
    // then, because we would retire them as empty.
    if layout.shard_count() == 0 {
        return Default::default();
    }
    let scale = Scale::new(layout, goals);
    let mut placement = Placement::new(layout, goals, outlook, scale);
    let (mut changes, settled) = if layout.is_balancing() {
        shapes::reshape(layout, scale, goals.split_above(placement.mean_load()))
    } else {
        (Vec::new(), layout.shards().collect())
    };
    placement.offer(&settled);
    let (shortfalls, unplaced) =
        placement.run(layout.is_balancing() && outlook.avoided.is_empty(), &mut changes);
    (Plan { changes, shortfalls }, unplaced)
}

/// The least loaded nodes, as members for a new group that a restore or a recovery fills. Returns fewer than
/// `goals.replicas` if too few nodes are suitable.
pub(super) fn lightest_nodes(layout: &Layout, goals: &Goals, outlook: &Outlook) -> Vec<NodeId> {
    Placement::new(layout, goals, outlook, Scale::new(layout, goals)).lightest_nodes()
}

/// The heaviest shard that is over the split limit but cannot be split, because it consists of a single key,
/// hash slot or colocated prefix.
pub(super) fn indivisible<'a>(layout: &'a Layout, goals: &Goals) -> Option<&'a Shard> {
    let scale = Scale::new(layout, goals);
    let limit = goals.split_above(Placement::new(layout, goals, &Outlook::default(), scale).mean_load());
    let heavy = layout.shards().filter(|shard| scale.weigh(shard) > limit);
    heavy.filter(|shard| shapes::middle(shard, scale).is_none()).max_by_key(|shard| shard.weight)
}

/// What the planner aims for. Weights are bytes. Every value is valid.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Goals {
    /// The number of replicas of a shard, by default 3. A shard that has more retains them.
    pub replicas: usize,
    /// How far a load may be from the node's even share, in percent of the mean load. The default is 5.
    pub tolerance_percent: u32,
    /// A shard that is heavier than the tolerance is split, unless it has at most this weight. The default is 16 KiB.
    pub min_shard_weight: u64,
    /// A heavier shard is always split. The default is 64 MiB.
    pub max_shard_weight: u64,
    /// The weight of an empty hash slot, so that a cluster without data spreads its slots too. The default is 1 KiB.
    pub(crate) slot_weight: u64,
    /// The most moves in flight in the cluster, by default 64. With 0, nothing moves.
    pub max_moves: usize,
}

tuning!(Goals {
    slot_weight / set_slot_weight: u64,
});

impl Default for Goals {
    fn default() -> Self {
        Self {
            replicas: 3,
            tolerance_percent: 5,
            min_shard_weight: 16 << 10,
            max_shard_weight: 64 << 20,
            slot_weight: 1 << 10,
            max_moves: 64,
        }
    }
}

impl Goals {
    fn tolerance(&self, mean: Weight) -> Weight {
        mean * Weight::from(self.tolerance_percent) / 100
    }

    /// The weight above which a shard is split, given the `mean` load. Within the configured bounds it equals
    /// the tolerance, so that any shard can move to a node at or below its share without overloading it.
    fn split_above(&self, mean: Weight) -> Weight {
        self.tolerance(mean).max(self.min_shard_weight.into()).min(self.max_shard_weight.into())
    }
}

/// The result of [`plan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The commands for the map. A new group comes right before the first move to it.
    pub changes: Vec<Change>,
    /// The goals that need an operator.
    pub shortfalls: Vec<Shortfall>,
}

/// A goal that the planner cannot reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Shortfall {
    /// Some shards have too few replicas, or cannot leave a node that drains or is down.
    TooFewNodes {
        /// The nodes that are up.
        up: usize,
        /// The replicas of a shard.
        needed: usize,
    },
    /// Some replicas of a shard share a failure domain.
    TooFewDomains {
        /// The domains with a node that is up.
        domains: usize,
        /// The replicas of a shard.
        needed: usize,
    },
    /// The shards of a group can neither be served nor moved.
    NoMajority {
        /// The group.
        group: GroupId,
    },
    /// At rest, a load is outside the tolerance, and no move would improve the balance.
    Uneven {
        /// The node that is farthest from its share.
        node: NodeId,
    },
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooFewNodes { up, needed } => {
                write!(
                    f,
                    "{needed} replicas need {needed} nodes that are up, and there are {up}: add or restart a node"
                )
            }
            Self::TooFewDomains { domains, needed } => {
                write!(f, "{needed} replicas share {domains} failure domains: add a node in another domain")
            }
            Self::NoMajority { group } => {
                write!(
                    f,
                    "a majority of group {} is down: restart its nodes. If they are lost, remove them, and recover the group",
                    group.0
                )
            }
            Self::Uneven { node } => write!(
                f,
                "the load of node {} is outside the tolerance, and no shard fits elsewhere: raise tolerance_percent, or lower \
                 min_shard_weight",
                node.0
            ),
        }
    }
}

/// Computes the weight of a shard: its reported bytes, plus a fixed weight for each hash slot.
#[derive(Clone, Copy)]
struct Scale {
    /// The weight of one hash slot. `None` with range partitioning, which has no slots.
    slot_weight: Option<Weight>,
}

impl Scale {
    fn new(layout: &Layout, goals: &Goals) -> Self {
        let has_slots = layout.partitioning() == Partitioning::Slots;
        Self { slot_weight: has_slots.then(|| goals.slot_weight.min(SLOT_WEIGHT_MAX).into()) }
    }

    fn weigh(self, shard: &Shard) -> Weight {
        Weight::from(shard.weight) + self.weigh_empty(shard)
    }

    fn weigh_empty(self, shard: &Shard) -> Weight {
        self.slot_weight.map_or(0, |weight| weight * count(shard.range.slots().len()))
    }
}

fn count(items: usize) -> Weight {
    items as Weight
}
