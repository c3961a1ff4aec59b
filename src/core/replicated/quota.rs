//! The disk quota: rejects writes that would grow the state before a disk is actually full.
//!
//! The *stored* bytes are the snapshot plus the log. The next snapshot is written next to them, and we assume
//! that it is no larger than both together. So they may take half of what is left of the disk after a
//! *reserve* for deletions, trailing entries and the store's overhead. The archive is never copied, so it
//! counts only once. A node's *room* is the number of bytes by which the stored bytes may still grow, and a
//! node is *full* if its room is less than the largest command.
//!
//! A state that grows by more than the size of its commands defeats this estimate. We then abandon its
//! snapshot before it fills the disk, and from then on assume that the next one needs at least as much.
//!
//! A state on disk (see `disk.rs`) counts three times, because both sides of a transfer hold the database,
//! the files of its copy, and the snapshot chunks made from them. Bytes that are in no copy count once: free
//! pages that the database will reuse, and its growth since the current copy began.
//!
//! An *interval* is one `clock_interval`.

mod minority;
mod relief;

use alloc::collections::BTreeMap;
use core::mem::take;

use self::minority::Minority;
use self::relief::Relief;
use super::application::Application;
use super::{Cause, CommandNumber, Encoded, Message, Replica};
use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::lagging::SnapshotReason;

/// The reserve is a quarter of the disk, up to this size.
const MAX_RESERVE_BYTES: u64 = 256 << 20;
/// Room of this size or more is *ample*: reports to peers are capped at this value, and it sets no limit for
/// them.
const AMPLE_BYTES: u64 = 1 << 30;
/// A peer's report of its room expires after this many intervals, so that a node that is down does not block
/// writes.
const REPORT_INTERVALS: u8 = 3;
/// After how many intervals a full node retries a snapshot that was refused or abandoned.
const RETRY_INTERVALS: u8 = 8;
/// The longest pause, in intervals, between two snapshots that are saved early in order to free space.
const MAX_PAUSE_INTERVALS: u8 = 32;
/// A log below this size is never compacted merely because it exceeds `allowed_log_percent`.
const SMALL_LOG_BYTES: u64 = 64 << 10;
/// A host counts as nearly full if our group's room is less than `NEARLY_FULL_COMMANDS` commands of the
/// largest size, and `allowed_log_percent` is below `NEARLY_FULL_LOG_PERCENT`.
const NEARLY_FULL_COMMANDS: u64 = 16;
const NEARLY_FULL_LOG_PERCENT: u64 = 10;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Quota {
    /// `None` while the size of the disk is unknown.
    #[cfg_attr(feature = "check", permute(skip))]
    disk: Option<Disk>,
    #[cfg_attr(feature = "check", permute(skip))]
    minority: Minority,
    #[cfg_attr(feature = "check", permute(skip))]
    relief: Relief,
    /// The room that peers have reported, and the intervals for which each report still counts.
    peers: BTreeMap<NodeId, (u64, u8)>,
    /// On a host with many groups: our share of its room, and of its trailing entries (see `allowance.rs`).
    /// Otherwise unlimited.
    allowed_room: u64,
    allowed_trailing_bytes: u64,
    /// On a host: the percentage of the stored bytes that the log may take before we compact it early.
    allowed_log_percent: u64,
}

/// This node's disk. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Disk {
    capacity: u64,
    used: u64,
    free: u64,
    /// The bytes that we have accepted from the leader, but that no `DiskSpace` report reflects yet.
    unmeasured: u64,
    /// The same for the chunks of our own snapshot. Both kinds of writes can use up `free` between two
    /// reports.
    unmeasured_chunks: u64,
    /// How many bytes of a snapshot we had written when we abandoned it, as a lower bound for the next one.
    /// Reset once a snapshot completes.
    abandoned: u64,
    /// The room that we last reported to our peers.
    reported: u64,
    is_report_due: bool,
    /// Whether a command has run since `watch_quota` last began a snapshot.
    is_changed: bool,
    /// The intervals since that snapshot began.
    intervals: u8,
    /// The intervals that a full node waits between two such snapshots. It doubles each time, until there is
    /// room again.
    pause: u8,
    /// Whether the host has been nearly full since our last follow-up snapshot (see `watch_quota`).
    was_nearly_full: bool,
}

