//! Disaster recovery. A *rescue* moves the shards of a [lost](Layout::is_lost) group to a new group by
//! ordinary moves, in which a *copy* of the lost group's state in memory stands in as the source. The copy
//! comes from a surviving replica or a backup, or is empty.
//!
//! So the rules of a move hold: a key is unavailable until its whole shard has arrived, values are converted,
//! and an interrupted rescue can be retried. A restore into a new cluster works the same way, because that
//! cluster starts with all keys in one lost group.
//!
//! The copy may predate a move into the lost group (a *missed move*). If the previous owner is not lost, we
//! fetch that shard from it. We *bypass* such a move: we free the lost group but leave the move
//! unfinished, so that the previous owner keeps the shard until a new group has it, and a retry can fetch it
//! again.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::{BackupHeader, Claims, Remedy};
use crate::id::{ClusterId, GroupId, NodeId};
use crate::replicated::StateMachine;
use crate::replicated::backup::founder::next_index;
use crate::sharding::member::Role;
use crate::sharding::sessions::Sessions;
use crate::sharding::source::Source;
use crate::sharding::step::{Action, Reply};
use crate::sharding::{
    Change, Epoch, Group, KeyRange, Keyed, Layout, Measure, MoveId, MovePhase, Mover, MoverCall, NodeInfo,
    Obstacle, Partitioning, Shard, ShardMove, Step, StepReply,
};
use crate::versions::ARRIVAL_LEVEL;

/// A fake node, which never runs. A cluster founded for a restore starts with one group that has this node as
/// its only member, so that the group counts as lost.
pub(super) const PLACEHOLDER: NodeId = NodeId(u64::MAX);
/// The upper 16 bits of a fake node id that records a *predecessor*: a cluster from whose backup this one was
/// restored.
const PREDECESSOR_TAG: u64 = 0xFFFE;
const PREDECESSOR_HASH_BITS: u32 = 48;
/// A rescue fails after this many consecutive moves that have rescued nothing.
const RUNS_MAX: u32 = 6;
/// A rescue also fails after this many consecutive steps of any kind that have rescued nothing.
const STEPS_MAX: u32 = 64;

/// Whether the cluster was founded for a restore that has not ended.
pub fn awaits_restore(layout: &Layout) -> bool {
    layout.node(PLACEHOLDER).is_some_and(|node| node.address.is_empty())
}

/// Whether a backup may fill the lost groups of the cluster with this id and `identity`.
///
/// We reject backups of unrelated clusters, whose keys would replace the surviving data. We accept the backup
/// of a predecessor, because a restored cluster may have no backup of its own yet.
pub fn admits_backup(
    layout: &Layout,
    cluster: ClusterId,
    identity: Option<u64>,
    backup: &BackupHeader,
) -> bool {
    let is_own = is_own_backup(cluster, identity, backup);
    // If the cluster was founded for a restore but the operator gave up all keys instead, it has recorded no
    // predecessor. We cannot tell which backup is the right one, so we accept any.
    let is_unrecorded = layout.is_removed(PLACEHOLDER) && predecessors(layout).next().is_none();
    is_own || awaits_restore(layout) || is_unrecorded || has_predecessor(layout, backup)
}

/// Whether the cluster with this id and `identity` has written `backup`.
pub fn is_own_backup(cluster: ClusterId, identity: Option<u64>, backup: &BackupHeader) -> bool {
    let is_twin = identity.zip(backup.identity).is_some_and(|(own, found)| own != found);
    backup.cluster == cluster && !is_twin
}

/// During the initial restore, returns the change that records the cluster which wrote `backup` as a
/// predecessor. Submit it before restoring any key from that backup.
pub fn record_predecessor(layout: &Layout, backup: &BackupHeader) -> Option<Change> {
    let is_due = awaits_restore(layout) && !has_predecessor(layout, backup);
    is_due.then(|| Change::restored_from(backup))
}

