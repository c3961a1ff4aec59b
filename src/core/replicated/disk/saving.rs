//! Decides when a state on disk saves a snapshot, and saves it. A *marker* has only the sessions, and a
//! *copy* also has the database's files (see `disk.rs`).
//!
//! The first case that applies decides:
//!
//! 1. The disk is full or corrupt, or our copy has data that may have diverged: save a marker, and abort any
//!    copy in progress.
//! 2. The log has grown by its threshold, which follows the size of the database: save a marker.
//! 3. The quota has rejected growth for a while: save a marker, because the fsync before it may shrink the
//!    database's files.
//! 4. We have a copy that no follower needs: save a marker, which frees the copy's chunks.
//! 5. We have no copy, and a follower that needs one is replying: save a copy, with growing pauses between
//!    attempts.
//!
//! Each case also needs the consent of [`may_snapshot`](crate::raft::Raft::may_snapshot). So a marker waits
//! while a follower receives the copy or catches up after it. Only one snapshot is saved at a time, so a
//! marker also waits during a checkpoint.
//!
//! If a copy went unused because all followers that needed it were full, we make no other until one of them
//! has room, the quorum needs one of them, or the state has shrunk.
//!
//! Either kind may replace the other at the same index. A leader must not wait for a new entry before it
//! makes a copy, because committing that entry may need the very follower that waits for the copy. For the
//! same reason, a leader whose copies keep failing hands over.
//!
//! A leader also hands over if it has had no room for writes for a minute during one checkpoint, because that
//! checkpoint may hang for ever. If it does finish, this node's later checkpoints may take any time.
//! Otherwise nodes with slow checkpoints would keep handing over to each other.

use super::contents::Content;
use super::external::SAVE;
use super::{Job, JobResult, OnDisk, Stamp};
use crate::machine::{Context, Release};
use crate::raft::lagging::{BUDGET_FACTOR, SnapshotReason};
use crate::raft::{Index, Mode, Request};
use crate::replicated::application::Application;
use crate::replicated::codec::Encoder;
use crate::replicated::parts::Part;
use crate::replicated::{Message, Notice, Replica};
use crate::time::Time;
use crate::wire::Encoding;

/// The longest pause between two copies, in intervals of the clock.
const MAX_PAUSE_INTERVALS: u8 = 64;
/// A full node saves a marker after this many intervals, for the sake of its fsync. A database may free space
/// only then, for example by truncating its write-ahead log.
const FULL_INTERVALS: u8 = 16;
/// A leader hands over after this many intervals without room during one checkpoint.
const BLOCKED_INTERVALS: u8 = 60;
/// An upper bound for one part of a marker, without its response.
const PART_BYTES: u64 = 64;
/// An upper bound for the other parts and records of a marker.
const MARKER_BYTES: u64 = 4096;

/// The state of saving snapshots. `E` is their encoder.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Saver<E> {
    save: Option<Save<E>>,
    copier: Copier,
    /// Whether a snapshot has failed in this `clock_interval`. If so, we begin no other until the next
    /// interval.
    is_resting: bool,
    /// The intervals until the next copy may begin, and the pause after that one.
    until_copy: u8,
    copy_pause: u8,
    /// The intervals since the last marker in which this node had no room, up to [`FULL_INTERVALS`].
    full_intervals: u8,
    /// The intervals without room during the copier's current job, up to [`BLOCKED_INTERVALS`].
    /// `is_copier_slow` is set once a job has finished after reaching that limit, which shows that
    /// checkpoints are slow here but do not hang.
    blocked_intervals: u8,
    is_copier_slow: bool,
    /// Whether the files of a checkpoint for a backup are on the disk.
    pub(super) is_backing_up: bool,
    /// Whether the latest attempt has produced a copy.
    has_copied: bool,
    /// The size of the database in the latest copy. `is_declined` is set if that copy was discarded while all
    /// followers that waited for it were full.
    copied_bytes: u64,
    is_declined: bool,
    /// What the store and the database may still take of the disk.
    free_bytes: u64,
    /// The used plus the free bytes, from the latest report that included no temporary files of a copy.
    capacity_bytes: u64,
}

