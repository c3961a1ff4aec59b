//! The layout: nodes, groups, shards and moves, and how to read them.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::tree::{Entries, Tree};
use super::{Key, KeyRange, Partitioning};
use crate::id::{GroupId, NodeId, id};

/// The group of the [`ShardMap`](super::ShardMap). The groups with data have higher ids.
pub const MAP: GroupId = GroupId(0);

id!(
    /// A version of the layout. Every change raises it.
    Epoch(u64),
    "epoch-"
);
id!(
    /// A move of a shard. A later move has a higher id.
    MoveId(u64),
    "move-"
);

/// A node, as the layout describes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct NodeInfo {
    /// Its address for other nodes.
    pub address: Arc<str>,
    /// Its failure domain, such as `"zone-a/rack-1"`. If this is empty, the node is a domain of its own.
    pub domain: Arc<str>,
    /// Any text of the application, such as the node's address for clients.
    pub label: Arc<str>,
    /// Whether it seems to be down.
    pub is_down: bool,
    /// Whether it should give up its replicas.
    pub is_draining: bool,
    /// A random id of its disk, or 0 while that is unknown. A node with an emptied disk must not found its groups again.
    pub disk: u64,
}

impl NodeInfo {
    /// A running node at `address`, without domain or label.
    #[must_use]
    pub fn new(address: impl Into<Arc<str>>) -> Self {
        let (domain, label) = Default::default();
        Self { address: address.into(), domain, label, is_down: false, is_draining: false, disk: 0 }
    }

    /// Sets the failure domain.
    #[must_use]
    pub fn domain(self, domain: impl Into<Arc<str>>) -> Self {
        Self { domain: domain.into(), ..self }
    }

    /// Sets the id of the disk.
    #[must_use]
    pub fn disk(self, disk: u64) -> Self {
        Self { disk, ..self }
    }

    /// Sets the label.
    #[must_use]
    pub fn label(self, label: impl Into<Arc<str>>) -> Self {
        Self { label: label.into(), ..self }
    }

    /// Whether the node is *written off*: an operator has removed it, or has drained it while it was down. A
    /// node that dies during its drain does not qualify, because the leader of the map never marks a draining
    /// node as down.
    pub(super) const fn is_written_off(&self) -> bool {
        self.is_down && self.is_draining
    }
}

/// A Raft group with data, as the layout describes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupInfo {
    /// Its members, which never change.
    pub members: Vec<NodeId>,
    /// The member that should lead.
    pub leader: NodeId,
    /// The number of its shards.
    pub shards: u64,
    /// The sum of their weights.
    pub weight: u64,
    /// The move that it takes part in.
    pub moving: Option<MoveId>,
}

/// A range of keys with one owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Shard {
    /// Its keys.
    pub range: KeyRange,
    /// Its owner.
    pub group: GroupId,
    /// The epoch of the last change of its range or its owner.
    pub epoch: Epoch,
    /// Its size in bytes, as last [reported](super::Change::Report). Reports are capped at 1 TiB.
    pub weight: u64,
    /// The number of its keys, as last reported.
    pub keys: u64,
    /// A key at which it can be split into about equal halves, if the last report had one.
    pub middle: Option<Key>,
}

/// A move of a shard, from its begin until both groups have committed its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardMove {
    /// Its id.
    pub id: MoveId,
    /// The keys that move.
    pub range: KeyRange,
    /// The source. `None` for a [first shard](super::Change::Found).
    pub from: Option<GroupId>,
    /// The destination.
    pub to: GroupId,
    /// Whether and how it is decided.
    pub phase: MovePhase,
}

impl ShardMove {
    /// For a decided move between two groups, returns the *winner*, which serves the shard from now on, and
    /// the *loser*, which drops its copy.
    pub(super) fn winner_and_loser(&self) -> Option<(GroupId, GroupId)> {
        match self.phase {
            MovePhase::Copying => None,
            MovePhase::Complete(_) => Some((self.to, self.from?)),
            MovePhase::Undone => Some((self.from?, self.to)),
        }
    }
}

/// The decision about a move. It is made once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "a move has two outcomes")]
pub enum MovePhase {
    /// Not decided. The source owns the shard.
    Copying,
    /// The destination owns the shard since this epoch.
    Complete(Epoch),
    /// The source retains the shard.
    Undone,
}

