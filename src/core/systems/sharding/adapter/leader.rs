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
    Obstacle, Shard, ShardMove, Step, StepReply,
};
use crate::time::Time;

/// The bounds of a mover's backoff after a call that made no progress. Within them, the pause is a quarter of
/// the time since the last progress.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// The maximum number of shards in one size report, because a report must fit into a command.
const REPORT_MAX: usize = 256;
/// How many keys one log entry drops after a move. We keep this small, because the host serves no requests
/// while it applies the entry.
///
/// Leaders set it through the log. The higher value in `GroupLimits::default` cannot be changed, because
/// existing logs must replay with the same result.
const DROPPED_KEYS: u32 = 256;

/// The limits that a new leader sets.
pub fn group_limits() -> GroupLimits {
    GroupLimits { max_dropped_keys: DROPPED_KEYS, ..GroupLimits::default() }
}

/// Decides which move the leader of a group runs next. Each leadership has its own instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MoveQueue {
    group: GroupId,
    /// The move that this leader has just finished. Our layout may still list it, and we must not run it
    /// again.
    done: Option<MoveId>,
}

impl MoveQueue {
    pub const fn new(group: GroupId) -> Self {
        Self { group, done: None }
    }

    /// The move to run, if there is one.
    pub fn next<'a>(&self, layout: &'a Layout) -> Option<&'a ShardMove> {
        self.task(layout).filter(|task| Some(task.id) != self.done)
    }

    /// Whether we should abandon the run of `task`, because `layout` shows that it is no longer our move or
    /// has been undone. The run may be waiting for a dead destination, and that must not delay telling the
    /// source to resume.
    pub fn is_overtaken(&self, task: &ShardMove, layout: &Layout) -> bool {
        self.task(layout).is_none_or(|now| {
            now.id != task.id || (now.phase != task.phase && now.phase == MovePhase::Undone)
        })
    }

    /// Call this when a run has finished or was abandoned.
    pub fn end(&mut self, run: &MoveRun) {
        self.done = run.mover.call().is_none().then_some(run.id);
    }

    /// The move that this group's leader should drive. While the move is undecided, only the source drives
    /// it, because the chunks are read there. After the decision the destination drives it too, in case the
    /// source has died.
    fn task<'a>(&self, layout: &'a Layout) -> Option<&'a ShardMove> {
        let task = layout.shard_move(layout.group(self.group)?.moving?)?;
        (task.from == Some(self.group) || task.phase != MovePhase::Copying).then_some(task)
    }
}

/// Wraps a [`Mover`] with rate limiting, backoff, and the detection of a stuck move. Make its
/// [`call`](Self::call), pass the outcome to `on_map` or `on_group`, and then do what [`pace`](Self::pace)
/// returns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MoveRun {
    id: MoveId,
    mover: Mover,
    /// The choice of a member for each call to a group.
    pub turns: Turns,
    /// When the move last made progress, plus the rate-limiting pause that followed.
    progressed: Time,
    /// How many of the mover's copied bytes `pace` has already counted.
    paced_bytes: u64,
    /// The latest specific reason why a call has failed since the last progress. If we undo the move as
    /// stuck, we report this as the obstacle.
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

    /// The next call, or `None` once the move has finished. Make only one attempt at a call to a group,
    /// because the mover does its own retries.
    pub fn call(&self) -> Option<MoverCall> {
        self.mover.call()
    }

    /// Passes the map's response to the mover. `None` means that the call has failed.
    pub fn on_map(&mut self, response: Option<Result<Epoch, MapError>>, layout: &Layout) {
        match response {
            Some(response) => self.mover.on_map(response),
            None => self.mover.on_failure(layout),
        }
    }

    /// Passes a group's reply to the mover. `None` means that the call has failed.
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

    /// Like [`on_group`](Self::on_group) for a failed call, but also records the reason. If a piece was too
    /// large, we retry with smaller ones.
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

    /// Stops waiting for the source of an undone move after [`stuck_after`](Timing::stuck_after), because the
    /// destination cannot take part in another move meanwhile.
    ///
    /// The source then resumes by itself, through its [`OfferWatch`].
    pub fn skip_silent_source(&mut self, layout: &Layout, timing: &Timing, now: Time) {
        let has_source = self.mover.resuming_source().is_some_and(|id| layout.group(id).is_some());
        if has_source && self.idle_time(now) >= timing.stuck_after {
            self.mover.skip_source();
        }
    }

    /// Why the move is failing. Report it to the leader of the map before the move ends, or the planner will
    /// start the same move again.
    pub const fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    /// The time since the last progress.
    pub fn idle_time(&self, now: Time) -> Duration {
        now.since(self.progressed)
    }

    /// What to do before the next call.
    pub fn pace(&mut self, layout: &Layout, timing: &Timing, now: Time) -> Pace {
        // Don't report `DestinationDown`: it comes from the layout, so the leader of the map already knows.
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
        // Limit the copy rate, to leave bandwidth for clients and heartbeats. Skip the pause if the next call
        // goes to the map, as it does after the last chunk: the keys are unavailable then, and waiting would
        // only prolong that.
        let micros = copied_bytes.saturating_mul(1_000_000) / timing.copy_bytes_per_second.max(1);
        let is_paced = self.mover.calls_group();
        let pause =
            if is_paced { Duration::from_micros(micros).saturating_sub(elapsed) } else { Duration::ZERO };
        self.progressed = now.after(pause);
        Pace { copied_bytes, undo: None, pause }
    }
}

