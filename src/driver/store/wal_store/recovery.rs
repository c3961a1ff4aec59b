//! Crash recovery: replays the newest segment, checks the store, and only then repairs the effects of a crash.

use core::ops::Range;
use std::collections::BTreeMap;
use std::io;

use super::catalog::Catalog;
use super::confinement::confined_body;
use super::frame::{self, HEADER_BYTES, Kind};
use super::head::{self, Head};
use super::index::{Change, FileId, Span};
use super::names::Names;
use super::reading::{self, repeated};
use super::scrub::Scrub;
use super::volume::{Access, Volume, is_full};
use super::writing::{NEXT_SEGMENT, write_zeros};
use super::{ARCHIVE, Format, PLAIN, RAFT_LOG, Segment, Sizes, Wal, failed, installation};
use crate::driver::runtime::directory::{LAST_BATCH, UNFINISHED_DATABASE};
use crate::driver::runtime::reached;
use crate::driver::runtime::sharing::Hold;
use crate::driver::store::StoreError;
use crate::durable::Identity;
use crate::id::LogId;
use crate::wire;

const DOING: &str = "opening the store";

#[derive(Clone, Copy)]
pub(super) enum Mode {
    /// Opens the store read-only, whichever node it belongs to.
    Read,
    Write(Identity),
    /// Like `Write`, but does not verify the entries of log 0 and of the archive. They are verified when the
    /// caller reads them.
    Replay(Identity),
    /// Like `Write`, for the store of a host. Does not verify the archives, or the entries that a snapshot
    /// covers. They are verified when the caller reads them.
    Host(Identity),
}

impl Mode {
    /// Opens the head file. Fails if it belongs to another node, or to a host when we expect a single node,
    /// or the reverse.
    fn open_head(self, volume: &dyn Volume, name: &str) -> Result<(Head, Access), StoreError> {
        let (identity, access) = match self {
            Self::Read => (None, Access::Read),
            Self::Write(identity) | Self::Replay(identity) | Self::Host(identity) => {
                (Some(identity), Access::Write)
            }
        };
        let (head, path) = (Head::open(volume, name, access)?, volume.path().to_owned());
        match (head.format, matches!(self, Self::Host(_))) {
            (Format::Plain, true) => Err(StoreError::NotAHost { path }),
            (Format::Host, false) => Err(StoreError::OfHost { path }),
            _ if identity.is_some_and(|identity| identity != head.identity) => {
                Err(StoreError::Foreign { found: head.identity })
            }
            _ => Ok((head, access)),
        }
    }

    /// Only Raft replicas continue past corrupt entries, because a snapshot may make those entries
    /// unnecessary.
    const fn on_damaged_entry(self) -> OnDamagedEntry {
        match self {
            Self::Read | Self::Write(_) => OnDamagedEntry::Stop,
            Self::Replay(_) | Self::Host(_) => OnDamagedEntry::Continue,
        }
    }

    const fn unchecked_logs(self) -> &'static [LogId] {
        match self {
            Self::Read | Self::Write(_) => &[],
            Self::Replay(_) => &[RAFT_LOG, ARCHIVE],
            Self::Host(_) => &[ARCHIVE],
        }
    }
}

/// What recovery does with a frame in which only entries of log 0 are corrupt (see `confinement.rs`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnDamagedEntry {
    Stop,
    Continue,
}

/// The result of replaying the valid frames of a segment.
#[derive(Default)]
pub(super) struct Replayed {
    pub(super) index: Catalog,
    pub(super) batch: u64,
    checkpoint_bytes: usize,
    pub(super) last_frame: Range<usize>,
    /// If non-zero bytes follow the last valid frame, as after a torn write, the offset at which they end.
    torn_end: Option<usize>,
    /// The number of the last batch whose header lies after the first invalid frame. If there is one, the
    /// invalid frame was once complete, so it is corrupt rather than torn.
    pub(super) later_batch: Option<u64>,
    pub(super) has_damaged_entries: bool,
}