impl Change {
    /// Records that this cluster was restored from `backup`.
    ///
    /// The record is a fake node that is down and draining. The leader of the map soon removes it, and the
    /// layout remembers the ids of removed nodes for ever.
    fn restored_from(backup: &BackupHeader) -> Self {
        add_absent_node(predecessor_id(backup))
    }
}

/// Whether `obstacle` is caused by the keys or values of one shard, so that other shards can still move.
pub const fn is_of_one_shard(obstacle: Obstacle) -> bool {
    matches!(obstacle, Obstacle::TooLarge | Obstacle::Unreadable)
}

fn has_predecessor(layout: &Layout, backup: &BackupHeader) -> bool {
    let wanted = predecessor_id(backup);
    predecessors(layout).any(|id| id == wanted)
}

fn predecessors(layout: &Layout) -> impl Iterator<Item = NodeId> {
    let removed = layout.removed.iter().map(|(id, ())| *id);
    let known = layout.nodes().map(|(id, _)| id).chain(removed);
    known.filter(|id| id.0 >> PREDECESSOR_HASH_BITS == PREDECESSOR_TAG)
}

/// The fake node id for the cluster that wrote `backup`. Layouts store it, so the formula must not change.
fn predecessor_id(backup: &BackupHeader) -> NodeId {
    let origin = [backup.cluster.0, backup.identity.unwrap_or(0)].map(u64::to_le_bytes);
    let hash = xxh3_64(origin.as_flattened()) >> (u64::BITS - PREDECESSOR_HASH_BITS);
    NodeId((PREDECESSOR_TAG << PREDECESSOR_HASH_BITS) | hash)
}

fn add_absent_node(id: NodeId) -> Change {
    Change::AddNode { id, node: NodeInfo { is_down: true, is_draining: true, ..NodeInfo::new("") } }
}

/// The next step in founding a cluster for a restore, which puts all keys into one lost group.
pub(super) fn found_for_restore(layout: &Layout, partitioning: Partitioning) -> Change {
    if !awaits_restore(layout) {
        return add_absent_node(PLACEHOLDER);
    }
    match layout.groups().next() {
        None => Change::CreateGroup { id: layout.next_group(), members: vec![PLACEHOLDER] },
        Some((group, _)) => Change::Found { partitioning, groups: vec![group] },
    }
}

/// Moves lost keys from their copies into a new group. Pause the planner, and do what [`next`](Self::next) returns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rescue<S> {
    copies: Vec<Group<S>>,
    stage: Stage,
    /// The stages after `stage`, as a stack: the last element runs next.
    later_stages: Vec<Stage>,
    /// The shard of a missed move. While this is set, it is the source instead of the stage's copy.
    arrival: Option<Arrival<S>>,
    /// Missed moves that we no longer fetch: their source has dropped the shard, or its loss was accepted.
    dropped: Vec<MoveId>,
    /// The number of members that a new group should have.
    replicas: usize,
    /// The ranges that cannot move, and why. We rescue the rest of the stage and then fail, before a later
    /// stage can delete the last copy of these ranges.
    skipped: Vec<(KeyRange, Obstacle)>,
    unix_time: Duration,
    destination: Option<GroupId>,
    /// The move that this rescue has started last. We undo any other undecided move of the lost group,
    /// because it may have delivered chunks from a different copy.
    own: Option<(MoveId, KeyRange)>,
    /// The range whose size we have last reported to the map.
    reported: Option<KeyRange>,
    /// The number of steps, and of mover runs, since we last rescued a shard.
    steps: u32,
    runs: u32,
    obstacle: Option<Obstacle>,
    rescued: Rescued,
}

/// One phase of a rescue, which takes its keys from a single copy.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stage {
    /// The index in `copies`.
    copy: usize,
    /// The ranges that we still have to rescue from this copy, as a stack: the last element is next.
    wanted: Vec<KeyRange>,
    /// The group to rescue. `None` means any lost one.
    only: Option<GroupId>,
    /// The first move that the copy has missed. `None` if missed shards are given up instead of fetched.
    missed_from: Option<MoveId>,
}

