//! The leader of a data group: which move it runs and at what pace, when a move is stuck, and which sizes it reports.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Failure, Timing, Turns};
use crate::id::{GroupId, NodeId};
use crate::raft::{Index, Refusal};
use crate::replicated::{self, Cause};
use crate::sharding::step::{Action, Reply};
use crate::sharding::{
    Change, Epoch, GroupLimits, KeyRange, Layout, MapError, Measure, MoveId, MovePhase, Mover, MoverCall,
    NodeInfo, Obstacle, Shard, ShardMove, Step, StepReply,
};
use crate::time::Time;

/// The bounds of a mover's pause after a call without progress. Between them it is a quarter of the time without progress.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// The most shards in one report, which must fit into a command.
const REPORT_MAX: usize = 256;
/// The keys that one entry drops after a move. No other key of the host is served meanwhile. The default must stay, since old logs
/// are applied with it.
const DROPPED_KEYS: u32 = 256;

/// The limits that a new leader sets.
pub fn group_limits() -> GroupLimits {
    GroupLimits { max_dropped_keys: DROPPED_KEYS, ..GroupLimits::default() }
}

/// The moves of one group during one leadership.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MoveQueue {
    group: GroupId,
    /// The move that this leader has ended. A stale layout still shows it.
    done: Option<MoveId>,
    /// Why the current move fails.
    obstacle: Option<Obstacle>,
}

impl MoveQueue {
    pub const fn new(group: GroupId) -> Self {
        Self { group, done: None, obstacle: None }
    }

    /// The move to run, if there is one.
    pub fn next<'a>(&self, layout: &'a Layout) -> Option<&'a ShardMove> {
        self.task(layout).filter(|task| Some(task.id) != self.done)
    }

    /// Whether the run of `task` should be abandoned. A call to a dead destination must not delay the resumption of the source.
    pub fn is_overtaken(&self, task: &ShardMove, layout: &Layout) -> bool {
        self.task(layout).is_none_or(|now| {
            now.id != task.id || (now.phase != task.phase && now.phase == MovePhase::Undone)
        })
    }

    /// A run has finished, or was abandoned. If this returns an obstacle and the leader of the map runs an earlier release, wait for
    /// [`stuck_after`](Timing::stuck_after): its planner would repeat the move at once, and in vain.
    pub fn end(&mut self, run: &MoveRun, layout: &Layout) -> Option<Obstacle> {
        self.done = run.mover.call().is_none().then_some(run.id);
        self.obstacle = run.obstacle.or(self.obstacle);
        let has_ended = self.done.is_some() || self.task(layout).is_none_or(|now| now.id != run.id);
        self.obstacle.take_if(|_| has_ended)
    }

    /// The source copies, since it reads the chunks. After the decision the destination helps, since the source may have died.
    fn task<'a>(&self, layout: &'a Layout) -> Option<&'a ShardMove> {
        let task = layout.shard_move(layout.group(self.group)?.moving?)?;
        (task.from == Some(self.group) || task.phase != MovePhase::Copying).then_some(task)
    }
}

/// A [`Mover`] with its pace. Make its [`call`](Self::call), pass the end to `on_map` or `on_group`, and follow its
/// [`pace`](Self::pace).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MoveRun {
    id: MoveId,
    mover: Mover,
    /// The choice of a member for each call to a group.
    pub turns: Turns,
    /// The last progress, or the end of the pause after it.
    progressed: Time,
    /// The copied bytes that the pace has accounted for.
    paced_bytes: u64,
    /// The most telling reason since the last progress. It becomes the obstacle if the move is undone.
    setback: Option<Obstacle>,
    obstacle: Option<Obstacle>,
}

/// What happens between two calls of a [`MoveRun`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pace {
    /// What the last call has copied.
    pub copied_bytes: u64,
    /// The change that undoes a stuck move. Submit it before the pause.
    pub undo: Option<Change>,
    pub pause: Duration,
}

impl MoveRun {
    pub fn new(task: &ShardMove, timing: &Timing, max_command_bytes: usize, now: Time) -> Self {
        Self::of(Mover::new(task.clone()), timing, max_command_bytes, now)
    }

