//! The mover: a state machine that drives one move of a shard. It chooses each call from the reply to the
//! previous one. `sharding.rs` describes the rules of a move.

use super::key::Bytes;
use super::step::{Action, Chunk, Cursor, Piece, Reply, Scan};
use super::{
    Change, Epoch, Export, Key, Layout, MapError, MoveId, MovePhase, Obstacle, Route, ShardMove, Step,
    StepReply,
};
use crate::id::GroupId;

/// Carries one move to its end, by calls to the map, the source and the destination.
///
/// A mover has no durable state: the map holds the decision, and the destination holds the progress. So any number of movers
/// may work on one move, and a new one continues where another crashed. Run it near the source's leader, since the answer to
/// an [`Export`] contains at least one whole value.
///
/// Make the [`call`](Self::call), and pass its end to exactly one of [`on_map`](Self::on_map), [`on_group`](Self::on_group)
/// and [`on_failure`](Self::on_failure). Never pass the late reply of a call that has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mover {
    task: ShardMove,
    stage: Stage,
    chunk_bytes: u32,
    piece_bytes: u32,
    /// The maximum length of the key in a cursor. Every piece carries its cursor, so a longer key would leave
    /// too little of the command for data.
    cursor_bytes: usize,
    /// Overrides `chunk_bytes` for the next export, if the previous chunk ended at a key that is too long for
    /// a cursor.
    widened_bytes: Option<u32>,
    copied_bytes: u64,
    is_waiting: bool,
    /// Set if this mover only copies the shard of an already completed move, for a recovery. It then finishes
    /// after the copy, without changing the move in the map.
    is_fetching: bool,
    obstacle: Option<Obstacle>,
}

/// The next call of a [`Mover`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "an adapter must make every call")]
pub enum MoverCall {
    /// Send [`MapCommand::Change`](super::MapCommand::Change) to the map.
    Map(Change),
    /// Send [`GroupCommand::Step`](super::GroupCommand::Step) to this group. It needs no session.
    Write(GroupId, Step),
    /// Send [`GroupQuery::Export`](super::GroupQuery::Export) to this group, as a linearizable read.
    Read(GroupId, Export),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// Asks the destination to join the move. It goes before the source, so that the source does not have to
    /// journal writes while a new destination group is still electing its leader.
    Accept,
    Offer(Cursor),
    Export(Cursor),
    Import {
        cursor: Cursor,
        chunk: Chunk,
        digest: u64,
        offset: u64,
        /// How often the destination has replied that it is buffering another mover's chunk instead of ours.
        refusals: u32,
    },
    CatchUp {
        cursor: Cursor,
        stop_within: u64,
    },
    /// Asks the map to complete the move.
    Complete,
    /// Asks the map to undo the move. If the move is already decided, the map's error tells us the outcome.
    Undo,
    // After a completed move come `Serve` and `Release`, and after an undone one `Resume` and `Discard`. In
    // both cases we first tell the group that will serve the keys, to keep their pause short.
    Serve(Epoch),
    Release(Epoch),
    Resume,
    Discard,
    /// The group that must drop its copy does not reply. We submit this change to the map, so that the
    /// unfinished move does not block other moves. Then we send the outcome again, unless the change has
    /// retired that group.
    Unblock(Change),
    Forget,
    Finished,
}

impl Stage {
    const fn first_of(phase: MovePhase) -> Self {
        match phase {
            MovePhase::Copying => Self::Accept,
            MovePhase::Complete(epoch) => Self::Serve(epoch),
            MovePhase::Undone => Self::Resume,
        }
    }
}

impl Mover {
    /// A mover for a move of a committed layout, which may be stale.
    #[must_use]
    pub const fn new(task: ShardMove) -> Self {
        Self {
            stage: Stage::first_of(task.phase),
            task,
            chunk_bytes: 256 << 10,
            piece_bytes: 512 << 10,
            cursor_bytes: 511 << 10,
            widened_bytes: None,
            copied_bytes: 0,
            is_waiting: false,
            is_fetching: false,
            obstacle: None,
        }
    }

    /// Creates a mover that copies the shard of a completed move a second time, for a recovery. It finishes
    /// at the point where a normal mover would ask the map to complete or undo the move.
    pub(super) fn fetching(task: ShardMove) -> Self {
        Self { is_fetching: true, ..Self::new(ShardMove { phase: MovePhase::Copying, ..task }) }
    }

