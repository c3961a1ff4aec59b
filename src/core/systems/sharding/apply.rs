//! Applies a `Change` to the layout. Each change is fully validated before anything is modified, so a
//! rejected change leaves the layout as it was.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use super::layout::Repairs;
use super::{
    Change, Epoch, GroupInfo, Key, KeyRange, Layout, MAP, MapError, Measure, MoveId, MovePhase, NodeInfo,
    Partitioning, SLOTS, Shard, ShardMove,
};
use crate::id::{GroupId, NodeId};

/// Caps the reported weight of a shard at 1 TiB, so that the sum for a group stays far from overflow.
const MAX_WEIGHT: u64 = 1 << 40;

type Checked<T = ()> = Result<T, MapError>;

fn check_list<T: Ord>(list: &[T]) -> Checked {
    let is_valid = (1..=SLOTS.into()).contains(&list.len()) && BTreeSet::from_iter(list).len() == list.len();
    is_valid.then_some(()).ok_or(MapError::InvalidList)
}

impl Layout {
    /// Applies a change, and returns the new epoch. The [`ShardMap`](super::ShardMap) does exactly this, so a planner can try
    /// changes on a clone.
    ///
    /// # Errors
    /// [`MapError`]; the layout is then unchanged.
    pub fn apply(&mut self, change: &Change) -> Result<Epoch, MapError> {
        match change {
            Change::AddNode { id, node } => self.add_node(*id, node)?,
            Change::SetDown { node, is_down } => self.node_mut(*node)?.is_down = *is_down,
            Change::SetDraining { node, is_draining } => self.node_mut(*node)?.is_draining = *is_draining,
            Change::RemoveNode(id) => self.remove_node(*id)?,
            Change::CreateGroup { id, members } => self.create_group(*id, members)?,
            Change::SetLeader { group, leader } => self.set_leader(*group, *leader)?,
            Change::RetireGroup(id) => self.retire_group(*id)?,
            Change::Found { partitioning, groups } => self.found(*partitioning, groups)?,
            Change::Split { at } => self.split(at)?,
            Change::Merge { at } => self.merge(at)?,
            Change::Move { range, from, to } => self.begin_move(range, *from, *to)?,
            Change::Report { group, shards } => shards.iter().for_each(|it| self.report(*group, it)),
            Change::Undo(id) => _ = self.decide(*id, MovePhase::Undone)?,
            Change::Complete(id) => self.complete(*id)?,
            Change::Forget(id) => self.forget(*id)?,
            Change::Free(id) => self.free(*id)?,
            Change::SetBalancing(is_on) => self.head.is_manual = !is_on,
            Change::SetVoters(voters) => check_list(voters).map(|()| self.head.voters.clone_from(voters))?,
            Change::SetRepairDelay(delay) => self.repairs_mut().delay = *delay,
            Change::SetMaintenance { node, is_on } => self.set_maintenance(*node, *is_on)?,
            Change::Bypass(id) => self.bypass(*id)?,
        }
        self.head.epoch = self.next_epoch();
        Ok(self.epoch())
    }

    const fn next_epoch(&self) -> Epoch {
        Epoch(self.epoch().0.saturating_add(1))
    }

    fn node_mut(&mut self, id: NodeId) -> Checked<&mut NodeInfo> {
        self.nodes.get_mut(&id).ok_or(MapError::NoNode(id))
    }

    fn add_node(&mut self, id: NodeId, node: &NodeInfo) -> Checked {
        if self.is_removed(id) {
            return Err(MapError::NodeRemoved(id));
        }
        let NodeInfo { is_down, is_draining, disk, .. } = *self.node(id).unwrap_or(node);
        // A known id with a different disk id means that the node has lost its data. If we accepted it, it
        // would recreate its replicas empty, and Raft would lose their votes and log entries.
        if disk != 0 && disk != node.disk {
            return Err(MapError::OtherDisk(id));
        }
        self.nodes.insert(id, NodeInfo { is_down, is_draining, ..node.clone() });
        Ok(())
    }

    fn remove_node(&mut self, id: NodeId) -> Checked {
        if let Some((group, _)) = self.groups().find(|(_, group)| group.members.contains(&id)) {
            return Err(MapError::NodeInUse(id, group));
        }
        if self.voters().contains(&id) {
            return Err(MapError::NodeInUse(id, MAP));
        }
        self.nodes.remove(&id).ok_or(MapError::NoNode(id))?;
        self.removed.insert(id, ());
        if let Some(repairs) = &mut self.repairs {
            Arc::make_mut(repairs).maintained.remove(&id);
        }
        Ok(())
    }

    fn repairs_mut(&mut self) -> &mut Repairs {
        Arc::make_mut(self.repairs.get_or_insert_default())
    }

    fn set_maintenance(&mut self, id: NodeId, is_on: bool) -> Checked {
        self.node(id).ok_or(MapError::NoNode(id))?;
        let maintained = &mut self.repairs_mut().maintained;
        if is_on {
            maintained.insert(id);
        } else {
            maintained.remove(&id);
        }
        Ok(())
    }

