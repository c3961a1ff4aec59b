//! The store of a host: many groups share one write-ahead log, so one fsync covers the batches of all of
//! them.
//!
//! Format 4 has the files and the frames of format 3, with these differences:
//! - Each value names its group, and its checksum covers the group.
//! - The changes of a frame select, create and delete groups. A checkpoint holds the index of each group, and the tombstones.
//! - All logs go into the frame. A `N.snap` is a pack of relocated entries: see `packing.rs`.
//!
//! Apart from the newest segment, the files occupy at most about twice the live bytes, plus one segment.
//! Relocating entries needs free space for a checkpoint and a pack. Without that space, we can only free
//! files that have no live entry at all.
//!
//! A removed group leaves a *tombstone*, which is kept for ever so that its id cannot be created again. A
//! range of consecutive removed ids costs at most 10 bytes in each checkpoint.

use core::ops::Range;
use std::collections::BTreeSet;
use std::path::Path;

use serde::Serialize;

use super::frame::{self, CONTENT_BYTES_MAX};
use super::index::{Change, Index};
use super::recovery::Mode;
use super::scrub::Rollover;
use super::view::GroupView;
use super::volume::{Directory, Volume};
use super::writing::Batch;
use super::{Format, Sizes, Wal, failed, installation};
use crate::driver::runtime::directory::{DATABASE, HEAD};
use crate::driver::store::directory::{check_claim, create_directory, open_directory};
use crate::driver::store::{ScrubStep, StoreError};
use crate::durable::{Identity, Record};
use crate::id::GroupId;
use crate::raft::{CHUNKS, LOG, SNAPSHOT};
use crate::wire::{self, EncodeError};

/// The number of batches between two searches for garbage. We do not search on every write, because a search
/// scans the whole index.
const SEARCH_INTERVAL: u64 = 64;
/// We start a new segment early once the current one has this many entries from small batches. Starting a
/// segment copies those entries one by one while all groups wait (see `packing.rs`), so this limits the
/// pause.
const FRAGMENTS_MAX: usize = 8192;

/// The store of the groups of a host. It has two open files and at most one thread, for any number of groups.
pub(in crate::driver) struct GroupStore {
    pub(super) wal: Wal,
    /// Whether entries may have been discarded or removed since the last search for garbage.
    may_have_garbage: bool,
    /// Once the batch number reaches this value, `write` searches for garbage again.
    next_search: u64,
    /// If starting a new segment failed for lack of disk space or file descriptors, the batch number at which
    /// `write` tries again.
    next_attempt: u64,
    /// The number of entries that small batches have written to the newest segment, for `FRAGMENTS_MAX`. It
    /// restarts at 0 when the store is opened.
    fragments: usize,
    /// Starts a new segment after a Raft snapshot. Set if the groups are Raft replicas.
    rollover: Option<Rollover>,
}

/// What a store knows about the id of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::driver) enum GroupState {
    Unknown,
    Live,
    /// The group was removed. This is final: the id can never be created again.
    Removed,
}

/// Why a [`GroupBatch`] had no effect.
#[derive(Clone, Debug)]
pub(in crate::driver) enum Refusal {
    /// The group to create exists.
    Exists,
    /// The group was removed earlier.
    Removed,
    /// The group was never created.
    Unknown,
    /// A record cannot be encoded or applied to its log, either in this batch or in an earlier batch of the
    /// same group in the same `write` call.
    Invalid(StoreError),
}

/// The encoded records of one group, or its creation or removal.
pub(in crate::driver) struct GroupBatch {
    group: GroupId,
    action: Action,
    /// The records to write. Instead of values, they hold the byte ranges of the encoded values in `values`.
    records: Vec<Record<Range<usize>, Range<usize>>>,
    values: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Create,
    Write,
    Remove,
}

