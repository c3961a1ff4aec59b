//! The store of a host: many groups in one write-ahead log, with one sync for the batches of all of them.
//!
//! Format 4 has the files and the frames of format 3, with these differences:
//! - Each value names its group, and its checksum covers the group.
//! - The changes of a frame select, create and delete groups. A checkpoint holds the index of each group, and the tombstones.
//! - All logs go into the frame. A `N.snap` is a pack of relocated entries: see `packing.rs`.
//!
//! Outside of the newest segment, the files occupy about twice the live bytes at most, and one segment more. Relocation
//! needs free space for a checkpoint and a pack. Without it, only files without any live entry are freed.
//!
//! Tombstones are never dropped. A run of consecutive removed ids costs at most 10 bytes in each checkpoint.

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
use crate::driver::store::directory::{create_directory, open_directory};
use crate::driver::store::{ScrubStep, StoreError};
use crate::durable::{Identity, Record};
use crate::id::GroupId;
use crate::raft::{CHUNKS, LOG, SNAPSHOT};
use crate::wire::{self, EncodeError};

/// The writes between two searches for garbage. A search visits the whole index.
const SEARCH_INTERVAL: u64 = 64;
/// A segment ends early once its small batches have this many entries. All groups wait while these are packed, one by one.
const FRAGMENTS_MAX: usize = 8192;

/// The store of the groups of a host. It has two open files and at most one thread, for any number of groups.
pub(in crate::driver) struct GroupStore {
    pub(super) wal: Wal,
    /// Whether entries may have died since the last search.
    may_have_garbage: bool,
    /// The first batch before which a write searches for garbage again.
    next_search: u64,
    /// The first batch before which a write tries again to begin a segment, after space or a descriptor was lacking.
    next_attempt: u64,
    /// The entries of small batches in the newest segment, since the store was opened.
    fragments: usize,
    /// Set if the groups are replicas of Raft.
    rollover: Option<Rollover>,
}

/// What a store knows about the id of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::driver) enum GroupState {
    Unknown,
    Live,
    /// Final: the id is never created again.
    Removed,
}

/// Why a [`GroupBatch`] had no effect.
#[derive(Clone, Debug)]
pub(in crate::driver) enum Refusal {
    /// The group to create exists.
    Exists,
    /// The group has a tombstone.
    Removed,
    /// The group was never created.
    Unknown,
    /// A record does not fit its log, in this batch or in an earlier one of the same write.
    Invalid(StoreError),
}

/// The encoded records of one group, or its creation or removal.
pub(in crate::driver) struct GroupBatch {
    group: GroupId,
    action: Action,
    /// Each value is a range of `values`.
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

    /// Records of a live group. The values are not decoded on trial, so their types must always read back.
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

    /// Removes `group`, and leaves a tombstone, also if the group is unknown. Never refused.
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

    /// Makes `batches` durable, in order and atomically, with one sync. Returns the positions of those that had no effect.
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
        // The budget is measured next, and a replaced snapshot may be larger than the room that is left.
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

    /// Frees the space of dead entries, in one step of bounded size. Returns whether another step may free more. Writes do
    /// this too, so only an idle host needs to call it.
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

    /// Ends the segment after a snapshot. A full disk skips that, as it does for any new segment.
    fn roll_over(&mut self) -> Result<(), StoreError> {
        // The checkpoint covers all groups. The snapshots of one small group must not copy it again and again.
        let is_worthwhile = self.wal.has_written(self.wal.least_segment_bytes());
        if is_worthwhile && self.rollover.as_mut().is_some_and(Rollover::take_turn) {
            self.begin_segment()?;
        }
        Ok(())
    }

    fn begin_segment(&mut self) -> Result<(), StoreError> {
        self.wal.failed = true;
        // On a nearly full disk, a smaller pack may still fit.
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

    /// The values of a live group.
    pub(in crate::driver) fn view<V, E>(&self, group: GroupId) -> Option<GroupView<'_, V, E>> {
        (self.state(group) == GroupState::Live).then(|| GroupView::new(&self.wal, group))
    }

    /// Dead bytes count against the budget of a host. While it `is_short`, the store copies more to free them.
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

    /// An estimate of what the next snapshots of all groups have yet to write. Each is as large as the last one and the log.
    pub(in crate::driver) fn unsaved_bytes(&self) -> u64 {
        let of_group = |index: &Index| {
            // While a snapshot is saved, one of these logs has its first chunks.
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
        // A group sees a prefix of its records, so none may follow a refused one.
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

    /// Adds `batch` to the frame and to the index, or leaves both unchanged.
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