    fn create_group(&mut self, id: GroupId, members: &[NodeId]) -> Checked {
        if id <= self.head.last_group || id.0 == u32::MAX {
            return Err(MapError::GroupIdUsed(id));
        }
        check_list(members)?;
        if let Some(unknown) = members.iter().find(|node| self.node(**node).is_none()) {
            return Err(MapError::NoNode(*unknown));
        }
        let group =
            GroupInfo { members: members.into(), leader: members[0], shards: 0, weight: 0, moving: None };
        self.groups.insert(id, group);
        self.head.last_group = id;
        Ok(())
    }

    fn set_leader(&mut self, id: GroupId, leader: NodeId) -> Checked {
        let group = self.groups.get_mut(&id).ok_or(MapError::NoGroup(id))?;
        if !group.members.contains(&leader) {
            return Err(MapError::NotMember(leader, id));
        }
        group.leader = leader;
        Ok(())
    }

    /// Returns the group, or `Busy` if it is the source or the destination of a move.
    fn idle_group(&self, id: GroupId) -> Checked<&GroupInfo> {
        let group = self.group(id).ok_or(MapError::NoGroup(id))?;
        group.moving.map_or(Ok(group), |moving| Err(MapError::Busy(id, moving)))
    }

    fn retire_group(&mut self, id: GroupId) -> Checked {
        let group = self.group(id).ok_or(MapError::NoGroup(id))?;
        if group.shards > 0 {
            return Err(MapError::GroupInUse(id));
        }
        if let Some(moving) = group.moving {
            // A group may retire during a move only if that move is decided, and the group that serves the
            // shard has already left it. The move then waits only for this group, so we remove both.
            let parties = self.shard_move(moving).and_then(ShardMove::winner_and_loser);
            if parties.is_none_or(|(winner, _)| self.takes_part(winner, moving)) {
                return Err(MapError::Busy(id, moving));
            }
            self.moves.remove(&moving);
            self.bypassed.remove(&moving);
        }
        self.groups.remove(&id);
        Ok(())
    }

    fn found(&mut self, partitioning: Partitioning, groups: &[GroupId]) -> Checked {
        if self.shard_count() > 0 {
            return Err(MapError::Founded);
        }
        check_list(groups)?;
        groups.iter().try_for_each(|id| self.idle_group(*id).map(|_| ()))?;
        self.head.partitioning = partitioning;
        let start = |number| partitioning.even_start(number, groups.len());
        for (number, &to) in groups.iter().enumerate() {
            let end = (number + 1 < groups.len()).then(|| start(number + 1));
            let (range, epoch) = (KeyRange { start: start(number), end }, self.next_epoch());
            self.put(Shard { range: range.clone(), group: to, epoch, weight: 0, keys: 0, middle: None });
            self.add_move(range, None, to, MovePhase::Complete(epoch));
            // A move takes its id from the next epoch, so advance the epoch to give each move its own id.
            self.head.epoch = epoch;
        }
        Ok(())
    }

    /// Adds a shard, or replaces the one with the same start.
    fn put(&mut self, shard: Shard) {
        self.take(&shard.range.start);
        if let Some(group) = self.groups.get_mut(&shard.group) {
            group.shards = group.shards.saturating_add(1);
            group.weight = group.weight.saturating_add(shard.weight);
        }
        self.restore(super::layout::LayoutPart::Shard(shard));
    }

    fn take(&mut self, start: &Key) {
        let Some(shard) = self.shards.remove(start) else { return };
        self.by_group.remove(&(shard.group, shard.range.start));
        if let Some(group) = self.groups.get_mut(&shard.group) {
            group.shards = group.shards.saturating_sub(1);
            group.weight = group.weight.saturating_sub(shard.weight);
        }
    }

    /// Fails if `shard` is being moved. A move names an exact range, so that shard must not be split or
    /// merged until its group has left the move.
    fn check_resting(&self, shard: &Shard) -> Checked {
        match self.group(shard.group).and_then(|group| self.shard_move(group.moving?)) {
            Some(moving) if moving.range == shard.range => Err(MapError::Busy(shard.group, moving.id)),
            _ => Ok(()),
        }
    }

    fn split(&mut self, at: &Key) -> Checked {
        let is_boundary = self.partitioning().boundary(at) == *at;
        let shard = self.shard(at).filter(|shard| is_boundary && shard.range.start < *at);
        let shard = shard.ok_or_else(|| MapError::CannotSplit(at.clone()))?;
        self.check_resting(shard)?;
        let Shard { range: KeyRange { start, end }, group, weight, keys, .. } = shard.clone();
        let epoch = self.next_epoch();
        let half = |range, weight, keys| Shard { range, group, epoch, weight, keys, middle: None };
        self.put(half(KeyRange { start, end: Some(at.clone()) }, weight / 2, keys / 2));
        self.put(half(KeyRange { start: at.clone(), end }, weight.div_ceil(2), keys.div_ceil(2)));
        Ok(())
    }

