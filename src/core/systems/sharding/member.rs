//! A group's side of the sharding protocol: which keys it serves, and how it handles the steps of a move.
//! `sharding.rs` describes the rules of a move. Nothing here depends on the application's types.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use super::arrival::Changes;
use super::key::{Bytes, Span};
use super::ranges::Ranges;
use super::sessions::{Sessions, Slot};
use super::source::Source;
use super::step::{Action, Body, Cursor, Piece, Reply, Scan};
use super::tree::Tree;
use super::{Export, GroupLimits, Key, KeyRange, MoveId, Obstacle, Refusal, Route, Step};
use crate::raft::Index;
use crate::replicated::Halt;
use crate::replicated::application::Sequel;
use crate::versions::ARRIVAL_LEVEL;
use crate::wire;

/// A group remembers where this many of its former shards went, so that it can redirect clients.
const MAX_REDIRECTS: usize = 16;

/// A type-erased view of the application's state, in which values are encoded bytes.
pub(super) trait Values {
    /// The entries of `range`, in the encoding of a group at `level`. A value is `None` if it cannot be encoded.
    fn encoded<'a>(
        &'a self,
        range: &'a KeyRange,
        level: u32,
    ) -> Box<dyn Iterator<Item = (Key, Option<Bytes>)> + 'a>;
    /// Sets and deletes keys. If a value cannot be decoded, changes nothing and returns false.
    fn replace(&mut self, values: Vec<(Key, Option<Bytes>)>) -> bool;
    fn discard(&mut self, range: &KeyRange, limit: usize) -> usize;
    /// Converts values from one version of the application to a later one. `None` if one is unreadable.
    fn converted(&self, values: Changes, from: u32, to: u32) -> Option<Changes>;
    /// The oldest version whose values the application can convert.
    fn min_version(&self) -> u32;
}

/// The sharding state of a data group, which each replica keeps beside the application's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) head: Head,
    /// The active version of the application.
    pub(super) version: u32,
    /// The active level of the group's log (see `versions.rs`). It reads as 0 until level 2 is active.
    pub(super) level: u32,
    /// The random id offset of the group's log, known from level 2 on. A recovery uses it to tell whether two
    /// copies come from the same group, because a backup does not record group ids.
    pub(super) lineage: Option<u64>,
    /// Imported keys that were due to expire during the move (see `arrival.rs`). We keep them out of the
    /// application's state until the group serves them.
    pub(super) parked: Tree<Key, Bytes>,
    pub(super) owned: Ranges,
    pub(super) sessions: Sessions,
    pub(super) findings: Findings,
}

/// What this replica's release has found in the values of a move. Replicas of other releases may find something
/// else, so it is no part of the replicated state: snapshots and comparisons omit it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Findings {
    /// Why we have rejected a chunk of the current move, if this release may be the cause.
    rejection: Option<Halt>,
    pub(super) sequel: Option<Sequel>,
}