    pub fn of(mover: Mover, timing: &Timing, max_command_bytes: usize, now: Time) -> Self {
        let piece_bytes = u32::try_from(max_command_bytes / 2).unwrap_or(u32::MAX);
        let mover = mover.chunk_bytes(timing.chunk_bytes).piece_bytes(piece_bytes);
        let mover = mover.cursor_bytes(max_command_bytes - max_command_bytes / 8);
        Self {
            id: mover.id(),
            mover,
            turns: Turns::default(),
            progressed: now,
            paced_bytes: 0,
            setback: None,
            obstacle: None,
        }
    }

    /// The next call. A call to a group gets one attempt. `None` once the move has ended.
    pub fn call(&self) -> Option<MoverCall> {
        self.mover.call()
    }

    /// The call to the map has ended. `None` if it has failed.
    pub fn on_map(&mut self, response: Option<Result<Epoch, MapError>>, layout: &Layout) {
        match response {
            Some(response) => self.mover.on_map(response),
            None => self.mover.on_failure(layout),
        }
    }

    /// The call to a group has ended. `None` if it has failed.
    pub fn on_group(&mut self, reply: Option<StepReply>, layout: &Layout) {
        self.turns.end(reply.is_some());
        if reply == Some(StepReply(Reply::Outdated)) {
            self.setback = Some(Obstacle::Behind);
        }
        match reply {
            Some(reply) => self.mover.on_group(reply),
            None => self.mover.on_failure(layout),
        }
    }

    /// As [`on_group`](Self::on_group), with the reason of the failure.
    pub fn on_failure(&mut self, failure: &Failure, layout: &Layout) {
        use replicated::Error::NotApplied;
        let setback = match failure {
            Failure::Replica(NotApplied(Cause::DiskFull(node))) => Some(Obstacle::DiskFull(*node)),
            Failure::Replica(NotApplied(Cause::Refused(Refusal::TooLarge { .. })))
            | Failure::AnswerNotSent => (!self.mover.halve_pieces()).then_some(Obstacle::TooLarge),
            _ => None,
        };
        self.setback = setback.or(self.setback);
        self.on_group(None, layout);
    }

    /// Stops waiting for the source of an undone move after [`stuck_after`](Timing::stuck_after), since the destination can take part
    /// in no other move meanwhile. Each member that may ever lead the source must have an [`OfferWatch`].
    pub fn skip_silent_source(
        &mut self,
        layout: &Layout,
        timing: &Timing,
        now: Time,
        has_watch: impl Fn(NodeId) -> bool,
    ) {
        let Some(source) = self.mover.resuming_source().and_then(|id| layout.group(id)) else { return };
        let is_gone = |id: NodeId| layout.node(id).is_some_and(NodeInfo::is_written_off);
        let can_resume = source.members.iter().all(|id| has_watch(*id) || is_gone(*id));
        if can_resume && self.idle_time(now) >= timing.stuck_after {
            self.mover.skip_source();
        }
    }

    /// Why the move fails. Report it before the move ends, or the planner begins the same move again.
    pub const fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    /// The time since the last progress.
    pub fn idle_time(&self, now: Time) -> Duration {
        now.since(self.progressed)
    }

    /// What to do before the next call.
    pub fn pace(&mut self, layout: &Layout, timing: &Timing, now: Time) -> Pace {
        // The steward knows about a dead destination already.
        self.obstacle = self.mover.obstacle().filter(|it| *it != Obstacle::DestinationDown).or(self.obstacle);
        let elapsed = now.since(self.progressed);
        if self.mover.is_waiting() {
            let is_copying = layout.shard_move(self.id).is_some_and(|it| it.phase == MovePhase::Copying);
            let undo = (is_copying && elapsed >= timing.stuck_after).then_some(Change::Undo(self.id));
            if undo.is_some() {
                self.obstacle = self.obstacle.or(self.setback).or(Some(Obstacle::NoAnswer));
            }
            return Pace { copied_bytes: 0, undo, pause: (elapsed / 4).clamp(PAUSE_MIN, PAUSE_MAX) };
        }
        self.setback = None;
        let copied_bytes = self.mover.copied_bytes().saturating_sub(self.paced_bytes);
        self.paced_bytes = self.mover.copied_bytes();
        // The pace leaves room for clients and heartbeats. After the last chunk it would only prolong the pause of the keys.
        let micros = copied_bytes.saturating_mul(1_000_000) / timing.copy_bytes_per_second.max(1);
        let is_paced = self.mover.calls_group();
        let pause =
            if is_paced { Duration::from_micros(micros).saturating_sub(elapsed) } else { Duration::ZERO };
        self.progressed = now.after(pause);
        Pace { copied_bytes, undo: None, pause }
    }
}