impl Wal {
    pub(super) fn recover(volume: Box<dyn Volume>, sizes: Sizes, mode: Mode) -> Result<Self, StoreError> {
        let head_name = installation::find_head(&*volume)?;
        let (head, access) = mode.open_head(&*volume, head_name)?;
        let hold = |name: &str| match access {
            Access::Write => volume.hold(name).map_err(failed(DOING)),
            _ => Ok(Hold::default()),
        };
        // On Windows, stop other programs from replacing the head while we recover. If it still has its
        // temporary name we cannot do that yet, because the hold would block our own rename.
        let _held_during_recovery = (head_name == head::NAME).then(|| hold(head_name)).transpose()?;
        // List the files only now that we hold the head's lock, so that no other process of this store can
        // still be changing them.
        let names = volume.list().map_err(failed(DOING))?;
        let files: BTreeMap<_, _> =
            names.iter().filter_map(|(name, length)| Some((FileId::parse(name)?, *length))).collect();
        let Some((&id, &length)) = files.iter().rfind(|(file, _)| file.is_segment) else {
            return Err(StoreError::Incomplete { path: volume.path().join("*.log") });
        };
        let path = volume.path().join(id.name());
        // Take the hold first, so that on Windows nobody can replace the segment between our reading it and
        // opening it for writing.
        let held_segment = hold(&id.name())?;
        let mut bytes =
            repeated(&*volume, || reading::read(&*volume, Span { file: id, start: 0, end: length }))?;
        let Replayed {
            index,
            batch,
            checkpoint_bytes,
            last_frame,
            torn_end,
            later_batch,
            has_damaged_entries,
        } = replay(&bytes, &head, id, sizes, mode.on_damaged_entry())
            .map_err(|found| StoreError::Damaged { path: path.clone(), found })?;
        // A write begins only after the previous one is durable. So if a later frame exists, the invalid one
        // is not a torn write, and may have been acknowledged. Dropping it would lose data.
        if let Some(later) = later_batch {
            let found = format!("the batch at byte {} is invalid, but batch {later} follows", last_frame.end);
            return Err(StoreError::Damaged { path, found });
        }
        // The head records a batch only after that batch is durable, so the segment must contain it.
        if batch < head.last_batch {
            return Err(StoreError::LostBatch { path, found: batch, acknowledged: head.last_batch });
        }
        bytes.truncate(last_frame.end);
        let file = volume.open(&id.name(), access).map_err(failed(DOING))?;
        let segment = Segment {
            id,
            file,
            checkpoint_bytes: checkpoint_bytes as u64,
            end: last_frame.end as u64,
            has_damaged_entries,
        };
        let mut wal = Self::new(volume, head, sizes, index, segment, files);
        wal.batch = batch;
        wal.cache.recovered = bytes;
        repeated(&*wal.volume, || wal.verify_logs(mode))?;
        if access == Access::Write {
            wal.repair(last_frame.start, torn_end).map_err(failed(DOING))?;
            if head_name == head::UNFINISHED {
                installation::publish(&*wal.volume, wal.head.format).map_err(failed(DOING))?;
            }
            wal.claim = wal.volume.claim(head::NAME);
            wal.names.held_head = wal.volume.hold(head::NAME).map_err(failed(DOING))?;
            wal.names.held_segment = held_segment;
            wal.names.is_writable = true;
            wal.names.last_frame = last_frame.start as u64;
            // On Windows, deleting a file fails while another program has it open. Leave dead files to the
            // background thread there, so that such a program cannot prevent the start.
            if cfg!(windows) {
                wal.reclaim();
            }
            let dead = wal.take_dead_files().into_iter().map(FileId::name);
            let left_over = [NEXT_SEGMENT, LAST_BATCH, UNFINISHED_DATABASE].map(str::to_owned);
            for name in dead.chain(left_over).filter(|name| names.contains_key(name)) {
                wal.volume.remove(&name).map_err(failed("deleting a dead file of the store"))?;
            }
        }
        Ok(wal)
    }

    fn verify_logs(&self, mode: Mode) -> Result<(), StoreError> {
        for (&group, index) in &self.index.groups {
            self.require_files(index.cells.values().copied())?;
            for (&name, log) in &index.logs {
                // A Raft replica does not need the entries that its snapshot covers, so we do not require
                // those to be intact. For any other machine, `first_uncovered` finds no snapshot and returns
                // 0.
                let from = match mode {
                    Mode::Write(_) | Mode::Replay(_) | Mode::Host(_) if name == RAFT_LOG => {
                        self.first_uncovered(group)
                    }
                    _ => 0,
                };
                let needed = log.extents.iter().filter(|extent| extent.last >= from);
                self.require_files(needed.map(|extent| extent.span))?;
                if !mode.unchecked_logs().contains(&name) {
                    self.verify(group, name, from)?;
                }
            }
        }
        Ok(())
    }