/// The shard of a missed move, which we fetch from its previous owner into `copy`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Arrival<S> {
    task: ShardMove,
    copy: Group<S>,
    is_whole: bool,
}

/// What a [`Rescue`] needs next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RescueStep {
    /// Submit this change. If the map accepts it, call [`Rescue::on_changed`].
    Change(Change),
    /// Run the [mover](Rescue::mover) of this move, whose calls go to [`Rescue::answer`] first. Then call [`Rescue::on_run`].
    Run(ShardMove),
    Done(Rescued),
}

/// The result of a restore or a recovery of shards. `Display` gives the report for the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[must_use = "it says which keys are still lost"]
pub struct Rescued {
    /// The shards that this call has made available.
    pub shards: u64,
    /// Their keys, by [`Keyed::measure`].
    pub keys: u64,
    /// The groups that are still lost, with the number of their shards.
    pub lost: Vec<(GroupId, u64)>,
    /// The fewest replicas that a rescued shard has received, if that is no majority of [`replicas`](crate::sharding::Goals::replicas).
    /// This happens only in a cluster with so few nodes. A larger one [refuses](Obstacle::NoDestination) instead.
    pub few_replicas: Option<usize>,
}

impl<S: Keyed> Rescue<S> {
    /// Creates a rescue of `group` from surviving replicas. For each lost group in `claims`, `survivors` has
    /// the state of its best replica, and that replica's index among the sources of `claims`.
    ///
    /// If a shard has just moved between two lost groups, and the previous owner's survivor has the newer
    /// copy, we rescue that shard first.
    pub fn of_survivors(
        group: GroupId,
        survivors: BTreeMap<GroupId, (usize, Group<S>)>,
        empty: S,
        claims: &Claims,
        layout: &Layout,
        unix_time: Duration,
    ) -> Self {
        let mut won = claims.settle(Remedy::Recover);
        let mut rescue = Self::new(Group::new(empty), unix_time);
        let mut own = Stage { only: Some(group), ..rescue.stage.clone() };
        // The final stage has an empty copy. It fetches from previous owners whatever no survivor has
        // supplied, even for a move that the survivor has seen.
        let rest = own.clone();

        // Suppose that A has moved one shard to B, B has then moved another to C, and all three are lost. To
        // rescue the first shard from B we must end B's move to C, which erases the only record that B has a
        // copy of the second. So we rescue the shard of the latest move first (stages run from the end).
        let mut survivors = Vec::from_iter(survivors);
        survivors.sort_by_key(|(holder, _)| layout.group(*holder).and_then(|it| it.moving));
        let mut given_away = Vec::new();
        for (holder, (place, mut copy)) in survivors {
            let stage = Stage::prepare(rescue.copies.len(), &mut copy, unix_time);
            if holder == group {
                own = Stage { wanted: copy.owned().cloned().collect(), only: Some(group), ..stage };
            }
            let mut wanted = won.remove(&place).unwrap_or_default();
            wanted.retain(|range| layout.shard(&range.start).is_some_and(|shard| shard.group != holder));
            given_away.push(Stage { wanted, ..stage });
            rescue.copies.push(copy);
        }
        rescue.later_stages = [rest, own].into_iter().chain(given_away).collect();
        rescue
    }

    /// Creates a rescue of `shards` from one section of a backup. Fails if `copy` does not own them all.
    pub fn from_backup(
        shards: Vec<KeyRange>,
        mut copy: Group<S>,
        is_of_this_cluster: bool,
        unix_time: Duration,
    ) -> Result<Self, Obstacle> {
        // Session and move ids from another cluster mean nothing here. If we imported the old sessions, our
        // own commands could be mistaken for duplicates, or our sessions for expired ones.
        if !is_of_this_cluster {
            copy.member.sessions = Sessions::default();
            copy.member.head.last_move = MoveId(0);
        }
        let mut rescue = Self::new(copy, unix_time);
        let is_whole = shards.iter().all(|shard| rescue.source().member.owned.covers(shard));
        rescue.stage.wanted = shards;
        is_whole.then_some(rescue).ok_or(Obstacle::Conflict)
    }