    fn merge(&mut self, at: &Key) -> Checked {
        let pair = self.shards.below(at).map(|(_, lower)| lower).zip(self.shards.get(at));
        let pair = pair.filter(|(lower, upper)| lower.group == upper.group);
        let (lower, upper) = pair.ok_or_else(|| MapError::CannotMerge(at.clone()))?;
        self.check_resting(lower).and(self.check_resting(upper))?;
        let merged = Shard {
            range: KeyRange { start: lower.range.start.clone(), end: upper.range.end.clone() },
            group: lower.group,
            epoch: self.next_epoch(),
            weight: lower.weight.saturating_add(upper.weight),
            keys: lower.keys.saturating_add(upper.keys),
            middle: None,
        };
        self.take(at);
        self.put(merged);
        Ok(())
    }

    fn exact_shard(&self, range: &KeyRange, group: GroupId) -> Option<&Shard> {
        self.shards.get(&range.start).filter(|shard| shard.range == *range && shard.group == group)
    }

    fn report(&mut self, group: GroupId, (range, measure): &(KeyRange, Measure)) {
        let Some(shard) = self.exact_shard(range, group) else { return };
        let middle = measure.middle.as_ref().map(|key| self.partitioning().boundary(key));
        let middle = middle.filter(|key| range.start < *key && range.ends_after(key));
        self.put(Shard {
            weight: measure.bytes.min(MAX_WEIGHT),
            keys: measure.keys,
            middle,
            ..shard.clone()
        });
    }

    fn begin_move(&mut self, range: &KeyRange, from: GroupId, to: GroupId) -> Checked {
        self.exact_shard(range, from).ok_or_else(|| MapError::NoShard(range.clone(), from))?;
        if from == to {
            return Err(MapError::SameGroup(to));
        }
        self.idle_group(from)?;
        self.idle_group(to)?;
        self.add_move(range.clone(), Some(from), to, MovePhase::Copying);
        Ok(())
    }

    fn add_move(&mut self, range: KeyRange, from: Option<GroupId>, to: GroupId, phase: MovePhase) {
        let added = ShardMove { id: MoveId(self.next_epoch().0), range, from, to, phase };
        for id in from.into_iter().chain([to]) {
            if let Some(group) = self.groups.get_mut(&id) {
                group.moving = Some(added.id);
            }
        }
        self.moves.insert(added.id, added);
    }

    pub(super) fn takes_part(&self, group: GroupId, id: MoveId) -> bool {
        self.group(group).is_some_and(|group| group.moving == Some(id))
    }

    fn leave(&mut self, group: GroupId, id: MoveId) {
        if let Some(group) = self.groups.get_mut(&group) {
            group.moving.take_if(|moving| *moving == id);
        }
    }

    fn free(&mut self, id: MoveId) -> Checked {
        let decided = self.shard_move(id).ok_or(MapError::NoMove(id))?;
        let (winner, _) = decided.winner_and_loser().ok_or(MapError::WrongPhase(id, decided.phase))?;
        self.leave(winner, id);
        Ok(())
    }

    fn bypass(&mut self, id: MoveId) -> Checked {
        let task = self.shard_move(id).ok_or(MapError::NoMove(id))?;
        if !self.awaits_rescue(task) {
            return Err(MapError::WrongPhase(id, task.phase));
        }
        self.leave(task.to, id);
        self.bypassed.insert(id, ());
        Ok(())
    }

    /// Records the outcome of a move. Only an undecided move can be decided: if a complete move could be
    /// undone, or the reverse, both groups could end up serving the shard.
    fn decide(&mut self, id: MoveId, outcome: MovePhase) -> Checked<ShardMove> {
        let decided = self.moves.get_mut(&id).ok_or(MapError::NoMove(id))?;
        if decided.phase != MovePhase::Copying {
            return Err(MapError::WrongPhase(id, decided.phase));
        }
        decided.phase = outcome;
        Ok(decided.clone())
    }

    fn complete(&mut self, id: MoveId) -> Checked {
        let epoch = self.next_epoch();
        let ShardMove { range, to, .. } = self.decide(id, MovePhase::Complete(epoch))?;
        if let Some(shard) = self.shards.get(&range.start) {
            self.put(Shard { group: to, epoch, ..shard.clone() });
        }
        Ok(())
    }

    fn forget(&mut self, id: MoveId) -> Checked {
        let ended = self.shard_move(id).ok_or(MapError::NoMove(id))?.clone();
        if ended.phase == MovePhase::Copying {
            return Err(MapError::WrongPhase(id, ended.phase));
        }
        ended.from.into_iter().chain([ended.to]).for_each(|group| self.leave(group, id));
        self.moves.remove(&id);
        self.bypassed.remove(&id);
        Ok(())
    }
}