/// Lets a source group resume serving if its move was undone and then [finished without
/// it](MoveRun::skip_silent_source). No mover will tell that group the outcome, so its leader has to infer it
/// from the layout.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OfferWatch {
    group: GroupId,
    /// The applied index at which we last saw that the group is not the source of a move. We need not check
    /// again until more entries are applied.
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

    /// Returns an `Undo` step if the group still acts as the source of a move (`offer`) that the layout shows
    /// as over. `offer` was read at the index `applied` or later. Both it and `layout` may be stale.
    ///
    /// Undoing is safe despite that. Any layout since the start of the move lists the group as a participant
    /// until the move is decided. If the move was undone, our step is correct. If it was completed, the group
    /// can own the keys again only through a later move, and then it rejects this step for its old id.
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
    /// The group's applied index and the highest epoch of its shards, as of the last complete report. If both
    /// are unchanged, there is nothing new to report.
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

    /// The change that reports a batch of measured shards, leaving out those whose size has barely changed.
    /// `None` if none is left.
    pub fn report(&self, layout: &Layout, mut shards: Vec<(KeyRange, Measure)>) -> Option<Change> {
        shards.retain(|(range, now)| layout.shard(&range.start).is_some_and(|it| is_news(layout, it, now)));
        (!shards.is_empty()).then_some(Change::Report { group: self.group, shards })
    }

    /// The map has accepted the reports of all batches that were [`due`](Self::due) for these arguments.
    pub fn on_reported(&mut self, layout: &Layout, applied: Index) {
        self.reported = Some(self.version(layout, applied));
    }

    /// The preferred leader, if `me` should transfer the leadership to it. We wait while the group takes part
    /// in a move, because a transfer would interrupt the mover.
    pub fn successor(&self, layout: &Layout, me: NodeId) -> Option<NodeId> {
        let group = layout.group(self.group)?;
        (group.leader != me && group.moving.is_none()).then_some(group.leader)
    }

    /// The timeout for the read with which we check that the successor is up to date before a transfer.
    pub fn read_timeout(timing: &Timing) -> Duration {
        timing.attempt_timeout(0)
    }

    fn version(&self, layout: &Layout, applied: Index) -> (Index, Option<Epoch>) {
        (applied, layout.shards_of(self.group).map(|shard| shard.epoch).max())
    }
}

/// Whether the measurement `now` is worth reporting: the size has changed by more than about 3%, or the shard
/// has gained a split point. Each report creates a new layout that is sent to all nodes, and sizes are only
/// estimates anyway.
fn is_news(layout: &Layout, shard: &Shard, now: &Measure) -> bool {
    let differs = |old: u64, new: u64| old.abs_diff(new) > old / 32;
    let middle = now.middle.as_ref().filter(|key| layout.partitioning().boundary(key) > shard.range.start);
    differs(shard.weight, now.bytes)
        || differs(shard.keys, now.keys)
        || (shard.middle.is_none() && middle.is_some())
}