    /// Creates a rescue that makes the shards of `group` available again, but empty.
    pub fn giving_up(group: GroupId, empty: S, unix_time: Duration) -> Self {
        let stage = Stage { copy: 0, wanted: vec![KeyRange::all()], only: Some(group), missed_from: None };
        Self { stage, ..Self::new(Group::new(empty), unix_time) }
    }

    /// Creates a rescue with one copy and no ranges to rescue. The caller fills in `stage`.
    fn new(mut copy: Group<S>, unix_time: Duration) -> Self {
        Self {
            stage: Stage::prepare(0, &mut copy, unix_time),
            copies: vec![copy],
            later_stages: Vec::new(),
            arrival: None,
            dropped: Vec::new(),
            replicas: 1,
            skipped: Vec::new(),
            unix_time,
            destination: None,
            own: None,
            reported: None,
            steps: 0,
            runs: 0,
            obstacle: None,
            rescued: Rescued::default(),
        }
    }

    /// Sets the desired group size. The rescue fails unless a new group gets a majority of `replicas`, or of
    /// all nodes if the cluster has fewer.
    #[must_use]
    pub fn with_replicas(self, replicas: usize) -> Self {
        Self { replicas, ..self }
    }

    /// Gives up the shards of previous owners that have not answered. Call this only if an operator has
    /// accepted that loss.
    pub fn forgo_silent_sources(&mut self, claims: &Claims) {
        self.dropped.extend(claims.silent_sources().map(|(_, id)| id));
    }

    /// The next step, for a layout from a linearizable read. `lightest` are the members for a new group.
    pub fn next(&mut self, layout: &Layout, lightest: &[NodeId]) -> Result<RescueStep, Obstacle> {
        self.account(layout);
        self.steps = self.steps.saturating_add(1);
        if self.runs >= RUNS_MAX || self.steps > STEPS_MAX {
            return Err(self.obstacle.unwrap_or(Obstacle::NoAnswer));
        }
        // Switch to another source only between our moves, because all chunks of a move must come from one
        // copy.
        if self.own.is_none() {
            self.choose_arrival(layout);
        }
        if let Some(arrival) = self.arrival.as_ref().filter(|arrival| !arrival.is_whole) {
            return Ok(RescueStep::Run(arrival.task.clone()));
        }
        let lost = self.next_lost(layout);
        // Check now that we can form a new group. Without a bypass, the step below may finish a move and so
        // delete its source's copy, and failing after that could lose the shard.
        if lost.is_some() && self.destination.is_none() {
            self.check_members(layout, lightest)?;
        }
        // A group takes part in one move at a time, so first get the lost group out of its current move.
        let group =
            lost.as_ref().map(|(shard, _)| shard.group).or(self.stage.only).filter(|it| layout.is_lost(*it));
        if let Some(task) = group.and_then(|group| layout.shard_move(layout.group(group)?.moving?)) {
            return Ok(self.continue_move(task, group, layout));
        }
        let Some((shard, range)) = lost else {
            if let Some((_, obstacle)) = self.skipped.first() {
                return Err(*obstacle);
            }
            if let Some(stage) = self.later_stages.pop() {
                self.stage = stage;
                self.steps = 0;
                self.runs = 0;
                return self.next(layout, lightest);
            }
            return Ok(RescueStep::Done(self.rescued.clone().in_view_of(layout)));
        };
        self.prepare_move(layout, shard, range, lightest).map(RescueStep::Change)
    }

    /// The map has accepted `change` at this `epoch`.
    pub fn on_changed(&mut self, change: Change, epoch: Epoch) {
        match change {
            Change::CreateGroup { id, .. } => self.destination = Some(id),
            Change::Move { range, .. } => self.own = Some((MoveId(epoch.0), range)),
            _ => {}
        }
    }

    /// The mover for [`RescueStep::Run`].
    pub fn mover(&self, task: &ShardMove) -> Mover {
        if self.is_fetching() { Mover::fetching(task.clone()) } else { Mover::new(task.clone()) }
    }