impl Disk {
    const fn new(capacity: u64) -> Self {
        Self {
            capacity,
            used: 0,
            free: u64::MAX,
            unmeasured: 0,
            unmeasured_chunks: 0,
            abandoned: 0,
            reported: AMPLE_BYTES,
            is_report_due: false,
            is_changed: true,
            intervals: 0,
            pause: 1,
            was_nearly_full: false,
        }
    }

    const fn expected_growth(&self) -> u64 {
        self.unmeasured.saturating_add(self.unmeasured_chunks)
    }

    fn reserve(&self) -> u64 {
        (self.capacity / 4).min(MAX_RESERVE_BYTES)
    }

    /// The disk space needed for `stored` bytes, the next snapshot of them, and the reserve.
    fn needed(&self, stored: u64) -> u64 {
        stored.saturating_add(stored.max(self.abandoned)).saturating_add(self.reserve())
    }

    /// The bytes by which `stored` may grow.
    fn room(&self, stored: u64, archived: u64) -> u64 {
        (self.capacity.saturating_sub(archived).saturating_sub(self.needed(stored)) / 2)
            .min(self.free.saturating_sub(self.reserve() / 4))
    }
}

impl Quota {
    pub(super) fn new(max_disk_bytes: u64) -> Self {
        Self {
            disk: (max_disk_bytes < u64::MAX).then(|| Disk::new(max_disk_bytes)),
            minority: Minority::default(),
            relief: Relief::default(),
            peers: BTreeMap::new(),
            allowed_room: u64::MAX,
            allowed_trailing_bytes: u64::MAX,
            allowed_log_percent: 100,
        }
    }

    pub(super) const fn on_state_changed(&mut self) {
        self.relief.is_current = false;
        if let Some(disk) = &mut self.disk {
            disk.is_changed = true;
        }
    }
}

impl<S: Application> Replica<S> {
    /// The node with the least room for new commands, and that room in bytes: see the [quota](super#the-quota). `None` if no
    /// limit is known.
    pub fn room(&self) -> Option<(NodeId, u64)> {
        let members = self.raft().membership();
        let votes = |node| members.slot_of(node).is_some_and(|slot| members.voters().contains(slot));
        let peers = self.quota.peers.keys().filter_map(|node| Some((*node, self.reported_room(*node)?)));
        let own = self.own_room().map(|room| (self.raft().id(), room));
        own.into_iter().chain(peers.filter(|(node, _)| votes(*node))).min_by_key(|(_, room)| *room)
    }

    /// The room that a member has reported, unless it is ample.
    pub(super) fn reported_room(&self, node: NodeId) -> Option<u64> {
        self.quota.peers.get(&node).map(|(room, _)| *room).filter(|room| *room < AMPLE_BYTES)
    }

    pub(super) fn own_room(&self) -> Option<u64> {
        // A database grows while it is being copied, because it keeps old pages for the copy. That growth is
        // temporary, so we let it use half of the reserve before it counts against the room.
        self.room_without(self.applier.growth_during_copy().min(self.quota.disk?.reserve() / 2))
    }

    /// Our room, ignoring the temporary growth of a database that is being copied. We use this to decide on
    /// early snapshots and handovers. Both abort the copy, so otherwise a copy could abort itself every time.
    fn lasting_room(&self) -> Option<u64> {
        self.room_without(self.applier.growth_during_copy())
    }

    fn room_without(&self, exempt_bytes: u64) -> Option<u64> {
        let room =
            self.quota.disk?.room(self.stored_bytes(), self.single_bytes().saturating_sub(exempt_bytes));
        Some(room.min(self.quota.allowed_room))
    }

    fn stored_bytes(&self) -> u64 {
        let applier = &self.applier;
        let log = [applier.unsaved_bytes, applier.log_bytes, applier.backlog.bytes];
        let state = match &applier.external {
            Some(external) => external.data_bytes().saturating_add(external.queued_bytes),
            None => self.raft().snapshot_bytes(),
        };
        log.into_iter().fold(state, u64::saturating_add)
    }

    /// The bytes that count once, in addition to `stored_bytes`: the archive, and the files of a database.
    fn single_bytes(&self) -> u64 {
        self.applier.state.sealed.bytes.saturating_add(self.applier.file_bytes())
    }

    #[cfg(feature = "std")]
    pub(crate) const fn set_allowance(&mut self, room: u64, trailing_bytes: u64, log_percent: u64) {
        self.quota.allowed_room = room;
        self.quota.allowed_trailing_bytes = trailing_bytes;
        self.quota.allowed_log_percent = log_percent;
    }