/// Which group owns which keys, and which nodes form which group.
///
/// Once it is [founded](super::Change::Found), its shards cover every key exactly once. A clone takes constant time, and a
/// lookup or a [change](Self::apply) takes logarithmic time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<LayoutPart>", into = "Vec<LayoutPart>")]
pub struct Layout {
    pub(super) head: Head,
    pub(super) nodes: Tree<NodeId, NodeInfo>,
    pub(super) removed: Tree<NodeId, ()>,
    pub(super) groups: Tree<GroupId, GroupInfo>,
    /// The shards, keyed by the start of their range.
    pub(super) shards: Tree<Key, Shard>,
    /// A secondary index of `shards`, by owner and start key.
    pub(super) by_group: Tree<(GroupId, Key), ()>,
    pub(super) moves: Tree<MoveId, ShardMove>,
    /// `None` until an operator sets a repair delay or a maintenance flag. Earlier releases cannot decode
    /// this part, so they can read the layout only while it is `None`.
    pub(super) repairs: Option<Arc<Repairs>>,
    /// The moves whose lost destination was [bypassed](super::Change::Bypass), so that a recovery could move
    /// its shards out although the move is unfinished.
    pub(super) bypassed: Tree<MoveId, ()>,
}

/// Operator settings that control when the replicas of a failed node are replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Repairs {
    pub(super) delay: Option<Duration>,
    pub(super) maintained: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) epoch: Epoch,
    pub(super) partitioning: Partitioning,
    pub(super) last_group: GroupId,
    pub(super) is_manual: bool,
    pub(super) voters: Vec<NodeId>,
}

impl Layout {
    /// The version of this layout.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.head.epoch
    }

    /// Where shards may be split.
    #[must_use]
    pub const fn partitioning(&self) -> Partitioning {
        self.head.partitioning
    }

    /// Whether the planner should run.
    #[must_use]
    pub const fn is_balancing(&self) -> bool {
        !self.head.is_manual
    }

    /// For how long a node may fail before its replicas are replaced. `None` leaves that to the configuration of the nodes.
    #[must_use]
    pub fn repair_delay(&self) -> Option<Duration> {
        self.repairs.as_ref()?.delay
    }

    /// Whether the node retains its replicas however long it is away, and receives no new ones.
    #[must_use]
    pub fn is_in_maintenance(&self, id: NodeId) -> bool {
        self.repairs.as_ref().is_some_and(|repairs| repairs.maintained.contains(&id))
    }

    /// The voters of the map's own group, as last [recorded](super::Change::SetVoters).
    #[must_use]
    pub fn voters(&self) -> &[NodeId] {
        &self.head.voters
    }

    /// The nodes, by ascending id.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeInfo)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// The node with this id.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeInfo> {
        self.nodes.get(&id)
    }

    /// Whether the node was removed.
    #[must_use]
    pub fn is_removed(&self, id: NodeId) -> bool {
        self.removed.get(&id).is_some()
    }

    /// The groups with data, by ascending id.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, &GroupInfo)> {
        self.groups.iter().map(|(id, group)| (*id, group))
    }

    /// The group with this id.
    #[must_use]
    pub fn group(&self, id: GroupId) -> Option<&GroupInfo> {
        self.groups.get(&id)
    }

    /// The lowest id for a new group.
    #[must_use]
    pub const fn next_group(&self) -> GroupId {
        GroupId(self.head.last_group.0.saturating_add(1))
    }

    /// Whether the group is in no later layout, so that its replicas may be deleted.
    #[must_use]
    pub fn is_retired(&self, id: GroupId) -> bool {
        id != MAP && id <= self.head.last_group && self.group(id).is_none()
    }

    /// Whether a majority of the group's members seems to run.
    #[must_use]
    pub fn is_available(&self, id: GroupId) -> bool {
        let is_up = |id: &&NodeId| self.node(**id).is_some_and(|node| !node.is_down);
        self.group(id)
            .is_some_and(|group| group.members.iter().filter(is_up).count() > group.members.len() / 2)
    }

    /// Whether operators have removed so many dead members of the group that it has no majority without them.
    #[must_use]
    pub fn is_lost(&self, id: GroupId) -> bool {
        let remains = |id: &&NodeId| self.node(**id).is_some_and(|node| !node.is_written_off());
        self.group(id)
            .is_some_and(|group| group.members.iter().filter(remains).count() <= group.members.len() / 2)
    }

    /// Whether the source of `task` must keep its copy of the shard, because that may be the last one on any
    /// disk.
    ///
    /// That is the case while the keys belong to a lost destination. After a bypass, it remains the case for
    /// as long as the destination owns any of the keys, even if a removed node has come back and the group no
    /// longer counts as lost.
    pub(super) fn needs_source(&self, task: &ShardMove) -> bool {
        let is_bypassed = self.bypassed.get(&task.id).is_some();
        self.awaits_rescue(task) || (is_bypassed && self.keys_at_destination(task).next().is_some())
    }

    /// Whether `task` has completed into a group that is now lost, and that group still owns some of the
    /// moved keys.
    pub(super) fn awaits_rescue(&self, task: &ShardMove) -> bool {
        let is_handed_over = matches!(task.phase, MovePhase::Complete(_)) && task.from.is_some();
        is_handed_over && self.is_lost(task.to) && self.keys_at_destination(task).next().is_some()
    }

    /// The parts of the moved range that the destination of `task` currently owns.
    pub(super) fn keys_at_destination(&self, task: &ShardMove) -> impl Iterator<Item = KeyRange> {
        self.shards_of(task.to).filter_map(|shard| shard.range.intersection(&task.range))
    }

    /// The shards, in the order of their keys.
    pub fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().map(|(_, shard)| shard)
    }

    /// The number of shards.
    #[must_use]
    pub const fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// The shard that contains `key`. `None` before the layout is founded.
    #[must_use]
    pub fn shard(&self, key: &Key) -> Option<&Shard> {
        self.shards.floor(key).map(|(_, shard)| shard)
    }

    /// The shards of a group, in the order of their keys.
    pub fn shards_of(&self, group: GroupId) -> impl Iterator<Item = &Shard> {
        let starts = self.by_group.starting_at(&(group, Key::default())).map(|(start, ())| start);
        starts.take_while(move |(owner, _)| *owner == group).filter_map(|(_, start)| self.shards.get(start))
    }

    /// The moves that have not ended, by ascending id. Each needs a [`Mover`](super::Mover).
    pub fn moves(&self) -> impl Iterator<Item = &ShardMove> {
        self.moves.iter().map(|(_, it)| it)
    }

    /// The move with this id, until it has ended.
    #[must_use]
    pub fn shard_move(&self, id: MoveId) -> Option<&ShardMove> {
        self.moves.get(&id)
    }

    pub(super) fn parts(&self) -> LayoutParts {
        LayoutParts {
            head: Some(self.head.clone()),
            nodes: self.nodes.entries(),
            removed: self.removed.entries(),
            groups: self.groups.entries(),
            shards: self.shards.entries(),
            moves: self.moves.entries(),
            repairs: self.repairs.as_deref().cloned(),
            bypassed: self.bypassed.entries(),
        }
    }

    pub(super) fn restore(&mut self, part: LayoutPart) {
        match part {
            LayoutPart::Head(head) => self.head = head,
            LayoutPart::Node(id, node) => _ = self.nodes.insert(id, node),
            LayoutPart::Removed(id) => _ = self.removed.insert(id, ()),
            LayoutPart::Group(id, group) => _ = self.groups.insert(id, group),
            LayoutPart::Shard(shard) => {
                self.by_group.insert((shard.group, shard.range.start.clone()), ());
                self.shards.insert(shard.range.start.clone(), shard);
            }
            LayoutPart::Move(it) => _ = self.moves.insert(it.id, it),
            LayoutPart::Repairs(repairs) => self.repairs = Some(Arc::new(repairs)),
            LayoutPart::Bypassed(id) => _ = self.bypassed.insert(id, ()),
        }
    }
}