    pub(super) const fn id(&self) -> MoveId {
        self.task.id
    }

    /// How much one call reads from the source; 256 KiB by default. Keys pause while about two chunks are copied.
    #[must_use]
    pub fn chunk_bytes(self, chunk_bytes: u32) -> Self {
        Self { chunk_bytes, ..self }
    }

    /// The most data in one command; 512 KiB by default. A larger chunk, such as one large value, is imported in pieces. With
    /// one key added, a piece must fit into [`max_command_bytes`](crate::raft::Config::max_command_bytes).
    #[must_use]
    pub fn piece_bytes(self, piece_bytes: u32) -> Self {
        Self { piece_bytes: piece_bytes.max(1), ..self }
    }

    pub(super) fn cursor_bytes(self, cursor_bytes: usize) -> Self {
        Self { cursor_bytes, ..self }
    }

    /// The size of the chunks that this mover has delivered.
    #[must_use]
    pub const fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    /// Whether the last call made no progress. Wait a moment before the next one.
    #[must_use]
    pub const fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Why this mover gave up the move, or cannot end it.
    #[must_use]
    pub const fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    /// Halves the piece size after an import was rejected as too large, which happens if a long key in the
    /// cursor takes up much of the command. Returns false if we are not importing, or the pieces are already
    /// as small as we allow.
    pub(super) const fn halve_pieces(&mut self) -> bool {
        const PIECE_BYTES_MIN: u32 = 1 << 10;
        let may_help = matches!(self.stage, Stage::Import { .. }) && self.piece_bytes > PIECE_BYTES_MIN;
        if may_help {
            self.piece_bytes /= 2;
        }
        may_help
    }

    /// The source of an undone move, while the mover waits for it to resume.
    pub(super) fn resuming_source(&self) -> Option<GroupId> {
        self.task.from.filter(|_| self.stage == Stage::Resume)
    }

    /// Gives up waiting for the [resuming source](Self::resuming_source), and goes on to finish the move.
    /// That source must then resume by itself (see `OfferWatch`).
    pub(super) fn skip_source(&mut self) {
        self.stage = Stage::Discard;
    }

    /// Whether the next call goes to a data group rather than the map. This is cheaper than inspecting
    /// `call`, which clones the chunk.
    pub(super) const fn calls_group(&self) -> bool {
        !matches!(
            self.stage,
            Stage::Complete | Stage::Undo | Stage::Unblock(_) | Stage::Forget | Stage::Finished
        )
    }

    /// The call to make now. `None` once the move has ended.
    #[must_use]
    pub fn call(&self) -> Option<MoverCall> {
        let ShardMove { id, from, to, .. } = self.task;
        let (source, range) = (from.unwrap_or(to), || self.task.range.clone());
        let write = |group, action| MoverCall::Write(group, Step { id, action });
        Some(match self.stage.clone() {
            Stage::Accept => write(to, Action::Accept(range())),
            Stage::Offer(_) => write(source, Action::Offer(range())),
            Stage::Export(mut cursor) => {
                if let Scan::Keys(key) = &mut cursor.scan {
                    *key = range().start.max(key.clone());
                }
                MoverCall::Read(source, Export { id, cursor, max_bytes: self.export_bytes() })
            }
            Stage::Import { cursor, chunk, digest, offset, .. } => {
                let rest =
                    usize::try_from(offset).ok().and_then(|at| chunk.body.0.get(at..)).unwrap_or_default();
                let (bytes, rest) = rest.split_at(rest.len().min(self.piece_bytes as usize));
                let (version, is_final, bytes) = (chunk.version, rest.is_empty(), Bytes(bytes.into()));
                write(to, Action::Import(Piece { cursor, version, digest, offset, is_final, bytes }))
            }
            Stage::CatchUp { cursor, stop_within } => write(source, Action::CatchUp { cursor, stop_within }),
            Stage::Complete | Stage::Undo if self.is_fetching => return None,
            Stage::Complete => MoverCall::Map(Change::Complete(id)),
            Stage::Undo => MoverCall::Map(Change::Undo(id)),
            Stage::Serve(_) if from.is_none() => write(to, Action::Adopt(range())),
            Stage::Serve(_) => write(to, Action::Serve),
            Stage::Release(epoch) => {
                write(source, Action::Release(Route { range: range(), group: to, epoch }))
            }
            Stage::Resume => write(source, Action::Undo),
            Stage::Discard => write(to, Action::Undo),
            Stage::Unblock(change) => MoverCall::Map(change),
            Stage::Forget => MoverCall::Map(Change::Forget(id)),
            Stage::Finished => return None,
        })
    }