    /// Checks whether the disks have room for a write. This runs before the write is proposed or forwarded,
    /// so a rejected attempt has no effect.
    pub(super) fn check_quota(
        &self,
        command: &Encoded,
        may_grow: bool,
        number: Option<CommandNumber>,
    ) -> Result<(), Cause> {
        let Some((node, room)) = self.admitted_room().filter(|_| self.config.enforce_quota) else {
            return Ok(());
        };
        if self.quota.minority.is_declining() {
            // We are dropping the leader's entries for lack of space, so we would never apply this write and
            // could not answer it.
            return Err(Cause::DiskFull(self.raft().id()));
        }
        let (bytes, pending) = (command.size_bytes() as u64, self.pending.bytes() as u64);
        let has_run = |it: CommandNumber| {
            self.applier
                .state
                .open
                .get(&it.session)
                .is_some_and(|open| open.responses.contains_key(&it.number))
        };
        if !may_grow || number.is_some_and(has_run) {
            // Deletions and retries of finished commands are exempt from the quota, but their entries still
            // need space in the log. Keep the last bytes of the disk free for elections, so that reads
            // continue to work.
            let fits =
                |disk: Disk| disk.free >= bytes.saturating_add(pending).saturating_add(disk.reserve() / 16);
            return if self.quota.disk.is_none_or(fits) {
                Ok(())
            } else {
                Err(Cause::DiskFull(self.raft().id()))
            };
        }
        // Every member admits writes concurrently against the same room, so limit our pending bytes to an
        // equal share of it.
        let members = self.raft().membership().members().len() as u64;
        if bytes > room {
            Err(Cause::DiskFull(node))
        } else if pending > 0 && pending.saturating_add(bytes).saturating_mul(members) > room {
            Err(Cause::Full)
        } else {
            Ok(())
        }
    }

    pub(super) fn on_disk_space(&mut self, used: u64, free: u64) {
        let capacity = used.saturating_add(free).min(self.config.max_disk_bytes);
        let disk = self.quota.disk.get_or_insert(Disk::new(capacity));
        let growth = used.saturating_sub(disk.used);
        disk.unmeasured = disk.unmeasured.saturating_sub(growth.saturating_sub(disk.unmeasured_chunks));
        // Once the snapshot is complete, stop expecting its chunks. They may never show up as growth, because
        // completing it frees the previous snapshot and the log.
        disk.unmeasured_chunks =
            if self.applier.is_saving() { disk.unmeasured_chunks.saturating_sub(growth) } else { 0 };
        (disk.capacity, disk.used, disk.free) = (capacity, used, free);
        self.applier.new_chunk_bytes.get_or_insert(0);
        self.check_room_for_chunk();
    }

    /// Records bytes that are about to be written, but that no `DiskSpace` report reflects yet: `accepted`
    /// from the leader's messages, and `chunks` of our own snapshot.
    fn expect_growth(&mut self, accepted: u64, chunks: u64) {
        if let Some(disk) = self.quota.disk.as_mut().filter(|disk| disk.free < AMPLE_BYTES) {
            disk.unmeasured = disk.unmeasured.saturating_add(accepted);
            disk.unmeasured_chunks = disk.unmeasured_chunks.saturating_add(chunks);
            self.check_room_for_chunk();
        }
    }

    fn check_room_for_chunk(&mut self) {
        let Some(disk) = &self.quota.disk else { return };
        let needed = (self.config.raft.max_chunk_bytes as u64).saturating_add(disk.reserve() / 8);
        self.applier.is_disk_full = disk.free.saturating_sub(disk.expected_growth()) < needed;
    }

    pub(super) fn on_room(&mut self, from: NodeId, bytes: u64) {
        if self.other_members().any(|member| member == from) {
            self.quota.peers.insert(from, (bytes, REPORT_INTERVALS));
        }
    }

    pub(super) fn on_quota_interval(&mut self, cx: &mut impl Context<Self>) {
        self.on_minority_interval(cx);
        self.relieve_full_followers(cx.now());
        self.quota.peers.retain(|_, (_, left)| left.checked_sub(1).map(|less| *left = less).is_some());
        if let Some(disk) = &mut self.quota.disk {
            disk.is_report_due = disk.reported < AMPLE_BYTES;
            disk.intervals = disk.intervals.saturating_add(1);
            // Let the expected growth decay, because some of it never shows in a report: duplicate messages
            // are not written, and a compaction frees space at the same time.
            disk.unmeasured /= 2;
            disk.unmeasured_chunks /= 2;
        }
        self.check_room_for_chunk();
    }