impl GroupBatch {
    /// Creates `group` together with its first records.
    pub(in crate::driver) fn create<'a, V: Serialize + 'a, E: Serialize + 'a>(
        group: GroupId,
        records: impl IntoIterator<Item = &'a Record<V, E>>,
    ) -> Result<Self, EncodeError> {
        Ok(Self { action: Action::Create, ..Self::write(group, records)? })
    }

    /// Encodes `records` for an existing group. This does not check that the values can be decoded again, so
    /// use it only with types that always round-trip.
    pub(in crate::driver) fn write<'a, V: Serialize + 'a, E: Serialize + 'a>(
        group: GroupId,
        records: impl IntoIterator<Item = &'a Record<V, E>>,
    ) -> Result<Self, EncodeError> {
        fn encode(value: &impl Serialize, out: &mut Vec<u8>) -> Result<Range<usize>, EncodeError> {
            let start = out.len();
            wire::encode(value, CONTENT_BYTES_MAX, out).map(|()| start..out.len())
        }
        let mut values = Vec::new();
        let encoded = records.into_iter().map(|record| {
            Ok(match *record {
                Record::Put { cell, ref value } => Record::Put { cell, value: encode(value, &mut values)? },
                Record::Remove { cell } => Record::Remove { cell },
                Record::Append { log, index, .. } => {
                    let entries = record.appended().map(|(_, entry)| encode(entry, &mut values));
                    Record::Append { log, index, entries: entries.collect::<Result<_, _>>()? }
                }
                Record::Truncate { log, from } => Record::Truncate { log, from },
                Record::Discard { log, upto } => Record::Discard { log, upto },
            })
        });
        let records = encoded.collect::<Result<_, EncodeError>>()?;
        Ok(Self { group, action: Action::Write, records, values })
    }

    /// Removes `group` and leaves a tombstone, even if the group was never created. The store never rejects
    /// this batch.
    pub(in crate::driver) const fn remove(group: GroupId) -> Self {
        Self { group, action: Action::Remove, records: Vec::new(), values: Vec::new() }
    }

    pub(in crate::driver) const fn group(&self) -> GroupId {
        self.group
    }

    /// The length of the encoded values.
    pub(in crate::driver) const fn bytes(&self) -> usize {
        self.values.len()
    }
}

impl GroupStore {
    /// Creates the store with the batches `first`, as [`WalStore::create`](super::WalStore::create) does.
    pub(in crate::driver) fn create(
        directory: &Path,
        identity: Identity,
        first: &[GroupBatch],
    ) -> Result<(), StoreError> {
        let directory = create_directory(directory, None)?;
        Self::create_on(Directory::boxed(directory), Sizes::current(), identity, first)
    }

    pub(super) fn create_on(
        volume: Box<dyn Volume>,
        sizes: Sizes,
        identity: Identity,
        first: &[GroupBatch],
    ) -> Result<(), StoreError> {
        installation::create_with(volume, sizes, identity, Format::Host, |wal| {
            match wal.write_groups(first)?.into_iter().next() {
                None => Ok(()),
                Some((_, Refusal::Invalid(error))) => Err(error),
                Some((at, refusal)) => {
                    let reason = format!("the first batch of {} is refused: {refusal:?}", first[at].group);
                    Err(failed("creating the store")(std::io::Error::other(reason)))
                }
            }
        })
    }

    /// Opens the store, and checks all live values except those of archives. A refused directory is unchanged.
    pub(in crate::driver) fn open(directory: &Path, identity: Identity) -> Result<Self, StoreError> {
        let directory = open_directory(directory, HEAD)?;
        let store = Self::open_on(Directory::boxed(directory), Sizes::current(), identity)?;
        Ok(Self { rollover: Some(Rollover::after(SNAPSHOT)), ..store })
    }

    pub(super) fn open_on(
        volume: Box<dyn Volume>,
        sizes: Sizes,
        identity: Identity,
    ) -> Result<Self, StoreError> {
        if !installation::is_installed(&*volume)? {
            let path = volume.path().to_owned();
            let has_database = volume.list().map_err(failed("opening the store"))?.contains_key(DATABASE);
            return Err(if has_database {
                StoreError::NotAHost { path }
            } else {
                StoreError::Missing { path: path.join(super::head::NAME) }
            });
        }
        let wal = Wal::recover(volume, sizes, Mode::Host(identity))?;
        Ok(Self {
            wal,
            may_have_garbage: true,
            next_search: 0,
            next_attempt: 0,
            fragments: 0,
            rollover: None,
        })
    }