    fn require_files(&self, mut spans: impl Iterator<Item = Span>) -> Result<(), StoreError> {
        match spans.find(|span| self.length(span.file) < span.end) {
            Some(span) => Err(StoreError::Incomplete { path: self.volume.path().join(span.file.name()) }),
            None => Ok(()),
        }
    }

    /// Assembles a store with `batch` set to 1, as for a new store. Recovery overwrites that afterwards.
    pub(super) fn new(
        volume: Box<dyn Volume>,
        head: Head,
        sizes: Sizes,
        index: Catalog,
        segment: Segment,
        files: BTreeMap<FileId, u64>,
    ) -> Self {
        let last_number = files.keys().next_back().map_or(0, |file| file.number);
        let (growing, buffer, cache) = Default::default();
        Self {
            volume,
            head,
            claim: None,
            sizes,
            index,
            files,
            last_number,
            segment,
            growing,
            batch: 1,
            buffer,
            cache,
            scrub: Scrub::default(),
            names: Names::default(),
            rollover: None,
            is_short_of_room: false,
            failed: false,
        }
    }

    /// Makes the recovered state durable, and erases a torn frame. Needs no free space.
    fn repair(&mut self, last_frame: usize, torn_end: Option<usize>) -> io::Result<()> {
        let Segment { id, file, end, .. } = &mut self.segment;
        let is_recorded = self.head.last_batch == self.batch;
        if !is_recorded {
            reached("log store: last frame written again");
            // The head does not confirm that the last frame was fsynced, so it may exist only in the page
            // cache. Write it again: after a failed fsync, Linux marks the pages clean, and another fsync
            // alone would skip them.
            file.write(last_frame as u64, &self.cache.recovered[last_frame..])?;
        }
        match write_zeros(&mut **file, &mut { *end }, torn_end.unwrap_or(0) as u64) {
            // A torn frame can contain holes, and overwriting those with zeros needs free space. If the disk
            // is full, truncate the torn bytes instead.
            Err(error) if is_full(&error) => {
                file.set_len(*end)?;
                self.files.insert(*id, *end);
            }
            erased => erased?,
        }
        file.sync()?;
        self.volume.sync()?;
        if !is_recorded {
            self.head.record(self.batch)?;
        }
        self.head.sync()
    }
}

/// Applies the frames of a segment up to the first invalid one. The error describes the damage.
pub(super) fn replay(
    segment: &[u8],
    head: &Head,
    file: FileId,
    sizes: Sizes,
    on_damaged_entry: OnDamagedEntry,
) -> Result<Replayed, String> {
    let (mut state, mut offset, salt) = (Replayed::default(), 0, head.salt);
    while let Some(frame::Frame { batch, body, .. }) = frame::parse(segment, offset, salt, file) {
        let (body, changes) = match body {
            Some(body) => (body, frame::contents(body, PLAIN, Kind::Changes).next()),
            None if on_damaged_entry == OnDamagedEntry::Stop => break,
            None => {
                let Some(body) = confined_body(segment, offset, salt, file) else { break };
                state.has_damaged_entries = true;
                (body, frame::last_content(body, Kind::Changes))
            }
        };
        let invalid = || format!("batch {batch} contradicts the batches before it");
        let changes = changes.ok_or_else(invalid)?;
        let changes: Vec<Change> =
            wire::decode(changes).map_err(|error| format!("batch {batch}: {error}"))?;
        let is_checkpoint = matches!(changes[..], [Change::Checkpoint(_) | Change::Catalog(_)]);
        if is_checkpoint != (offset == 0) || (offset > 0 && state.batch.checked_add(1) != Some(batch)) {
            return Err(invalid());
        }
        state.index.replay(changes, head.format, sizes.extent_bytes).ok_or_else(invalid)?;
        (state.batch, state.last_frame) = (batch, offset..offset + HEADER_BYTES + body.len());
        offset = state.last_frame.end;
        if is_checkpoint {
            state.checkpoint_bytes = offset;
        }
    }
    if offset == 0 || !state.index.is_valid() {
        return Err("its checkpoint is invalid".to_owned());
    }
    state.torn_end = segment[offset..].iter().rposition(|byte| *byte != 0).map(|last| offset + last + 1);
    let later =
        (offset + 1..state.torn_end.unwrap_or(0)).rev().find_map(|at| frame::parse(segment, at, salt, file));
    state.later_batch = later.map(|frame| frame.batch);
    Ok(state)
}