    /// Records that a mover has finished (`has_ended`) or was abandoned.
    pub fn on_run(&mut self, has_ended: bool, obstacle: Option<Obstacle>) {
        self.runs = self.runs.saturating_add(1);
        self.obstacle = obstacle.or(self.obstacle);
        let Some(arrival) = self.arrival.as_mut().filter(|arrival| !arrival.is_whole) else { return };
        if arrival.copy.member.whole_import().is_some() {
            prepare_source(&mut arrival.copy, self.unix_time);
            arrival.is_whole = true;
        } else if has_ended && obstacle.is_none() {
            self.dropped.push(arrival.task.id);
            self.arrival = None;
        }
    }

    /// Answers a mover's call on behalf of a lost group. Returns `None` if the call is for the map or a live
    /// group, and must really be sent. `task` must come from `layout`.
    pub fn answer(&mut self, task: &ShardMove, call: &MoverCall, layout: &Layout) -> Option<StepReply> {
        let is_own = self.is_own(task);
        let reply = match call {
            MoverCall::Map(_) => return None,
            MoverCall::Write(group, _) | MoverCall::Read(group, _) if !layout.is_lost(*group) => return None,
            MoverCall::Write(group, step) if *group == task.to && self.is_fetching() => {
                self.import(step.clone())
            }
            MoverCall::Write(group, step) if Some(*group) == task.from && is_own => self.offer(step.clone()),
            MoverCall::Read(_, export) if is_own => self.source().member.export(export, &self.source().state),
            // Any other step asks the lost group to act on an outcome. It cannot, so pretend that it has.
            _ => Reply::Ended,
        };
        Some(StepReply(reply))
    }

    fn is_own(&self, task: &ShardMove) -> bool {
        self.own.as_ref().is_some_and(|(id, _)| *id == task.id)
    }

    fn is_fetching(&self) -> bool {
        self.arrival.as_ref().is_some_and(|arrival| !arrival.is_whole)
    }

    fn source(&self) -> &Group<S> {
        self.arrival.as_ref().map_or(&self.copies[self.stage.copy], |arrival| &arrival.copy)
    }

    /// Sets `arrival` to the latest move that the copy has missed and whose source can still deliver the
    /// shard.
    fn choose_arrival(&mut self, layout: &Layout) {
        // Without a bypass, the missed move disappears from the layout before we have rescued its shard. Keep
        // what we have fetched until then, because the previous owner has dropped it.
        let is_pending = |arrival: &Arrival<S>| {
            arrival.is_whole
                && layout.shard_move(arrival.task.id).is_none()
                && layout.awaits_rescue(&arrival.task)
        };
        if self.arrival.as_ref().is_some_and(is_pending) {
            return;
        }
        let is_missed = |task: &&ShardMove| {
            let is_wanted = match self.stage.only {
                Some(only) => only == task.to,
                None => self.stage.wanted.iter().any(|range| range.intersection(&task.range).is_some()),
            };
            let has_source =
                task.from.is_some_and(|from| !layout.is_lost(from)) && !self.dropped.contains(&task.id);
            is_wanted && has_source && self.stage.missed_from.is_some_and(|first| task.id >= first)
        };
        let task = layout.moves().filter(|task| layout.awaits_rescue(task)).filter(is_missed).last();
        if task != self.arrival.as_ref().map(|arrival| &arrival.task) {
            self.arrival = task.map(|task| {
                let mut copy = self.source().empty();
                copy.member.level = ARRIVAL_LEVEL;
                Arrival { task: task.clone(), copy, is_whole: false }
            });
        }
    }