    /// The live groups, in ascending order.
    pub(in crate::driver) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.wal.index.groups.keys().copied()
    }

    /// Whether the store has never had a group.
    #[cfg(feature = "sharding")]
    pub(in crate::driver) fn is_unused(&self) -> bool {
        self.wal.index.groups.is_empty() && self.wal.index.removed.is_empty()
    }

    pub(in crate::driver) fn state(&self, group: GroupId) -> GroupState {
        self.wal.state(group)
    }

    /// Makes `batches` durable, in order and atomically, with one fsync. Returns the index in `batches` of
    /// each batch that was rejected and had no effect, with the reason.
    ///
    /// After an error, the store refuses every call.
    pub(in crate::driver) fn write(
        &mut self,
        batches: &[GroupBatch],
    ) -> Result<Vec<(usize, Refusal)>, StoreError> {
        self.wal.admit_write()?;
        let is_fragmented =
            self.fragments >= FRAGMENTS_MAX && self.wal.has_written(self.wal.least_segment_bytes());
        if (self.wal.is_segment_full() || is_fragmented) && self.wal.batch >= self.next_attempt {
            self.begin_segment()?;
        } else if self.wal.batch >= self.next_search {
            self.tidy()?;
        }
        let refused = self.wal.write_groups(batches)?;
        if let Some(rollover) = &mut self.rollover {
            batches.iter().for_each(|batch| rollover.observe(&batch.records));
        }
        let small = batches.iter().filter(|batch| (batch.bytes() as u64) < self.wal.small_bytes());
        self.fragments +=
            small.flat_map(|batch| &batch.records).map(|it| it.appended().count()).sum::<usize>();
        let frees =
            |record: &Record<_, _>| matches!(record, Record::Truncate { .. } | Record::Discard { .. });
        self.may_have_garbage |= batches.iter().flat_map(|batch| &batch.records).any(frees);
        // If the host is low on disk space, free dead files now, and bring the next search for garbage
        // forward. The host measures its disk usage after this write, and the dead files of a snapshot that
        // was just replaced could make it look full.
        let is_urgent = self.may_have_garbage && self.wal.is_short_of_room;
        if is_urgent {
            self.next_search = self.next_search.min(self.next_attempt);
        }
        if is_urgent || batches.iter().any(|batch| batch.action == Action::Remove) {
            self.may_have_garbage = true;
            self.wal.reclaim();
        }
        Ok(refused)
    }

    /// Runs one bounded step of garbage collection. Returns whether another step may free more space. `write`
    /// also does this, so only an idle host needs to call it.
    ///
    /// After an error, the store refuses every call.
    pub(in crate::driver) fn tidy(&mut self) -> Result<bool, StoreError> {
        self.wal.admit_write()?;
        if core::mem::take(&mut self.may_have_garbage) {
            self.next_search = self.wal.batch.saturating_add(SEARCH_INTERVAL);
            self.wal.reclaim();
            let tolerated = self.wal.segment_bytes() / if self.wal.is_short_of_room { 4 } else { 1 };
            if self.wal.garbage_bytes() >= tolerated {
                self.begin_segment()?;
            }
        }
        self.roll_over()?;
        Ok(self.may_have_garbage)
    }

    /// Starts a new segment if a group has saved a snapshot (see `Rollover`). If the disk is full, we stay in
    /// the current segment.
    fn roll_over(&mut self) -> Result<(), StoreError> {
        // Each new segment starts with a checkpoint of all groups. Wait until we have written several times
        // that size, so that frequent snapshots of one small group do not keep rewriting the checkpoint.
        let is_worthwhile = self.wal.has_written(self.wal.least_segment_bytes());
        if is_worthwhile && self.rollover.as_mut().is_some_and(Rollover::take_turn) {
            self.begin_segment()?;
        }
        Ok(())
    }

    fn begin_segment(&mut self) -> Result<(), StoreError> {
        self.wal.failed = true;
        // If the first attempt runs out of space, try again with a budget of 0, which relocates fewer entries
        // and may still fit on a nearly full disk.
        if self.wal.begin_segment(self.wal.segment_bytes())? || self.wal.begin_segment(0)? {
            (self.may_have_garbage, self.fragments) = (true, 0);
        } else {
            self.next_attempt = self.wal.batch.saturating_add(SEARCH_INTERVAL);
        }
        self.next_search = self.wal.batch.saturating_add(SEARCH_INTERVAL);
        self.wal.failed = false;
        Ok(())
    }

    /// As [`Store::scrub`](crate::driver::Store::scrub), with the group of the unreadable entry.
    pub(in crate::driver) fn scrub(&mut self) -> Result<(ScrubStep, Option<GroupId>), StoreError> {
        self.wal.scrub()
    }

    /// As [`Store::check_files`](crate::driver::Store::check_files), with the group of each unreadable entry.
    pub(in crate::driver) fn check_files(
        &mut self,
        limit: usize,
    ) -> Result<Vec<(ScrubStep, Option<GroupId>)>, StoreError> {
        self.wal.check_files(limit)
    }

    /// The directory of the store. Fails if that path no longer leads to this store.
    pub(in crate::driver) fn directory(&self) -> Result<&Path, StoreError> {
        self.wal.claim.as_ref().map_or(Ok(()), check_claim)?;
        Ok(self.wal.volume.path())
    }

    /// A read-only view of the cells and logs of `group`, or `None` if that group is not live.
    pub(in crate::driver) fn view<V, E>(&self, group: GroupId) -> Option<GroupView<'_, V, E>> {
        (self.state(group) == GroupState::Live).then(|| GroupView::new(&self.wal, group))
    }

    /// Tells the store whether the host is low on disk space. Dead bytes count against the host's disk
    /// budget, so while `is_short` is set, garbage collection copies more in order to free them.
    pub(in crate::driver) const fn set_short_of_room(&mut self, is_short: bool) {
        self.may_have_garbage |= is_short && !self.wal.is_short_of_room;
        self.wal.is_short_of_room = is_short;
    }

    pub(in crate::driver) fn used_bytes(&self) -> u64 {
        self.wal.used_bytes()
    }

    pub(in crate::driver) fn free_bytes(&self) -> Option<u64> {
        self.wal.volume.free_bytes()
    }

    /// Estimates how many bytes the groups still have to write for their next snapshots. We assume that a
    /// group's next snapshot is as large as its last snapshot plus its log.
    pub(in crate::driver) fn unsaved_bytes(&self) -> u64 {
        let of_group = |index: &Index| {
            // Snapshots alternate between the two `CHUNKS` logs. One holds the last snapshot, if there is
            // one, and the other the chunks saved so far of the next. We subtract those chunks, because they
            // are already on disk. `abs_diff` takes the longer log for the last snapshot, which overestimates
            // once the next one has outgrown it.
            let [one, other] = CHUNKS.map(|log| index.log_bytes(log));
            if index.cells.contains_key(&SNAPSHOT) {
                index.log_bytes(LOG) + one.abs_diff(other)
            } else {
                index.log_bytes(LOG).saturating_sub(one + other)
            }
        };
        self.wal.index.groups.values().map(of_group).sum()
    }

    /// An estimate of the live bytes of `group`.
    pub(in crate::driver) fn group_bytes(&self, group: GroupId) -> u64 {
        self.wal.index.groups.get(&group).map_or(0, Index::live_bytes)
    }
}

