//! The changes of a layout, and the reasons to refuse one.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Key, KeyRange, Measure, MoveId, MovePhase, NodeInfo, Partitioning, SLOTS};
use crate::id::{GroupId, NodeId};

/// A change of the [`Layout`](super::Layout). Each one is checked against the current layout, so a stale plan does no harm.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Change {
    /// Adds a node. For a known node with the same [disk](NodeInfo::disk), replaces its address, domain and label.
    AddNode {
        /// Its id.
        id: NodeId,
        /// Its description.
        node: NodeInfo,
    },
    /// Records whether a node seems to be down. Safety never depends on it.
    SetDown {
        /// The node.
        node: NodeId,
        /// The new value.
        is_down: bool,
    },
    /// Records whether a node should give up its replicas.
    SetDraining {
        /// The node.
        node: NodeId,
        /// The new value.
        is_draining: bool,
    },
    /// Removes a node that is a member of no group. Its id can never be added again.
    RemoveNode(NodeId),
    /// Adds a group without shards.
    CreateGroup {
        /// At least [`Layout::next_group`](super::Layout::next_group).
        id: GroupId,
        /// The members, which never change. The first one is the preferred leader.
        members: Vec<NodeId>,
    },
    /// Sets the preferred leader of a group.
    SetLeader {
        /// The group.
        group: GroupId,
        /// One of its members.
        leader: NodeId,
    },
    /// Removes a group that owns no shard and takes part in no move, except one that [waits](Self::Free) only for this group.
    RetireGroup(GroupId),
    /// Creates the first shards, one for each group. A move without a source tells each group its shard.
    Found {
        /// The kind of the keys.
        partitioning: Partitioning,
        /// The groups, in the order of their shards.
        groups: Vec<GroupId>,
    },
    /// Splits a shard. Both halves stay in its group, and each gets half of the weight until the next report.
    Split {
        /// The start of the upper half.
        at: Key,
    },
    /// Merges two adjacent shards of one group.
    Merge {
        /// The start of the upper shard.
        at: Key,
    },
    /// Begins to move a shard. The [`MoveId`] has the number of the new epoch.
    Move {
        /// Exactly the range of the shard.
        range: KeyRange,
        /// Its owner.
        from: GroupId,
        /// Its next owner.
        to: GroupId,
    },
    /// Records the sizes of shards. A range that is not a shard of the group is skipped: its report is stale.
    Report {
        /// The group that has measured them.
        group: GroupId,
        /// The sizes.
        shards: Vec<(KeyRange, Measure)>,
    },
    /// Gives up a move that is not decided yet. This is always safe.
    Undo(MoveId),
    /// Gives the shard to the destination of a move. **Only a [`Mover`](super::Mover) may send this** to the map: it knows when
    /// the copy is whole.
    Complete(MoveId),
    /// Removes a decided move. **Only a [`Mover`](super::Mover) may send this** to the map: it knows when both groups have
    /// committed the outcome.
    Forget(MoveId),
    /// Lets the group that serves the shard of a decided move begin other moves, while the other group does not reply. **Only a
    /// [`Mover`](super::Mover) may send this** to the map: it knows when the serving group has committed the outcome.
    Free(MoveId),
    /// Records whether the planner should run. At first it should.
    SetBalancing(bool),
    /// Records the voters of the map's own group, so that other nodes find it.
    SetVoters(Vec<NodeId>),
    /// Records the [delay before a repair](super::Layout::repair_delay). Every reader of the layout must know this variant.
    SetRepairDelay(Option<Duration>),
    /// Records whether a node is [in maintenance](super::Layout::is_in_maintenance). Every reader of the layout must know this variant.
    SetMaintenance {
        /// The node.
        node: NodeId,
        /// The new value.
        is_on: bool,
    },
    /// Lets the [lost](super::Layout::is_lost) destination of a complete move begin other moves, although it has not committed the
    /// outcome. The source retains its copy while that group owns any of the keys. **Only a recovery may send this**, and every reader
    /// of the layout must know this variant.
    Bypass(MoveId),
}

/// Why a [`Change`] was refused. The layout is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// There is no such node.
    #[error("node {0} is unknown: choose a node of the layout")]
    NoNode(NodeId),
    /// The node was removed.
    #[error("node {0} was removed: use a new id")]
    NodeRemoved(NodeId),
    /// The node is a member of this group.
    #[error("node {0} is a member of {1}: drain it first")]
    NodeInUse(NodeId, GroupId),
    /// The node is not a member of this group.
    #[error("node {0} is not in {1}: choose a member")]
    NotMember(NodeId, GroupId),
    /// There is no such group.
    #[error("{0} does not exist: choose a group of the layout")]
    NoGroup(GroupId),
    /// The id of a new group is below [`Layout::next_group`](super::Layout::next_group), or is the highest possible one.
    #[error("the id {0} is not free: use the layout's next_group")]
    GroupIdUsed(GroupId),
    /// The group owns shards.
    #[error("{0} owns shards: move them first")]
    GroupInUse(GroupId),
    /// A list of members or groups is empty, too long, or has a duplicate.
    #[error("invalid members or groups: name 1 to {SLOTS} different ones")]
    InvalidList,
    /// The group takes part in this move.
    #[error("{0} takes part in {1}: wait for its end")]
    Busy(GroupId, MoveId),
    /// The layout has shards already.
    #[error("the layout has shards already: split or move them")]
    Founded,
    /// No shard can be split at this key.
    #[error(
        "cannot split at {0:?}: choose a key inside a shard; with hash slots, a Key::slot_start; with \
         ordered keys, none inside a colocated_prefix"
    )]
    CannotSplit(Key),
    /// This key is not the boundary between two shards of one group.
    #[error("cannot merge at {0:?}: choose the boundary between two shards of one group")]
    CannotMerge(Key),
    /// The range is not a shard of this group.
    #[error("{0:?} is no shard of {1}: read the layout again")]
    NoShard(KeyRange, GroupId),
    /// The group is both source and destination.
    #[error("the shard is in {0} already: choose another destination")]
    SameGroup(GroupId),
    /// There is no such move.
    #[error("{0} has ended or never began: read the layout again")]
    NoMove(MoveId),
    /// The change is not possible while the move is in this phase.
    #[error(fmt = describe_wrong_phase)]
    WrongPhase(MoveId, MovePhase),
    /// The node is known with another disk.
    #[error("node {0} had another disk: remove it, and use a new id")]
    OtherDisk(NodeId),
}

fn describe_wrong_phase(id: &MoveId, phase: &MovePhase, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match phase {
        MovePhase::Copying => write!(f, "{id} is not decided: wait, or undo it"),
        _ => write!(f, "{id} is decided as {phase:?}: wait for its end"),
    }
}