/// One element of a serialized layout. A layout is stored and sent as a sequence of these parts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum LayoutPart {
    Head(Head),
    Node(NodeId, NodeInfo),
    Removed(NodeId),
    Group(GroupId, GroupInfo),
    Shard(Shard),
    Move(ShardMove),
    Repairs(Repairs),
    Bypassed(MoveId),
}

#[derive(Clone, Debug)]
pub(super) struct LayoutParts {
    head: Option<Head>,
    nodes: Entries<NodeId, NodeInfo>,
    removed: Entries<NodeId, ()>,
    groups: Entries<GroupId, GroupInfo>,
    shards: Entries<Key, Shard>,
    moves: Entries<MoveId, ShardMove>,
    repairs: Option<Repairs>,
    bypassed: Entries<MoveId, ()>,
}

impl Iterator for LayoutParts {
    type Item = LayoutPart;

    fn next(&mut self) -> Option<LayoutPart> {
        (self.head.take().map(LayoutPart::Head))
            .or_else(|| self.nodes.next().map(|(id, node)| LayoutPart::Node(id, node)))
            .or_else(|| self.removed.next().map(|(id, ())| LayoutPart::Removed(id)))
            .or_else(|| self.groups.next().map(|(id, group)| LayoutPart::Group(id, group)))
            .or_else(|| self.shards.next().map(|(_, shard)| LayoutPart::Shard(shard)))
            .or_else(|| self.moves.next().map(|(_, it)| LayoutPart::Move(it)))
            .or_else(|| self.repairs.take().map(LayoutPart::Repairs))
            .or_else(|| self.bypassed.next().map(|(id, ())| LayoutPart::Bypassed(id)))
    }
}

impl From<Layout> for Vec<LayoutPart> {
    fn from(layout: Layout) -> Self {
        layout.parts().collect()
    }
}

impl From<Vec<LayoutPart>> for Layout {
    fn from(parts: Vec<LayoutPart>) -> Self {
        let mut layout = Self::default();
        parts.into_iter().for_each(|part| layout.restore(part));
        layout
    }
}