    /// Once our last move is decided, counts its shard as rescued, or notes that the move has failed.
    fn account(&mut self, layout: &Layout) {
        let is_copying = |id| layout.shard_move(id).is_some_and(|it| it.phase == MovePhase::Copying);
        let Some((_, range)) = self.own.take_if(|(id, _)| !is_copying(*id)) else { return };
        if layout.shard(&range.start).is_some_and(|shard| layout.is_lost(shard.group)) {
            self.destination = None;
            if self.arrival.is_none()
                && let Some(obstacle) = self.obstacle.take_if(|obstacle| is_of_one_shard(*obstacle))
            {
                self.skipped.push((range, obstacle));
                self.steps = 0;
                self.runs = 0;
            }
            return;
        }
        let owner = layout.shard(&range.start).and_then(|shard| layout.group(shard.group));
        let few_replicas = owner.map(|group| group.members.len()).filter(|size| *size <= self.replicas / 2);
        let keys = self.source().state.measure(&range).keys;
        add_rescued(&mut self.rescued, Rescued { shards: 1, keys, lost: Vec::new(), few_replicas });
        self.steps = 0;
        self.runs = 0;
    }

    /// The next lost shard to rescue, and the part of it that the current source can supply.
    fn next_lost<'a>(&mut self, layout: &'a Layout) -> Option<(&'a Shard, KeyRange)> {
        if let Some(arrival) = &self.arrival {
            let range = layout.keys_at_destination(&arrival.task).next()?;
            return Some((layout.shard(&range.start)?, range));
        }
        while let Some(wanted) = self.stage.wanted.last().cloned() {
            let only = self.stage.only;
            let is_meant = |group| only.is_none_or(|only| only == group) && layout.is_lost(group);
            let shards = layout.shards.starting_at(&layout.shard(&wanted.start)?.range.start);
            let mut parts = shards.map_while(|(_, shard)| Some((shard, shard.range.intersection(&wanted)?)));
            let is_skipped = |part: &KeyRange| self.skipped.iter().any(|(range, _)| range.covers(part));
            if let Some(lost) = parts.find(|(shard, part)| is_meant(shard.group) && !is_skipped(part)) {
                return Some(lost);
            }
            self.stage.wanted.pop();
        }
        None
    }

    /// The next step toward getting the lost `group` out of its current move, `task`.
    fn continue_move(&self, task: &ShardMove, group: Option<GroupId>, layout: &Layout) -> RescueStep {
        if task.phase == MovePhase::Copying && !self.is_own(task) {
            RescueStep::Change(Change::Undo(task.id))
        } else if group == Some(task.to) && layout.awaits_rescue(task) {
            // Finishing the move would make its source drop what may be the last copy on disk. After a
            // bypass, the source's own mover finishes it once a new group has the shard.
            RescueStep::Change(Change::Bypass(task.id))
        } else {
            RescueStep::Run(task.clone())
        }
    }

    /// The next change toward moving `range` out of `shard`: split it off, report its size, create a
    /// destination group, and finally start the move.
    fn prepare_move(
        &mut self,
        layout: &Layout,
        shard: &Shard,
        range: KeyRange,
        lightest: &[NodeId],
    ) -> Result<Change, Obstacle> {
        if range.start != shard.range.start {
            return Ok(Change::Split { at: range.start });
        }
        if let Some(at) = range.end.clone().filter(|_| range.end != shard.range.end) {
            return Ok(Change::Split { at });
        }
        // Report the size first, so that the planner counts this load and picks other nodes for the next
        // group.
        if self.reported.replace(range.clone()).as_ref() != Some(&range) {
            // Omit the split point, because long bounds may nearly fill the command. The new owner will
            // report it.
            let measure = Measure { middle: None, ..self.source().state.measure(&range) };
            return Ok(Change::Report { group: shard.group, shards: vec![(range, measure)] });
        }
        let is_idle = |id: &GroupId| {
            layout.is_available(*id) && layout.group(*id).is_some_and(|it| it.moving.is_none())
        };
        match self.destination.filter(is_idle) {
            Some(to) => Ok(Change::Move { range, from: shard.group, to }),
            None => {
                self.check_members(layout, lightest)?;
                Ok(Change::CreateGroup { id: layout.next_group(), members: lightest.into() })
            }
        }
    }

    /// Checks that these `members` are enough for a new group.
    fn check_members(&self, layout: &Layout, members: &[NodeId]) -> Result<(), Obstacle> {
        let staying = layout.nodes().filter(|(_, node)| !node.is_draining).count();
        let is_enough = members.len() > self.replicas.min(staying) / 2;
        is_enough.then_some(()).ok_or_else(|| self.obstacle.unwrap_or(Obstacle::NoDestination))
    }

    /// Handles a step on behalf of the lost source. The copy never drops its keys, because the move may be
    /// undone and retried.
    fn offer(&mut self, step: Step) -> Reply {
        let Group { member, state } =
            self.arrival.as_mut().map_or(&mut self.copies[self.stage.copy], |arrival| &mut arrival.copy);
        match step.action {
            Action::Offer(range) => {
                member.head.last_move = step.id;
                member.head.role = Role::Source(Source::new(range, member.head.limits.max_backlog));
                Reply::Done
            }
            Action::CatchUp { .. } => member.step(step, state),
            _ => Reply::Ended,
        }
    }

    /// Handles a step on behalf of the lost destination of a missed move, by importing into `arrival`.
    fn import(&mut self, step: Step) -> Reply {
        let Some(Arrival { copy, .. }) = &mut self.arrival else { return Reply::Ended };
        if let Action::Import(piece) = &step.action
            && piece.version > copy.member.version
            && piece.version <= S::VERSION
        {
            copy.set_version(piece.version);
        }
        copy.member.step_of_refetch(step, &mut copy.state)
    }
}