    /// Called at the end of each step. Tells our peers if our room has changed noticeably, and compacts the
    /// log early if room is short.
    pub(super) fn watch_quota(&mut self, cx: &mut impl Context<Self>) {
        if let Some(bytes @ 1..) = self.applier.new_chunk_bytes.as_mut().map(take) {
            self.expect_growth(0, bytes);
        }
        let (Some(mut disk), Some(room), None) = (self.quota.disk, self.own_room(), self.halt) else {
            return;
        };
        // Report no room while we drop the leader's messages, whatever `room` says: even an almost empty disk
        // may be too small for the leader's snapshot.
        let shown = if self.quota.minority.is_declining() { 0 } else { room.min(AMPLE_BYTES) };
        let is_report_due = take(&mut disk.is_report_due);
        if is_report_due || shown.abs_diff(disk.reported) > disk.reported / 8 {
            disk.reported = shown;
            // The report is only an estimate that safety does not depend on, so it need not wait for an
            // fsync.
            self.other_members().for_each(|node| cx.send_immediate(node, Message::Room(shown)));
        }
        // Limit the trailing entries to about an eighth of the reserve. Round to a power of two, so that
        // Raft's configuration seldom changes.
        let trailing = (disk.reserve() / 8).next_power_of_two().min(self.quota.allowed_trailing_bytes);
        let trailing = trailing.try_into().unwrap_or(usize::MAX);
        self.applier.raft.set_trailing_bytes(self.config.raft.trailing_bytes.min(trailing));
        let is_unsaved = self.applier.unsaved_bytes > 0;
        if !is_unsaved {
            disk.abandoned = 0;
        }
        let room = self.lasting_room().unwrap_or(room);
        // A tiny command can delete most of the state, and only a new snapshot frees that space. So a full
        // node saves one after any command, with growing pauses.
        let is_full = room < self.config.raft.max_command_bytes as u64;
        if !is_full {
            disk.pause = 1;
        }
        let may_free = is_full && disk.is_changed && disk.intervals >= disk.pause;
        // In a series of deletions, the first few are enough to end `is_full`, so the rest would trigger no
        // snapshot, and their space would stay in use. So if the host was nearly full, save a follow-up
        // snapshot once `MAX_PAUSE_INTERVALS` have passed since the previous one.
        let is_nearly_full = room / NEARLY_FULL_COMMANDS < self.largest_command();
        disk.was_nearly_full |= is_nearly_full && self.quota.allowed_log_percent < NEARLY_FULL_LOG_PERCENT;
        let follows_up = disk.was_nearly_full && disk.is_changed && disk.intervals >= MAX_PAUSE_INTERVALS;
        let allowed_log_bytes = self.stored_bytes().saturating_mul(self.quota.allowed_log_percent) / 100;
        let is_short = self.applier.log_bytes > room.max(disk.reserve() / 16)
            || may_free
            || (is_full && is_unsaved && disk.intervals >= RETRY_INTERVALS);
        let is_due =
            is_short || follows_up || self.applier.log_bytes > allowed_log_bytes.max(SMALL_LOG_BYTES);
        // With `Growth`, Raft postpones the snapshot for followers that still need the log. Override that
        // with `Disk` only if we are really short of space.
        let reason = if is_short { SnapshotReason::Disk } else { SnapshotReason::Growth };
        if is_due && self.applier.compact(reason, cx.now()) {
            (disk.is_changed, disk.intervals) = (false, 0);
            disk.was_nearly_full &= !follows_up;
            if may_free {
                disk.pause = disk.pause.saturating_mul(2).min(MAX_PAUSE_INTERVALS);
            }
        }
        self.quota.disk = Some(disk);
    }

    /// Abandons the snapshot that is being saved, if its next chunk would use the disk space that we keep for
    /// deletions.
    pub(super) fn abandon_oversized_snapshot(&mut self, cx: &mut impl Context<Self>) {
        if self.applier.is_disk_full
            && let Some(disk) = &mut self.quota.disk
            && let Some(bytes) = self.applier.abandon_save(cx)
        {
            disk.abandoned = bytes;
        }
    }
}