    /// The map has responded to [`MoverCall::Map`].
    pub fn on_map(&mut self, response: Result<Epoch, MapError>) {
        self.is_waiting = false;
        match (&self.stage, response) {
            (Stage::Complete, Ok(epoch)) => self.learn(MovePhase::Complete(epoch)),
            (Stage::Undo, Ok(_)) => self.learn(MovePhase::Undone),
            (Stage::Complete | Stage::Undo, Err(MapError::WrongPhase(_, phase))) => self.learn(phase),
            (Stage::Forget, Ok(_)) | (_, Err(MapError::NoMove(_))) => self.stage = Stage::Finished,
            (Stage::Unblock(Change::RetireGroup(_)), Ok(_) | Err(MapError::NoGroup(_))) => {
                self.stage = Stage::Forget;
            }
            (Stage::Unblock(_), _) => self.learn(self.task.phase),
            _ => self.is_waiting = true,
        }
    }

    /// A group has replied to [`MoverCall::Write`] or [`MoverCall::Read`].
    pub fn on_group(&mut self, StepReply(reply): StepReply) {
        self.is_waiting = false;
        if let (Stage::Import { chunk, .. }, Reply::At(_) | Reply::Whole) = (&self.stage, &reply) {
            self.copied_bytes = self.copied_bytes.saturating_add(chunk.body.0.len() as u64);
        }
        let is_copying = self.task.phase == MovePhase::Copying;
        self.stage = match (core::mem::replace(&mut self.stage, Stage::Finished), reply) {
            (Stage::Accept, Reply::At(cursor)) => Stage::Offer(cursor),
            (Stage::Offer(cursor) | Stage::CatchUp { cursor, .. }, Reply::Done) => Stage::Export(cursor),
            (Stage::Export(cursor), Reply::Chunk(chunk)) => self.on_chunk(cursor, chunk),
            // Another mover's chunk has replaced ours in the destination's buffer. Restarting from offset 0
            // would replace that chunk in turn, and the two movers could livelock. So we back off
            // exponentially, and restart only after 1, 2, 4, ... refusals.
            (Stage::Import { cursor, chunk, digest, offset, refusals }, Reply::Buffered(0)) => {
                let refusals = refusals.saturating_add(1);
                self.is_waiting = !refusals.is_power_of_two();
                Stage::Import {
                    cursor,
                    chunk,
                    digest,
                    offset: if self.is_waiting { offset } else { 0 },
                    refusals,
                }
            }
            (Stage::Import { cursor, chunk, digest, refusals, .. }, Reply::Buffered(offset)) => {
                Stage::Import { cursor, chunk, digest, offset, refusals }
            }
            (Stage::Import { chunk, .. }, Reply::At(cursor)) => match chunk.catch_up {
                Some(stop_within) => Stage::CatchUp { cursor, stop_within },
                None => Stage::Export(cursor),
            },
            (Stage::Accept | Stage::Import { .. }, Reply::Whole) => Stage::Complete,
            (Stage::Serve(epoch), Reply::Ended) if self.task.from.is_some() => Stage::Release(epoch),
            (Stage::Resume, Reply::Ended) => Stage::Discard,
            (Stage::Serve(_) | Stage::Release(_) | Stage::Discard, Reply::Ended) => Stage::Forget,
            (_, Reply::Ended) if is_copying => Stage::Undo,
            (stage, Reply::Dropping) => stage,
            (stage, Reply::Blocked(obstacle)) => {
                (self.obstacle, self.is_waiting) = (Some(obstacle), !is_copying);
                if is_copying { Stage::Undo } else { stage }
            }
            (stage, _) => {
                self.is_waiting = true;
                stage
            }
        };
    }