impl Stage {
    /// Prepares `copy`, which is `copies[index]`, as a source, and returns a stage for it with no ranges yet.
    fn prepare<S: Keyed>(index: usize, copy: &mut Group<S>, unix_time: Duration) -> Self {
        let last_move = copy.member.head.last_move;
        let has_outcome = matches!(copy.member.head.role, Role::Idle | Role::Dropping(_))
            || copy.member.whole_import().is_some();
        let missed_from = MoveId(last_move.0.saturating_add(has_outcome.into()));
        prepare_source(copy, unix_time);
        Self { copy: index, wanted: Vec::new(), only: None, missed_from: Some(missed_from) }
    }
}

/// Lets a copy act as the source of moves.
fn prepare_source<S: Keyed>(copy: &mut Group<S>, unix_time: Duration) {
    // If the copy has imported a shard completely, treat that shard as owned. We will only use it if the
    // layout assigns it to a lost group.
    if copy.member.whole_import().is_some() {
        let serve = Step { id: copy.member.head.last_move, action: Action::Serve };
        copy.member.step(serve, &mut copy.state);
    }
    copy.member.head.role = Role::Idle;
    // Writes that the copy lacks have used higher indices, which clients may hold as revisions. Jump ahead so
    // that we do not reuse them.
    let seen = copy.member.head.index;
    copy.index_jumped(seen, next_index(seen, unix_time).unwrap_or(seen));
}

/// Adds the result of a later part of a rescue to `total`.
pub fn add_rescued(total: &mut Rescued, part: Rescued) {
    total.shards = total.shards.saturating_add(part.shards);
    total.keys = total.keys.saturating_add(part.keys);
    total.lost = part.lost;
    total.few_replicas = total.few_replicas.into_iter().chain(part.few_replicas).min();
}

impl Rescued {
    fn in_view_of(self, layout: &Layout) -> Self {
        let lost = layout.groups().filter(|(id, group)| group.shards > 0 && layout.is_lost(*id));
        Self { lost: lost.map(|(id, group)| (id, group.shards)).collect(), ..self }
    }
}

impl fmt::Display for Rescued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} shards with {} keys are available again. Writes that their copy lacked are lost.",
            self.shards, self.keys
        )?;
        if let Some(replicas) = self.few_replicas {
            write!(f, "\nThey are on only {replicas} of the nodes that `replicas` asks for: add nodes.")?;
        }
        for (group, shards) in &self.lost {
            write!(
                f,
                "\n{shards} shards of {group} are still lost: recover them at a survivor, restore a backup, or give them up."
            )?;
        }
        Ok(())
    }
}