/// Resumes a source whose move was undone and [ended without it](MoveRun::skip_silent_source).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OfferWatch {
    group: GroupId,
    /// The applied index at which the group was last seen to be no source.
    clear: Option<Index>,
}

impl OfferWatch {
    pub const fn new(group: GroupId) -> Self {
        Self { group, clear: None }
    }

    /// Whether to ask the group for its [offer](crate::sharding::GroupQuery::Offer).
    pub fn is_due(&self, applied: Index) -> bool {
        self.clear != Some(applied)
    }

    /// The step to submit, for an `offer` that was read at the index `applied` or later. Both it and the `layout` may be stale.
    ///
    /// A layout from after the begin of the move shows the group as a party until the move is decided. If it was completed, the group
    /// can own the keys again only by a later move, and then refuses this step.
    pub fn on_offer(
        &mut self,
        applied: Index,
        offer: Option<(MoveId, KeyRange)>,
        layout: &Layout,
    ) -> Option<Step> {
        self.clear = offer.is_none().then_some(applied);
        let (id, range) = offer?;
        let has_ended = layout.epoch().0 >= id.0 && !layout.takes_part(self.group, id);
        let is_owner = layout.shard(&range.start).is_some_and(|shard| shard.group == self.group);
        (has_ended && is_owner).then_some(Step { id, action: Action::Undo })
    }
}

/// Decides which sizes the leader of a group reports to the map, and when it yields to the preferred leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reporter {
    group: GroupId,
    /// The applied index and the newest epoch of a shard, as of the last complete report.
    reported: Option<(Index, Option<Epoch>)>,
}

impl Reporter {
    pub const fn new(group: GroupId) -> Self {
        Self { group, reported: None }
    }

    /// The ranges to measure, in batches. There are none if neither the data nor the shards have changed since the last report.
    pub fn due(&self, layout: &Layout, applied: Index) -> Vec<Vec<KeyRange>> {
        if self.reported == Some(self.version(layout, applied)) {
            return Vec::new();
        }
        let ranges: Vec<_> = layout.shards_of(self.group).map(|shard| shard.range.clone()).collect();
        ranges.chunks(REPORT_MAX).map(<[_]>::to_vec).collect()
    }

    /// The report of one measured batch, if it has news.
    pub fn report(&self, layout: &Layout, mut shards: Vec<(KeyRange, Measure)>) -> Option<Change> {
        shards.retain(|(range, now)| layout.shard(&range.start).is_some_and(|it| is_news(layout, it, now)));
        (!shards.is_empty()).then_some(Change::Report { group: self.group, shards })
    }

    /// The map has accepted the reports of all batches that were [`due`](Self::due) for these arguments.
    pub fn on_reported(&mut self, layout: &Layout, applied: Index) {
        self.reported = Some(self.version(layout, applied));
    }

    /// The member that should take over from the leader `me`. A move is not interrupted for that.
    pub fn successor(&self, layout: &Layout, me: NodeId) -> Option<NodeId> {
        let group = layout.group(self.group)?;
        (group.leader != me && group.moving.is_none()).then_some(group.leader)
    }

    /// How long the successor may take for the read that shows that it is up to date.
    pub fn read_timeout(timing: &Timing) -> Duration {
        timing.attempt_timeout(0)
    }

    fn version(&self, layout: &Layout, applied: Index) -> (Index, Option<Epoch>) {
        (applied, layout.shards_of(self.group).map(|shard| shard.epoch).max())
    }
}

/// Each report makes a new layout for all nodes. Sizes are estimates, so a change of a few percent is not worth one.
fn is_news(layout: &Layout, shard: &Shard, now: &Measure) -> bool {
    let differs = |old: u64, new: u64| old.abs_diff(new) > old / 32;
    let middle = now.middle.as_ref().filter(|key| layout.partitioning().boundary(key) > shard.range.start);
    differs(shard.weight, now.bytes)
        || differs(shard.keys, now.keys)
        || (shard.middle.is_none() && middle.is_some())
}