/// The worker that copies the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Copier {
    Idle,
    Busy,
    /// The worker has no job, but the files of a checkpoint are still on disk.
    Holding,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Save<E> {
    kind: Kind,
    /// The last entry in its sessions.
    index: Index,
    /// The growth of the log up to that entry.
    log_bytes: u64,
    encoder: E,
    /// The number of the next chunk.
    chunk: u64,
    /// The part that follows the sessions. `None` until the database has been fsynced or copied, and again
    /// once the part is encoded.
    content: Option<Content>,
    /// Whether the copy has further files.
    has_files: bool,
    waits_for: Option<Wait>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Marker,
    Copy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Wait {
    Job,
    /// We wait until the previous chunk is durable, so that only one is in memory at a time.
    Store,
}

impl<E> Default for Saver<E> {
    fn default() -> Self {
        Self {
            save: None,
            copier: Copier::Idle,
            is_resting: false,
            until_copy: 0,
            copy_pause: 0,
            full_intervals: 0,
            blocked_intervals: 0,
            is_copier_slow: false,
            is_backing_up: false,
            has_copied: false,
            copied_bytes: 0,
            is_declined: false,
            free_bytes: u64::MAX,
            capacity_bytes: 0,
        }
    }
}

impl<E> Saver<E> {
    /// Called once per `clock_interval`. `is_full` says whether our disk quota rejects further growth.
    pub(super) fn on_interval(&mut self, is_full: bool) {
        self.full_intervals = if is_full { FULL_INTERVALS.min(self.full_intervals + 1) } else { 0 };
        if is_full && self.is_copying() && self.copier == Copier::Busy && !self.is_copier_slow {
            self.blocked_intervals = BLOCKED_INTERVALS.min(self.blocked_intervals + 1);
        }
        self.is_resting = false;
        if self.save.is_none() {
            self.until_copy = self.until_copy.saturating_sub(1);
        }
    }

    pub(super) fn on_synced(&mut self) {
        if let Some(save) = self.save.as_mut().filter(|save| save.kind == Kind::Marker) {
            save.content = Some(Content::Marker);
            save.waits_for = None;
        }
    }

    pub(super) fn on_chunk_saved(&mut self) {
        if let Some(save) = &mut self.save {
            save.waits_for.take_if(|wait| *wait == Wait::Store);
        }
    }

    /// Drops the snapshot in progress, for example because Raft has refused a chunk while it receives the
    /// leader's snapshot.
    pub(super) fn give_up(&mut self) {
        self.save = None;
        self.is_resting = true;
    }

    /// Whether the attempts to make a copy have failed, or one has blocked the writes, for about a minute.
    pub(super) fn cannot_copy(&self) -> bool {
        let has_failed = self.copy_pause == MAX_PAUSE_INTERVALS && !self.has_copied && !self.is_copying();
        has_failed || self.blocked_intervals == BLOCKED_INTERVALS
    }

    fn is_copying(&self) -> bool {
        self.save.as_ref().is_some_and(|save| save.kind == Kind::Copy)
    }
}

impl<S: Application> OnDisk<S> {
    /// Begins, continues or abandons a snapshot. Returns whether Raft has received a chunk.
    pub(super) fn continue_saving(
        &mut self,
        replica: &mut Replica<S>,
        cx: &mut impl Context<Replica<S>>,
    ) -> bool {
        let has_reader = needs_snapshot(replica);
        if !has_reader {
            self.saver.until_copy = 0;
            self.saver.copy_pause = 0;
            self.saver.is_declined = false;
        }
        let lacks_room = replica.applier.needs_marker() || replica.applier.is_disk_full;
        let is_useless =
            !has_reader || self.is_copy_overtaken(replica) || replica.digests.diverged().is_some();
        if self.saver.is_copying() && (lacks_room || is_useless) {
            self.abandon_save(replica, cx);
        }
        if self.saver.copier == Copier::Holding && !self.saver.is_copying() {
            self.ask_copier(Job::DeleteCopy);
        }
        if let Some(external) = &mut replica.applier.external
            && external.copy.is_none()
            && !self.saver.is_copying()
        {
            external.before_copy = None;
        }
        match &self.saver.save {
            Some(save) if save.waits_for.is_none() => return self.write_chunk(replica, cx),
            Some(_) => {}
            None => {
                if let Some(kind) = self.due_snapshot(replica, cx.now()) {
                    self.begin_save(replica, kind, cx.now());
                }
            }
        }
        false
    }

    /// Which kind of snapshot to begin now, if any. The module header lists the cases.
    fn due_snapshot(&self, replica: &Replica<S>, now: Time) -> Option<Kind> {
        let raft = replica.raft();
        let applier = &replica.applier;
        let is_able = self.is_between_batches(replica) && !raft.is_restoring();
        if !is_able || self.saver.is_resting || !self.fits_marker(replica) {
            return None;
        }
        let is_permitted = |reason| raft.may_snapshot(replica.applied(), reason, now).is_ok();
        let has_doubtful_copy = applier.has_copy() && replica.digests.diverged().is_some();
        if (applier.needs_marker() || has_doubtful_copy) && is_permitted(SnapshotReason::Disk) {
            return Some(Kind::Marker);
        }
        let frees_copy = applier.has_copy() && !needs_snapshot(replica);
        let may_shrink = self.saver.full_intervals == FULL_INTERVALS;
        if (frees_copy || may_shrink || applier.is_snapshot_due()) && is_permitted(SnapshotReason::Growth) {
            return Some(Kind::Marker);
        }
        let wants_copy = !applier.has_copy()
            && waiting_followers(replica, now).any(|slot| self.may_accept_copy(replica, slot));
        let is_ready = self.saver.copier == Copier::Idle && self.saver.until_copy == 0;
        // If our state has diverged it may be wrong, so it must not replace a follower's state.
        let is_trusted = replica.digests.diverged().is_none();
        (wants_copy && is_ready && is_trusted && is_permitted(SnapshotReason::Follower)).then_some(Kind::Copy)
    }

    /// Whether the follower in `slot` might accept a new copy. It will not if it is still full and the
    /// database has not shrunk since it declined the last one, unless the quorum needs it, in which case it
    /// uses its reserve.
    fn may_accept_copy(&self, replica: &Replica<S>, slot: usize) -> bool {
        let is_repetition =
            self.saver.is_declined && replica.applier.external_bytes() >= self.saver.copied_bytes;
        !is_repetition || !replica.is_full(slot) || replica.needs_full_members()
    }

    /// Whether the disk has space for a marker. A marker may use the disk's reserve, because nothing else can
    /// free the log or the chunks of a copy.
    fn fits_marker(&self, replica: &Replica<S>) -> bool {
        if !replica.applier.is_disk_full {
            return true;
        }
        let sessions = &replica.applier.state;
        let numbers: usize = sessions.open.values().map(|session| session.responses.len()).sum();
        let parts = numbers.saturating_add(sessions.open.len()) as u64;
        let bytes = parts.saturating_mul(PART_BYTES).saturating_add(sessions.bytes);
        bytes.saturating_add(MARKER_BYTES) <= self.saver.free_bytes
    }

    /// Handles a report of the store's disk space. Returns the used bytes to pass on to the quota, which
    /// include the database's files.
    pub(super) fn on_disk_space(&mut self, replica: &Replica<S>, store_bytes: u64, free_bytes: u64) -> u64 {
        let mut used_bytes = store_bytes.saturating_add(replica.applier.file_bytes());
        // The temporary files of a copy lower `free_bytes` without appearing in `used_bytes`, so the disk
        // would seem to shrink. The quota has already set space aside for them, and counting them twice would
        // abort the copy. So keep the earlier capacity while they may exist. That includes the time after the
        // copy is saved or installed, because a report may be older than that.
        let has_checkpoint = self.saver.copier != Copier::Idle || self.saver.is_backing_up;
        if has_checkpoint || replica.applier.has_copy() || replica.raft().is_restoring() {
            used_bytes = used_bytes.max(self.saver.capacity_bytes.saturating_sub(free_bytes));
        } else {
            self.saver.capacity_bytes = used_bytes.saturating_add(free_bytes);
        }
        self.saver.free_bytes = free_bytes.min(replica.config.max_disk_bytes.saturating_sub(used_bytes));
        used_bytes
    }

    /// Whether the log has grown by more than its budget since the copy began, for example because the checkpoint hangs.
    fn is_copy_overtaken(&self, replica: &Replica<S>) -> bool {
        let before = self.saver.save.as_ref().map_or(0, |save| save.log_bytes);
        let base = replica.applier.external_bytes().max(replica.config.compact_after_bytes);
        self.log_bytes.saturating_sub(before) > base.saturating_mul(BUDGET_FACTOR)
    }

    /// Begins a snapshot at the applied entry. We capture the sessions now, and ask the database for an fsync
    /// (for a marker) or a checkpoint (for a copy). The first chunk waits for that job, so the snapshot is
    /// never ahead of the data behind it.
    fn begin_save(&mut self, replica: &mut Replica<S>, kind: Kind, now: Time) {
        if kind == Kind::Marker {
            self.saver.full_intervals = 0;
            if replica.applier.has_copy() {
                let mut waiting = waiting_followers(replica, now).peekable();
                self.saver.is_declined =
                    waiting.peek().is_some() && waiting.all(|slot| replica.is_full(slot));
            }
            self.begin_work(Job::Sync, None, Release::Immediate, now);
        } else {
            self.saver.copy_pause = self.saver.copy_pause.saturating_mul(2).clamp(1, MAX_PAUSE_INTERVALS);
            self.saver.until_copy = self.saver.copy_pause;
            self.saver.has_copied = false;
            // We need the space twice, because the checkpoint's files and the chunks made from them are on
            // the disk at the same time.
            let needed_bytes = replica.applier.external_bytes().saturating_mul(2);
            let free_bytes = self.saver.free_bytes;
            if needed_bytes > free_bytes || replica.applier.is_disk_full {
                return self
                    .jobs
                    .push_back((Job::ReportNoRoom { needed_bytes, free_bytes }, Release::Immediate));
            }
            if let Some(external) = &mut replica.applier.external {
                external.on_copy_begun();
            }
            self.ask_copier(Job::Checkpoint);
        }
        // `due_snapshot` has already asked Raft. Record the permission now, so that Raft does not refuse the
        // first chunk because a lagging follower has returned in the meantime.
        let index = replica.applied();
        replica.applier.raft.permit_snapshot(index, SnapshotReason::Disk, now);
        self.saver.save = Some(Save {
            kind,
            index,
            log_bytes: self.log_bytes,
            encoder: Encoder::new(replica.applier.state.parts_with_sessions(), Encoding::Postcard),
            chunk: 0,
            content: None,
            has_files: kind == Kind::Copy,
            waits_for: Some(Wait::Job),
        });
    }

    /// Saves the next chunk, or asks for the files that fill it. Returns whether Raft has received one.
    fn write_chunk(&mut self, replica: &mut Replica<S>, cx: &mut impl Context<Replica<S>>) -> bool {
        let Some(save) = &mut self.saver.save else { return false };
        let max_bytes = replica.config.raft.max_chunk_bytes;
        let mut is_full = save.encoder.fill(max_bytes);
        if is_full == Some(false)
            && let Some(content) = save.content.take()
        {
            is_full = save.encoder.push(&Part::Content(content)).and_then(|()| save.encoder.fill(max_bytes));
        }
        if is_full == Some(false) && save.has_files {
            save.waits_for = Some(Wait::Job);
            self.ask_copier(Job::ReadCopy);
            return false;
        }
        let Some((data, is_last)) = is_full.and_then(|_| save.encoder.next_chunk(max_bytes)) else {
            // The notice is only a diagnostic, so it need not wait for an fsync.
            cx.notify_immediate(Notice::SnapshotFailed);
            self.abandon_save(replica, cx);
            return false;
        };
        let Save { kind, index, log_bytes, chunk, .. } = *save;
        save.chunk = chunk.saturating_add(1);
        save.waits_for = Some(Wait::Store);
        replica.applier.request(Request::SaveSnapshot { id: SAVE, index, chunk, data, is_last }, cx);

        // After the last chunk, record the kind of the new snapshot in this same step. Otherwise the applier
        // could take a marker for the previous copy, and send its chunks to a follower.
        if !is_last {
            cx.send(replica.raft().id(), Message::ChunkSaved);
        } else if replica.applier.has_saved_chunk() {
            replica.applier.on_snapshot_replaced((kind == Kind::Copy).then_some(index));
            if kind == Kind::Copy {
                self.saver.has_copied = true;
                self.saver.copied_bytes = replica.applier.external_bytes();
                replica.applier.raft.end_withholding(cx.now());
            }
            replica.applier.saved = replica.applier.saved.saturating_add(1);
            self.log_bytes = self.log_bytes.saturating_sub(log_bytes);
            // Update the applier's count right away. With the old value, the quota would ask for another
            // marker in the replica's next step.
            replica.applier.log_bytes = self.log_bytes;
            self.saver.save = None;
        }
        true
    }

    pub(super) fn on_copy_result(
        &mut self,
        replica: &mut Replica<S>,
        result: JobResult,
        cx: &mut impl Context<Replica<S>>,
    ) {
        self.saver.is_copier_slow |= self.saver.blocked_intervals == BLOCKED_INTERVALS;
        self.saver.blocked_intervals = 0;
        if result == JobResult::CopyDeleted {
            self.saver.copier = Copier::Idle;
            return;
        }
        self.saver.copier = Copier::Holding;
        // Ignore the result if its copy was abandoned. It cannot be mistaken for the result of a newer copy,
        // because a copy begins only when the worker is idle.
        let Some(save) = self.saver.save.as_mut().filter(|save| save.kind == Kind::Copy) else { return };
        save.waits_for = None;
        let is_usable = match result {
            JobResult::Copied(stamp) => {
                let stamp = stamp.and_then(|stamp| Stamp::decode(&stamp).ok());
                let stamp =
                    stamp.filter(|stamp| stamp.last.index >= save.index && stamp.check_for(replica).is_ok());
                save.content = stamp.map(Content::Copy);
                stamp.is_some()
            }
            JobResult::CopyPart(Some(part)) => {
                part.is_inside() && save.encoder.push(&Part::File(part)).is_some()
            }
            JobResult::CopyPart(None) => {
                save.has_files = false;
                true
            }
            _ => false,
        };
        if !is_usable {
            self.abandon_save(replica, cx);
        }
    }

    /// Gives up the snapshot that is being saved, and frees its chunks.
    pub(super) fn abandon_save(&mut self, replica: &mut Replica<S>, cx: &mut impl Context<Replica<S>>) {
        if self.saver.save.is_some() {
            self.saver.give_up();
            replica.applier.raft.abandon_snapshot().into_iter().for_each(|record| cx.persist(record));
        }
    }

    fn ask_copier(&mut self, job: Job) {
        self.saver.copier = Copier::Busy;
        self.jobs.push_back((job, Release::Immediate));
    }
}

/// Whether any follower needs a snapshot, even a silent one. A removed member that gets no further messages does not.
fn needs_snapshot<S: Application>(replica: &Replica<S>) -> bool {
    replica.raft().peers().iter().any(|peer| matches!(peer.mode, Mode::Snapshot(_)) && !peer.is_retired)
}

/// The slots of the followers that need a snapshot and have replied recently. The mode alone is not enough,
/// because Raft also begins a transfer to a peer that is down.
fn waiting_followers<S: Application>(replica: &Replica<S>, now: Time) -> impl Iterator<Item = usize> {
    let timeout = replica.config.raft.election_timeout.max;
    let peers = replica.raft().peers().iter().enumerate();
    let waiting = peers.filter(|(_, peer)| matches!(peer.mode, Mode::Snapshot(_)));
    waiting
        .filter(move |(_, peer)| peer.last_reply().is_some_and(|at| now.since(at) <= timeout))
        .map(|(slot, _)| slot)
}