    fn export_bytes(&self) -> u32 {
        self.widened_bytes.unwrap_or(self.chunk_bytes)
    }

    /// Chooses the next stage after the source has returned the chunk at `cursor`. Normally we import it.
    ///
    /// A key that is longer than `cursor_bytes` must not be used as a cursor, because every piece carries its
    /// cursor. Such a key is harmless inside a chunk, which is split into pieces. So if the chunk ends at a
    /// long key, we export a larger chunk instead.
    fn on_chunk(&mut self, cursor: Cursor, mut chunk: Chunk) -> Stage {
        let is_long = |cursor: &Cursor| cursor.key_bytes() > self.cursor_bytes;
        if is_long(&cursor) && cursor.scan == Scan::Keys(self.task.range.start.clone()) {
            // The range itself starts at a long key. Nothing is copied yet, so we import an empty chunk that
            // sets the cursor to the empty key, which stands for the start of the range.
            let lowest = Cursor { scan: Scan::Keys(Key::default()), journal: cursor.journal };
            chunk = Chunk::empty(lowest, chunk.version).unwrap_or(chunk);
        } else if chunk.next().as_ref().is_some_and(is_long) {
            let read = u32::try_from(chunk.body.0.len()).unwrap_or(u32::MAX);
            // The body contains the long key as its next cursor, so a budget of at least the body's size is
            // enough for the next export to include that key.
            if let Some(doubled) = self.export_bytes().checked_mul(2) {
                self.widened_bytes = Some(doubled.max(read));
                return Stage::Export(cursor);
            }
        }
        self.widened_bytes = None;
        let digest = xxhash_rust::xxh3::xxh3_64(&chunk.body.0);
        Stage::Import { cursor, chunk, digest, offset: 0, refusals: 0 }
    }

    /// The call has failed or timed out. `layout` is the newest committed one at hand: from it the mover learns of a decision
    /// that it missed, or that the destination is down.
    pub fn on_failure(&mut self, layout: &Layout) {
        self.is_waiting = true;
        match layout.shard_move(self.task.id).map(|known| known.phase) {
            None if layout.epoch().0 >= self.task.id.0 => self.stage = Stage::Finished,
            _ if self.is_fetching => {}
            _ if matches!(self.stage, Stage::Release(_) | Stage::Discard) => self.unblock(layout),
            Some(_) if layout.needs_source(&self.task) => {}
            // The group that serves the shard (the winner) has left the move. Unless it was bypassed, which
            // the arm above handles, that means it has committed the outcome. It may even be retired by now,
            // so stop calling it and go on to the other group.
            Some(_)
                if self
                    .task
                    .winner_and_loser()
                    .is_some_and(|(it, _)| !layout.takes_part(it, self.task.id)) =>
            {
                match self.stage {
                    Stage::Serve(epoch) => self.stage = Stage::Release(epoch),
                    Stage::Resume => self.stage = Stage::Discard,
                    _ => {}
                }
            }
            _ if self.task.phase != MovePhase::Copying || self.stage == Stage::Finished => {}
            Some(MovePhase::Copying) if !layout.is_available(self.task.to) => {
                (self.stage, self.obstacle) = (Stage::Undo, Some(Obstacle::DestinationDown));
            }
            Some(MovePhase::Copying) | None => {}
            Some(decided) => self.learn(decided),
        }
    }

    /// Called each time that the request to drop the leftover copy of a decided move fails. The *winner*, the
    /// group that serves the shard from now on, has committed the outcome. The *loser*, which has the
    /// leftover copy, does not reply.
    ///
    /// We first free the winner, so that it can take part in other moves. If the request fails again after
    /// that, we retire the loser, provided that it has lost its majority and owns no shards.
    fn unblock(&mut self, layout: &Layout) {
        let Some((winner, loser)) = self.task.winner_and_loser() else { return };
        if layout.takes_part(winner, self.task.id) {
            self.stage = Stage::Unblock(Change::Free(self.task.id));
        } else if !layout.is_available(loser) && layout.group(loser).is_some_and(|group| group.shards == 0) {
            self.stage = Stage::Unblock(Change::RetireGroup(loser));
        }
    }

    fn learn(&mut self, phase: MovePhase) {
        (self.task.phase, self.stage) = (phase, Stage::first_of(phase));
    }
}