impl PartialEq for Findings {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Findings {}

impl Hash for Findings {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The small fields of a `Member`, which a snapshot stores together as its first part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) limits: GroupLimits,
    /// The highest index that was passed to the application, either in this group or in a group from which we
    /// have imported keys.
    pub(super) index: Index,
    /// The id of the latest move that the group has seen.
    pub(super) last_move: MoveId,
    /// The group's role in `last_move`.
    pub(super) role: Role,
    /// The new owners of the shards that have left this group, latest first.
    pub(super) redirects: VecDeque<Route>,
    /// Set once the application uses a feature that prevents shards from leaving this group.
    pub(super) obstacle: Option<Obstacle>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Role {
    /// The group has finished its part in the last move. The application's state holds only keys that the
    /// group owns.
    #[default]
    Idle,
    Source(Source),
    Destination(Destination),
    /// The group is deleting the keys of this range in batches. It joins no other move until they are gone,
    /// because leftovers could mix with the keys of a later import.
    Dropping(KeyRange),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Destination {
    range: KeyRange,
    /// Where the next chunk must start. `None` once the last chunk has been imported.
    cursor: Option<Cursor>,
    /// The hash of the chunk that we are receiving, and its pieces so far.
    digest: u64,
    pieces: Vec<Bytes>,
}

impl Destination {
    fn progress(&self) -> Reply {
        self.cursor.clone().map_or(Reply::Whole, Reply::At)
    }

    /// Buffers `piece`. Returns the encoded chunk if this was its final piece. Otherwise, the `Err` is the
    /// reply that tells the mover what to send next.
    fn receive(&mut self, piece: Piece) -> Result<Vec<u8>, Reply> {
        // Accept only the chunk that was read at our cursor. A delayed or duplicated chunk could otherwise
        // overwrite newer values.
        if self.cursor.as_ref() != Some(&piece.cursor) {
            return Err(self.progress());
        }
        if piece.digest != self.digest {
            if piece.offset > 0 {
                return Err(Reply::Buffered(0));
            }
            (self.digest, self.pieces) = (piece.digest, Vec::new());
        }
        let buffered = self.pieces.iter().map(|piece| piece.0.len() as u64).sum();
        if piece.offset != buffered {
            return Err(Reply::Buffered(buffered));
        }
        let buffered = buffered + piece.bytes.0.len() as u64;
        self.pieces.push(piece.bytes);
        if !piece.is_final {
            return Err(Reply::Buffered(buffered));
        }
        self.digest = 0;
        let pieces = core::mem::take(&mut self.pieces);
        Ok(Vec::from_iter(pieces.iter().map(|piece| &*piece.0)).concat())
    }
}

impl Member {
    /// Checks that the group serves all keys of `span`.
    pub(super) fn check_serves(&self, span: &Span) -> Result<(), Refusal> {
        // Once the source has stopped the range, the map may complete the move at any moment, and the
        // destination may then accept writes. So the source must reject reads too, which could be stale. A
        // destination that has the whole copy asks clients to wait, since it will probably serve soon.
        let is_paused = match &self.head.role {
            Role::Source(source) => source.is_stopped && span.touches(&source.range),
            Role::Destination(destination) => {
                destination.cursor.is_none() && span.touches(&destination.range)
            }
            Role::Idle | Role::Dropping(_) => false,
        };
        if is_paused {
            return Err(Refusal::Paused);
        }
        if self.owned.containing(&span.first).is_some_and(|owned| owned.ends_after(&span.last)) {
            return Ok(());
        }
        Err(Refusal::Moved(self.head.redirects.iter().find(|it| it.range.contains(&span.first)).cloned()))
    }

    /// Admits a write to keys that the group serves. If the keys are moving out, we add them to the journal
    /// so that the destination gets the new values, or pause the write if the journal is full.
    pub(super) fn admit(&mut self, keys: &[Key], span: &Span, slot: Option<Slot>) -> Result<(), Refusal> {
        let Role::Source(source) = &mut self.head.role else { return Ok(()) };
        if source.is_full() && span.touches(&source.range) {
            return Err(Refusal::Paused);
        }
        for key in keys {
            source.note(key, slot.filter(|_| *key == span.first));
        }
        Ok(())
    }

    /// If the group is the source of a move and has not learned its outcome, returns that move's id and
    /// range.
    pub(super) fn offer(&self) -> Option<(MoveId, KeyRange)> {
        let Role::Source(source) = &self.head.role else { return None };
        Some((self.head.last_move, source.range.clone()))
    }

    /// The range that the group imports, and does not serve yet.
    pub(super) const fn imported_range(&self) -> Option<&KeyRange> {
        if let Role::Destination(destination) = &self.head.role { Some(&destination.range) } else { None }
    }

    /// The range that the group has imported completely, and does not serve yet.
    pub(super) const fn whole_import(&self) -> Option<&KeyRange> {
        match &self.head.role {
            Role::Destination(Destination { range, cursor: None, .. }) => Some(range),
            _ => None,
        }
    }

    /// The index to pass to the application for the log entry `entry`. It is higher than any index seen
    /// before, including in previous owners of our keys, so the index of a key never decreases in a move.
    pub(super) fn next_index(&mut self, entry: Index) -> Index {
        self.head.index = entry.max(Index(self.head.index.0.saturating_add(1)));
        self.head.index
    }

    pub(super) fn export(&self, export: &Export, values: &dyn Values) -> Reply {
        match (&self.head.role, self.head.obstacle) {
            _ if export.id > self.head.last_move => Reply::Outdated,
            _ if export.id < self.head.last_move => Reply::Ended,
            (Role::Source(_), Some(obstacle)) => Reply::Blocked(obstacle),
            (Role::Source(source), None) => {
                source.export(export, self, values).unwrap_or_else(Reply::Blocked)
            }
            _ => Reply::Ended,
        }
    }

    pub(super) fn step(&mut self, Step { id, action }: Step, values: &mut dyn Values) -> Reply {
        // Steps can be delayed or duplicated. Move ids only increase, so a lower id belongs to a move that is
        // over.
        if id < self.head.last_move {
            return Reply::Ended;
        }
        if id > self.head.last_move {
            return self.begin(id, action);
        }
        match (&mut self.head.role, action) {
            (Role::Source(_), Action::Offer(_)) => Reply::Done,
            (Role::Source(source), Action::CatchUp { cursor, stop_within }) => {
                source.catch_up(&cursor, stop_within);
                Reply::Done
            }
            (Role::Source(source), Action::Release(route)) if source.is_stopped => {
                let range = source.range.clone();
                self.owned.remove(&range);
                self.head.redirects.truncate(MAX_REDIRECTS - 1);
                self.head.redirects.push_front(route);
                self.drop_keys(range, values)
            }
            (Role::Source(_), Action::Undo) => self.end(),
            (Role::Destination(destination), Action::Accept(_)) => destination.progress(),
            (Role::Destination(_), Action::Import(piece)) => self.import(piece, values),
            (Role::Destination(Destination { range, cursor: None, .. }), Action::Serve) => {
                let range = range.clone();
                if !self.unpark(values) {
                    self.findings.sequel = Some(Sequel::Halt(Halt::UnreadableShard));
                    return Reply::Blocked(Obstacle::Unreadable);
                }
                self.owned.add(range);
                self.end()
            }
            // The mover sends `Serve` only after the group has imported everything. So the release that first
            // applied these entries could read the chunk that we have rejected, and going on would lose the
            // shard. We cannot halt at the chunk itself, because one that no release can read must only block
            // its move.
            (Role::Destination(_), Action::Serve) => {
                self.findings.sequel = self.findings.rejection.map(Sequel::Halt);
                Reply::Blocked(Obstacle::Conflict)
            }
            (Role::Destination(Destination { range, .. }), Action::Undo)
            | (Role::Dropping(range), Action::Undo | Action::Release(_)) => {
                let range = range.clone();
                self.drop_keys(range, values)
            }
            (Role::Idle | Role::Dropping(_), _) => Reply::Ended,
            _ => Reply::Blocked(Obstacle::Conflict),
        }
    }

    /// Like `step`, for a recovery that imports the shard of a completed move a second time (see
    /// `src/core/systems/sharding/adapter/rescue.rs`).
    ///
    /// An import normally copies two things: a *scan* of all keys in the range, and the source's *journal* of
    /// the keys that were written meanwhile (see `source.rs`). It finishes with a chunk that the source marks
    /// as the last, once our cursor has reached the end of the journal.
    ///
    /// In a second import, that chunk may never come, because the source may have discarded its whole journal
    /// during the original move. We do not need those entries, since our scan has copied the values that they
    /// refer to. So once the scan is done, we treat a chunk that does not advance the cursor as the end of
    /// the import.
    pub(super) fn step_of_refetch(&mut self, step: Step, values: &mut dyn Values) -> Reply {
        let scanned = match &step.action {
            Action::Import(piece) if piece.cursor.scan == Scan::Done => Some(piece.cursor.clone()),
            _ => None,
        };
        match (self.step(step, values), &mut self.head.role) {
            (Reply::At(next), Role::Destination(destination)) if scanned.as_ref() == Some(&next) => {
                destination.cursor = None;
                Reply::Whole
            }
            (reply, _) => reply,
        }
    }

    /// Handles the first step of a new move that reaches this group. That can be `Undo`, if it has overtaken
    /// the other steps. We still record the move's id then, so that those steps are ignored when they arrive.
    fn begin(&mut self, id: MoveId, action: Action) -> Reply {
        let reply = match action {
            _ if self.head.role != Role::Idle => return Reply::Blocked(Obstacle::Conflict),
            Action::Accept(range) if self.owned.can_add(&range) => {
                let cursor = Cursor { scan: Scan::Keys(range.start.clone()), journal: 0 };
                let destination =
                    Destination { range, cursor: Some(cursor.clone()), digest: 0, pieces: Vec::new() };
                self.head.role = Role::Destination(destination);
                Reply::At(cursor)
            }
            Action::Offer(range) if self.owned.covers(&range) => {
                self.head.role = Role::Source(Source::new(range, self.head.limits.max_backlog));
                Reply::Done
            }
            Action::Adopt(range) if self.owned.can_add(&range) => {
                self.owned.add(range);
                Reply::Ended
            }
            Action::Undo => Reply::Ended,
            _ => return Reply::Blocked(Obstacle::Conflict),
        };
        self.head.last_move = id;
        self.findings.rejection = None;
        reply
    }

    fn end(&mut self) -> Reply {
        self.head.role = Role::Idle;
        Reply::Ended
    }

    fn drop_keys(&mut self, range: KeyRange, values: &mut dyn Values) -> Reply {
        self.parked = Tree::default();
        let limit = self.head.limits.max_dropped_keys.max(1) as usize;
        if values.discard(&range, limit) < limit {
            return self.end();
        }
        self.head.role = Role::Dropping(range);
        Reply::Dropping
    }

    const fn reject(&mut self, cause: Halt) -> Reply {
        self.findings.rejection = Some(cause);
        Reply::Blocked(Obstacle::Unreadable)
    }

    fn import(&mut self, piece: Piece, values: &mut dyn Values) -> Reply {
        let Role::Destination(destination) = &mut self.head.role else { return Reply::Ended };
        if piece.version > self.version {
            return Reply::Outdated;
        }
        let version = piece.version;
        let body = match destination.receive(piece) {
            Ok(bytes) => wire::decode_in_any_order::<Body>(&bytes).ok(),
            Err(reply) => return reply,
        };
        let body = body.filter(|body| body.values.iter().all(|(key, _)| destination.range.contains(key)));
        let Some(mut body) = body else { return Reply::Blocked(Obstacle::Unreadable) };
        if self.level >= ARRIVAL_LEVEL && version < self.version {
            if version < values.min_version() {
                return self.reject(Halt::RetiredVersion(version));
            }
            let converted = values.converted(body.values, version, self.version);
            let Some(converted) = converted else { return self.reject(Halt::UnreadableShard) };
            if !converted.iter().all(|(key, _)| destination.range.contains(key)) {
                return Reply::Blocked(Obstacle::Unreadable);
            }
            body.values = converted;
            self.findings.sequel = Some(Sequel::Retire);
        }
        let is_parked = |key: &&Key| self.parked.get(key).is_some();
        let replaced: Vec<_> = body.values.iter().map(|(key, _)| key).filter(is_parked).cloned().collect();
        if !values.replace(body.values) {
            return self.reject(Halt::UnreadableShard);
        }
        for key in &replaced {
            self.parked.remove(key);
        }
        self.sessions.expire(body.expired);
        body.watermarks.into_iter().for_each(|(session, number)| self.sessions.acknowledge(session, number));
        body.records.into_iter().for_each(|(slot, record)| self.sessions.insert(slot, record));
        self.sessions.evict(&self.head.limits);
        self.head.index = self.head.index.max(body.index);
        destination.cursor = (!body.is_last).then_some(body.next);
        destination.progress()
    }
}
