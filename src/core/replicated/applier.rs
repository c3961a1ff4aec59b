//! A Raft node with a state machine: applies committed entries, compacts the log, and restores snapshots.
//!
//! The state is in memory only. After a restart, the latest snapshot and the log rebuild it. For data on disk, see `disk.rs`.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::replace;

use super::archive::Archive;
use super::backlog::Backlog;
pub(crate) use super::codec::Encoder;
use super::codec::{PartSource, take_parts};
use super::disk::External;
use crate::Payload;
use crate::id::RequestId;
use crate::machine::{Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine, Release};
use crate::raft::lagging::SnapshotReason;
use crate::raft::{self, Index, Notice, Position, Raft, Request, SnapshotInfo, Term};
use crate::time::Time;
use crate::wire::Encoding;

/// The request id with which we ask Raft to save or read a chunk of a snapshot. One id is enough, because at
/// most one such request is in flight.
const SNAPSHOT: RequestId = RequestId(u64::MAX);
/// Each member lowers its snapshot threshold by a different amount, up to this percentage, so that the
/// members do not all save at the same time. With a simple fraction such as a third, their snapshots would
/// often coincide.
const SPREAD_PERCENT: u64 = 37;
/// The log may grow as large as the snapshot before we compact it, but only up to this size. Beyond it, the
/// log may grow to half of the snapshot, because during a compaction the disk holds two snapshots and the
/// log.
const SMALL_SNAPSHOT_BYTES: u64 = 64 << 20;

/// The machine that contains an [`Applier`] with commands `C`.
pub(crate) trait Owner<C>: Machine<Cell = raft::Cell, Entry = raft::Entry<C>> {
    /// The message that the owner sends to itself to learn that a chunk is durable. When it arrives, the
    /// owner must call [`Applier::save_chunk`].
    const CHUNK_SAVED: Self::Message;

    fn message(message: raft::Message<C>) -> Self::Message;

    /// Like `message`, for a snapshot chunk that not every release can restore: one from level 1 on (see
    /// `level.rs`), or one whose snapshot covers `pages` pages of the archive.
    fn snapshot_message(message: raft::Message<C>, _level: u32, _pages: u64) -> Self::Message {
        Self::message(message)
    }

    fn timer(timer: raft::Timer) -> Self::Timer;
}

/// What an [`Applier`] applies entries to: a state machine, or a state machine wrapped in `Sessions`.
pub(crate) trait AppliedState {
    type Command;
    type Response;
    type Parts: PartSource;

    fn apply(&mut self, index: Index, command: Self::Command) -> Self::Response;

    fn parts(&self) -> Self::Parts;

    /// Returns false if the part cannot be decoded.
    fn restore_part(&mut self, part: &[u8]) -> bool;

    fn empty(&self) -> Self;

    fn is_copying_snapshot(&self) -> bool;

    /// Whether the active version is below [`MIN_VERSION`](super::StateMachine::MIN_VERSION).
    fn is_retired(&self) -> bool {
        false
    }
}

impl<S: super::StateMachine> AppliedState for S {
    type Command = S::Command;
    type Response = S::Response;
    type Parts = <S::Snapshot as IntoIterator>::IntoIter;

    fn apply(&mut self, index: Index, command: S::Command) -> S::Response {
        super::StateMachine::apply(self, index, command)
    }

    fn parts(&self) -> Self::Parts {
        self.snapshot().into_iter()
    }

    fn restore_part(&mut self, part: &[u8]) -> bool {
        Encoding::decode(part).map(|part| self.restore(part)).is_ok()
    }

    fn empty(&self) -> Self {
        super::StateMachine::empty(self)
    }

    fn is_copying_snapshot(&self) -> bool {
        super::StateMachine::is_copying_snapshot(self)
    }
}