impl Wal {
    fn state(&self, group: GroupId) -> GroupState {
        match self.index.groups.get(&group) {
            Some(_) => GroupState::Live,
            None if self.index.is_removed(group) => GroupState::Removed,
            None => GroupState::Unknown,
        }
    }

    fn write_groups(&mut self, batches: &[GroupBatch]) -> Result<Vec<(usize, Refusal)>, StoreError> {
        self.failed = true;
        let (mut frame, mut refused) = (self.begin_batch(), Vec::<(usize, Refusal)>::new());
        // What a group has on disk must always be a prefix of the records that it wrote. So once one of its
        // batches is rejected as invalid, we reject its later batches in this call too.
        let mut broken = BTreeSet::new();
        for (at, batch) in batches.iter().enumerate() {
            let refusal = match (batch.action, self.state(batch.group)) {
                (Action::Remove, _) => {
                    self.index.remove(batch.group);
                    frame.changes.push(Change::Delete(batch.group));
                    None
                }
                (_, GroupState::Removed) => Some(Refusal::Removed),
                (Action::Create, GroupState::Live) => Some(Refusal::Exists),
                (Action::Write, GroupState::Unknown) => Some(Refusal::Unknown),
                _ if broken.contains(&batch.group) => Some(Refusal::Invalid(StoreError::PreviousWriteFailed)),
                _ => self.add_group(&mut frame, batch)?,
            };
            if let Some(refusal) = refusal {
                broken.extend(matches!(refusal, Refusal::Invalid(_)).then_some(batch.group));
                refused.push((at, refusal));
            }
        }
        if !frame.changes.is_empty() {
            self.commit(frame, batches.len())?;
        }
        self.failed = false;
        Ok(refused)
    }

    /// Adds `batch` to `frame` and applies it to the index. If the batch is invalid, changes neither and
    /// returns the reason.
    fn add_group(&mut self, frame: &mut Batch, batch: &GroupBatch) -> Result<Option<Refusal>, StoreError> {
        let (group, bytes_before, changes_before) = (batch.group, frame.frame.len(), frame.changes.len());
        frame.changes.push(if batch.action == Action::Create {
            Change::Create(group)
        } else {
            Change::Select(group)
        });
        let copy = |value: &Range<usize>, place: &[u8], out: &mut Vec<u8>| {
            frame::copy(&batch.values[value.clone()], place, out);
            Ok(())
        };
        let added =
            batch.records.iter().try_for_each(|record| self.add_record(frame, group, record, copy, copy));
        let changes = &frame.changes[changes_before..];
        let mut trial = self.index.groups.get(&group).map(Index::outline).unwrap_or_default();
        let apply = |index: &mut Index| changes.iter().try_for_each(|change| index.apply(change, 0));
        if let Err(error) = added.map_err(StoreError::Encode).and_then(|()| apply(&mut trial)) {
            frame.frame.truncate(bytes_before);
            frame.changes.truncate(changes_before);
            return Ok(Some(Refusal::Invalid(error)));
        }
        apply(self.index.groups.entry(group).or_default()).map(|()| None)
    }
}