/// A Raft node with state `T` and commands `C`. `E` is the [`Encoder`] of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Applier<T, C, E> {
    pub(crate) raft: Raft<C>,
    pub(crate) state: T,
    /// The last entry that was applied to `state`.
    pub(crate) applied: Position,
    /// How many snapshots were saved and restored since this node started.
    pub(crate) saved: u64,
    pub(crate) restored: u64,
    work: Work<T, E>,
    /// Whether we hold back the current snapshot from followers, because it is outdated and `work` is saving
    /// a newer one.
    is_renewing: bool,
    compact_after_bytes: u64,
    /// The growth of the log since the last snapshot, and the size of that snapshot.
    pub(super) log_bytes: u64,
    snapshot_bytes: u64,
    /// The bytes of log that a snapshot was begun for, but that no completed snapshot covers yet.
    pub(super) unsaved_bytes: u64,
    /// Whether the disk has no room for another chunk.
    pub(super) is_disk_full: bool,
    /// The bytes of snapshot chunks saved in this step, which `watch_quota` collects at its end. `None` until
    /// the disk space has been reported.
    pub(super) new_chunk_bytes: Option<u64>,
    /// The notices of Raft that are not processed yet. Empty between steps.
    notices: VecDeque<(Notice<C>, Release)>,
    pub(super) backlog: Backlog<C>,
    pub(super) archive: Archive,
    /// The encoding of new snapshots. `None` at level 0, which supports only postcard.
    pub(super) encoding: Option<Encoding>,
    /// The active level of the cluster (see `level.rs`). It stays 0 unless the owner is a `Replica`.
    pub(super) level: u32,
    /// If set, our heartbeat replies report priority 0, so that a leader does not hand over to us because of
    /// our configured priority.
    pub(crate) hides_priority: bool,
    /// Has the same effect as `hides_priority`, while we would make a bad leader, for example because our
    /// disk is full or has a corrupt page. See `repair.rs`.
    pub(super) is_impaired: bool,
    /// Whether a majority contradicts our state (see `digest.rs`). We then send no snapshot, because it could
    /// turn a follower, and with it the majority. We also keep the log as long as the disk allows, so that
    /// the right release can rebuild the state from it.
    pub(super) is_overruled: bool,
    /// Set if the state is on disk.
    pub(super) external: Option<Box<External<C>>>,
}

/// The snapshot that is being saved or restored. `chunk` is the number of its next chunk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Work<T, E> {
    None,
    Save { index: Index, pages: u64, chunk: u64, encoder: E },
    SaveFailed,
    Restore { snapshot: SnapshotInfo, chunk: u64, state: T, bytes: Vec<u8> },
}

/// What `next_event` reports to the machine that contains the applier.
pub(crate) enum Event<C, R> {
    /// The next entry was applied. There is a response if the entry has a command.
    Applied(Option<R>),
    /// A snapshot has replaced the state.
    Restored,
    /// The snapshot up to this index cannot be decoded.
    RestoreFailed(Index),
    /// A snapshot cannot be encoded.
    SaveFailed,
    /// Any other notice of Raft.
    Notice(Notice<C>, Release),
}

impl<T, C> Applier<T, C, Encoder<T::Parts>>
where
    T: AppliedState<Command = C>,
    C: Payload,
{
    /// `raft` must have been recovered with nothing applied.
    pub(crate) fn new(mut raft: Raft<C>, state: T, compact_after_bytes: u64) -> Self {
        raft.require_barrier();
        Self {
            raft,
            state,
            applied: Position { term: Term(0), index: Index(0) },
            saved: 0,
            restored: 0,
            work: Work::None,
            is_renewing: false,
            compact_after_bytes,
            log_bytes: 0,
            snapshot_bytes: 0,
            unsaved_bytes: 0,
            is_disk_full: false,
            new_chunk_bytes: None,
            notices: VecDeque::new(),
            backlog: Backlog::EMPTY,
            archive: Archive::default(),
            encoding: None,
            level: 0,
            hides_priority: false,
            is_impaired: false,
            is_overruled: false,
            external: None,
        }
    }

    /// Steps Raft, passes its effects on to the owner, and queues its notices. Before its own step ends, the
    /// owner must call [`next_event`](Self::next_event) until that returns `None`.
    pub(crate) fn step<O: Owner<C>>(&mut self, input: InputOf<Raft<C>>, cx: &mut impl Context<O>) {
        let (is_leveled, (known, pages)) = (self.encoding.is_some(), self.archive.covered);
        let hides_priority = self.hides_priority || self.is_impaired;
        let level = self.level;
        let withholds_snapshot = self.is_renewing || self.is_overruled;
        let notices = &mut self.notices;
        let mut external = self.external.as_deref_mut();
        let known = external.as_ref().map_or(known, |external| external.copy.unwrap_or_default());
        let mut cx = InnerContext::new(cx, |effect: EffectOf<Raft<C>>, cx| {
            cx.emit(match effect {
                Effect::Persist(record) => Effect::Persist(record),
                // Send only chunks of the snapshot that ends at `known`. We learn the level and the archive
                // pages of a snapshot only by saving or restoring it, and for a state on disk only a copy may
                // be sent (see `disk.rs`). Dropping the chunk is safe, because Raft retransmits it.
                Effect::Send { message, .. } if snapshot_in(&message).is_some_and(|last| last != known) => {
                    return;
                }
                Effect::Send { message, .. } if withholds_snapshot && snapshot_in(&message).is_some() => {
                    return;
                }
                Effect::Send { to, message, release }
                    if (is_leveled || pages > 0) && snapshot_in(&message).is_some() =>
                {
                    Effect::Send { to, message: O::snapshot_message(message, level, pages), release }
                }
                Effect::Send { to, mut message, release } => {
                    if hides_priority && let raft::Message::HeartbeatReply { priority, .. } = &mut message {
                        *priority = 0;
                    }
                    Effect::Send { to, message: O::message(message), release }
                }
                Effect::SetTimer { timer, after } => Effect::SetTimer { timer: O::timer(timer), after },
                Effect::CancelTimer(timer) => Effect::CancelTimer(O::timer(timer)),
                Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
                Effect::Notify { notice, release } => match &mut external {
                    Some(external) if External::concerns(&notice) => return external.push(notice),
                    _ => return notices.push_back((notice, release)),
                },
            });
        });
        self.raft.step(input, &mut cx);
    }

    pub(crate) fn request<O: Owner<C>>(&mut self, request: Request<C>, cx: &mut impl Context<O>) {
        self.step(Input::Request(request), cx);
    }

    /// Applies the next committed entry, or processes Raft's notices until one concerns the owner. If
    /// `may_apply` is false, committed entries stay in the backlog, unless that has grown too large.
    pub(crate) fn next_event<O: Owner<C>>(
        &mut self,
        may_apply: bool,
        cx: &mut impl Context<O>,
    ) -> Option<Event<C, T::Response>> {
        loop {
            if (may_apply || self.is_overfull())
                && let Some(event) = self.apply_next()
            {
                return Some(event);
            }
            let Some((notice, release)) = self.notices.pop_front() else {
                self.renew_outdated_snapshot(cx.now());
                if self.is_snapshot_due() && !self.is_overruled {
                    self.compact(SnapshotReason::Growth, cx.now());
                }
                match self.work {
                    Work::Save { chunk: 0, .. } if !self.state.is_copying_snapshot() => {
                        self.save_chunk(cx);
                        continue;
                    }
                    Work::SaveFailed => {
                        self.work = Work::None;
                        return Some(Event::SaveFailed);
                    }
                    _ => return None,
                }
            };
            if let Some(event) = self.on_notice(notice, release, cx) {
                return Some(event);
            }
        }
    }

    /// Whether the backlog takes so much memory that we apply entries even though this step has used up its
    /// budget (see `budget.rs`).
    fn is_overfull(&self) -> bool {
        self.backlog.bytes / 2
            > self
                .compact_after_bytes
                .max(self.snapshot_bytes)
                .max(self.raft.config().max_cached_bytes as u64)
    }

    /// Whether entries, or the first chunk of a snapshot, wait for a later step.
    pub(super) const fn has_work(&self) -> bool {
        self.backlog.len > 0 || self.awaits_first_chunk()
    }

    pub(super) const fn awaits_first_chunk(&self) -> bool {
        matches!(self.work, Work::Save { chunk: 0, .. })
    }

    pub(super) const fn is_saving(&self) -> bool {
        matches!(self.work, Work::Save { .. })
    }

    /// Whether the log has grown enough to be compacted. The threshold rises with the size of the state, so
    /// that the cost of snapshots stays proportional to the bytes written.
    pub(super) fn is_snapshot_due(&self) -> bool {
        let state_bytes = self.snapshot_bytes.max(self.external_bytes());
        let of_snapshot = state_bytes.min(SMALL_SNAPSHOT_BYTES).max(state_bytes / 2);
        let threshold = self.compact_after_bytes.max(of_snapshot);
        if self.log_bytes <= threshold / 2 {
            return false;
        }
        let members = self.raft.membership();
        let share =
            (threshold.saturating_mul(SPREAD_PERCENT) / 100).checked_div(members.members().len() as u64);
        let earlier = share.unwrap_or(0).saturating_mul(members.slot_of(self.raft.id()).unwrap_or(0) as u64);
        self.log_bytes > threshold.saturating_sub(earlier)
    }

    fn apply_next(&mut self) -> Option<Event<C, T::Response>> {
        let (term, command, bytes) = self.backlog.pop()?;
        let index = Index(self.applied.index.0.saturating_add(1));
        self.applied = Position { term, index };
        self.log_bytes = self.log_bytes.saturating_add(bytes);
        Some(Event::Applied(command.map(|command| self.state.apply(index, command))))
    }

    fn on_notice<O: Owner<C>>(
        &mut self,
        notice: Notice<C>,
        release: Release,
        cx: &mut impl Context<O>,
    ) -> Option<Event<C, T::Response>> {
        match (notice, &self.work) {
            (Notice::Committed { entries, .. }, _) => self.backlog.push(entries),
            // Raft has taken the chunk, but it is not durable yet. `send` holds our message to ourselves back
            // until it is, and only then do we encode the next chunk. So one chunk is in memory at a time.
            (Notice::SnapshotSaved { .. }, Work::Save { .. }) => cx.send(self.raft.id(), O::CHUNK_SAVED),
            (Notice::SnapshotSaved { .. }, _) => self.saved = self.saved.saturating_add(1),
            // A newer snapshot has arrived while we restore an older one. Don't start reading it yet: with
            // two reads in flight, we could take a chunk of one snapshot for a chunk of the other. Raft will
            // refuse the read in flight, and the `Refused` arm below then starts over.
            (Notice::Restore { .. }, Work::Restore { .. }) => {}
            (Notice::Restore { snapshot }, _) => self.begin_restore(snapshot, cx),
            (Notice::SnapshotChunk { data, .. }, _) => return self.restore_chunk(&data, cx),
            (Notice::Refused { id: SNAPSHOT, .. }, Work::Restore { snapshot, .. }) => {
                match self.raft.snapshot() {
                    Some(latest) if latest != snapshot => self.begin_restore(*latest, cx),
                    _ => return Some(Event::RestoreFailed(snapshot.last.index)),
                }
            }
            // Raft has refused to save our chunk, for example because a leader has begun to send us its own
            // snapshot. Give up, and try again once the log has grown again.
            (Notice::Refused { id: SNAPSHOT, .. }, _) => self.work = Work::None,
            (notice, _) => return Some(Event::Notice(notice, release)),
        }
        None
    }

    /// Begins a snapshot, if this node is able to save one and [Raft permits it](Raft::may_snapshot). Returns whether it did.
    pub(crate) fn compact(&mut self, reason: SnapshotReason, now: Time) -> bool {
        if self.external.is_some() {
            return self.request_marker(reason);
        }
        // A backup may be copying the state.
        let is_able =
            matches!(self.work, Work::None) && !self.is_disk_full && !self.state.is_copying_snapshot();
        // A new cluster begins at version 0. If that is retired, we could not restore a snapshot of it.
        let is_useful = !self.state.is_retired();
        let begins = is_able && is_useful && self.raft.permit_snapshot(self.applied.index, reason, now);
        if begins {
            self.begin_save();
        }
        begins
    }

    /// Saves a new snapshot if a follower is about to receive one that is far behind our log. Otherwise the
    /// follower would have to fetch a log that is larger than the state after restoring it.
    fn renew_outdated_snapshot(&mut self, now: Time) {
        let is_saving = self.is_saving();
        self.is_renewing &= is_saving;
        // A new snapshot is not worthwhile if the log fits into `max_inflight_bytes`, because sending the log
        // then takes only one round trip.
        let limit = self.raft.snapshot_bytes().max(self.raft.config().max_inflight_bytes as u64);
        let is_outdated = self.log_bytes.saturating_add(self.unsaved_bytes) > limit;
        if is_outdated && !self.is_impaired && self.raft.take_new_transfers(now) {
            self.is_renewing = is_saving || self.compact(SnapshotReason::Follower, now);
        }
    }

    /// Gives up the snapshot that is being saved, and frees its chunks. Returns their size.
    pub(super) fn abandon_save<O: Owner<C>>(&mut self, cx: &mut impl Context<O>) -> Option<u64> {
        let Work::Save { .. } = self.work else { return None };
        self.work = Work::None;
        self.raft.abandon_snapshot().into_iter().for_each(|record| cx.persist(record));
        Some(self.snapshot_bytes)
    }

    /// While a snapshot is being restored or waits for that: the number of chunks restored so far, and their
    /// total.
    pub(crate) fn restored_chunks(&self) -> Option<(u64, u64)> {
        match (&self.work, self.raft.snapshot()) {
            (Work::Restore { snapshot, chunk, .. }, _) => Some((*chunk, snapshot.chunks)),
            (_, Some(snapshot)) if self.raft.applying() < self.raft.log_start().index => {
                Some((0, snapshot.chunks))
            }
            _ => None,
        }
    }

    fn begin_save(&mut self) {
        self.unsaved_bytes = self.unsaved_bytes.saturating_add(self.log_bytes);
        (self.log_bytes, self.snapshot_bytes) = (0, 0);
        let encoder = Encoder::new(self.state.parts(), self.encoding.unwrap_or(Encoding::Postcard));
        self.work = Work::Save { index: self.applied.index, pages: self.archive.sealed, chunk: 0, encoder };
    }

    /// Encodes and saves the next chunk, if a snapshot is being saved.
    pub(crate) fn save_chunk<O: Owner<C>>(&mut self, cx: &mut impl Context<O>) {
        let Work::Save { index, pages, chunk, encoder } = &mut self.work else { return };
        let Some((data, is_last)) = encoder.next_chunk(self.raft.config().max_chunk_bytes) else {
            self.work = Work::SaveFailed;
            return;
        };
        self.snapshot_bytes = self.snapshot_bytes.saturating_add(data.len() as u64);
        self.new_chunk_bytes = self.new_chunk_bytes.map(|bytes| bytes.saturating_add(data.len() as u64));
        let (index, pages) = (*index, *pages);
        let request = Request::SaveSnapshot { id: SNAPSHOT, index, chunk: *chunk, data, is_last };
        *chunk = chunk.saturating_add(1);
        if is_last {
            self.work = Work::None;
            // The last chunk completes the snapshot and compacts the log, after which a replay can no longer
            // rebuild the archive pages that the snapshot covers. So persist those pages first.
            self.archive.flush(cx);
        }
        self.request(request, cx);
        if self.raft.snapshot().is_some_and(|snapshot| snapshot.last.index == index) {
            self.archive.covered = (index, pages);
        }
        if self.raft.snapshot().is_some_and(|snapshot| snapshot.last.index >= index) {
            self.unsaved_bytes = 0;
        }
    }

    fn begin_restore<O: Owner<C>>(&mut self, snapshot: SnapshotInfo, cx: &mut impl Context<O>) {
        (self.log_bytes, self.snapshot_bytes) = (0, 0);
        self.work = Work::Restore { snapshot, chunk: 0, state: self.state.empty(), bytes: Vec::new() };
        self.request(Request::ReadSnapshot { id: SNAPSHOT, index: snapshot.last.index, chunk: 0 }, cx);
    }

    fn restore_chunk<O: Owner<C>>(
        &mut self,
        data: &[u8],
        cx: &mut impl Context<O>,
    ) -> Option<Event<C, T::Response>> {
        let Work::Restore { snapshot, chunk, mut state, mut bytes } = replace(&mut self.work, Work::None)
        else {
            return None;
        };
        let (index, chunk) = (snapshot.last.index, chunk.saturating_add(1));
        self.snapshot_bytes = self.snapshot_bytes.saturating_add(data.len() as u64);
        bytes.extend(data);
        let is_readable = take_parts(&mut bytes, |part| state.restore_part(part));
        if is_readable && chunk < snapshot.chunks {
            self.work = Work::Restore { snapshot, chunk, state, bytes };
            self.request(Request::ReadSnapshot { id: SNAPSHOT, index, chunk }, cx);
            return None;
        }
        if !bytes.is_empty() {
            return Some(Event::RestoreFailed(index));
        }
        self.adopt(state, snapshot.last, cx);
        Some(Event::Restored)
    }

    /// Replaces the state by that of the snapshot up to `last`.
    pub(super) fn adopt<O: Owner<C>>(&mut self, state: T, last: Position, cx: &mut impl Context<O>) {
        let index = last.index;
        (self.state, self.applied) = (state, last);
        self.archive.covered = (index, 0);
        // Drop the backlog, because the snapshot already contains the effect of those entries.
        (self.backlog, self.log_bytes, self.unsaved_bytes) = (Backlog::EMPTY, 0, 0);
        self.restored = self.restored.saturating_add(1);
        self.request(Request::Restored { index }, cx);
    }
}

/// If `message` carries a chunk of a snapshot, returns the last index of that snapshot.
fn snapshot_in<C>(message: &raft::Message<C>) -> Option<Index> {
    if let raft::Message::InstallSnapshot { chunk, .. } = message {
        Some(chunk.snapshot.last.index)
    } else {
        None
    }
}

/// Renames node ids for the checker's symmetry reduction. Ids inside encoded commands and snapshots cannot be
/// renamed, so a world that has any must not be declared symmetric.
#[cfg(feature = "check")]
impl<T: crate::id::Permute, C: Payload + crate::id::Permute, E> crate::id::Permute for Applier<T, C, E> {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        self.raft.permute(by);
        self.state.permute(by);
        if let Work::Restore { state, .. } = &mut self.work {
            state.permute(by);
        }
    }
}
