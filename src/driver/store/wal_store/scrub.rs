//! The scrub, a background check for corruption. It reads everything that a restart or a load could need, one
//! piece at a time, bypassing the page cache where possible.
//!
//! We have the head and the newest segment in memory, so we repair their corrupt blocks by rewriting them. We
//! write the same bytes as before, so a crash during the repair does no further harm. A repair is reported as
//! successful only if it reads back correctly.
//!
//! In the other files we verify each live entry, but can only report corruption. It is up to the machine to
//! replace the entry, for example with a new snapshot.

use core::ops::Range;
use core::time::Duration;
use std::io::{self, ErrorKind};

use super::index::{Extent, FileId, Span};
use super::volume::{Access, is_out_of_descriptors};
use super::{Wal, failed, head};
use crate::driver::runtime::Stopwatch;
use crate::driver::runtime::sharing::is_still_in_use;
use crate::driver::store::{ScrubStep, StoreError};
use crate::durable::Record;
use crate::id::{CellId, GroupId, LogId};
use crate::internal::{ReadAttempts, ReadFailure};

/// We repair in whole blocks of this size, because a device can overwrite a whole block without first reading
/// the bad one.
const BLOCK_BYTES: usize = 4096;
/// How much of the newest segment one scrub step reads.
const PIECE_BYTES: usize = 256 << 10;
/// The minimum time between two new segments that are started because of a snapshot.
const ROLLOVER_INTERVAL: Duration = Duration::from_secs(10);
const REPAIRING: &str = "repairing the store";

/// The progress of a scrub.
#[derive(Default)]
pub(super) struct Scrub {
    next: Piece,
    /// The highest file number when this scrub began. Newer files are left to the next scrub, because
    /// otherwise a fast writer could keep this one from ever finishing.
    last_number: u64,
    /// Whether a read in this scrub has failed even after retries. Writes are blocked while we retry, so from
    /// then on we try each read only once.
    has_failed_read: bool,
}

#[derive(Clone, Copy, Default)]
enum Piece {
    #[default]
    Head,
    /// The piece of this segment that starts at this byte offset.
    Segment(FileId, usize),
    /// The next extent of this group and log, from this entry index on.
    Entries(GroupId, LogId, u64),
}

/// Decides when to start a new segment after a Raft snapshot.
///
/// Recovery must replay every frame of the newest segment, so a bad sector there can prevent a start even if
/// it only held entries that the snapshot covers. In older segments, recovery reads only the entries that it
/// needs. Starting a new segment therefore makes the covered entries harmless to lose.
pub(super) struct Rollover {
    /// The cell that is written when a snapshot is complete.
    cell: CellId,
    is_due: bool,
    last: Option<Stopwatch>,
}

impl Rollover {
    pub(super) const fn after(cell: CellId) -> Self {
        Self { cell, is_due: false, last: None }
    }

    pub(super) fn observe<V, E>(&mut self, records: &[Record<V, E>]) {
        self.is_due |=
            records.iter().any(|record| matches!(record, Record::Put { cell, .. } if *cell == self.cell));
    }

    /// Returns true if a snapshot was saved and `ROLLOVER_INTERVAL` has passed since the last rollover. The
    /// caller should then start a new segment, and the interval restarts.
    pub(super) fn take_turn(&mut self) -> bool {
        if !self.is_due || self.last.is_some_and(|last| last.elapsed() < ROLLOVER_INTERVAL) {
            return false;
        }
        self.is_due = false;
        self.last = Some(Stopwatch::start());
        true
    }
}

impl Wal {
    /// Checks the next piece of the store. If that piece is an extent of entries, also returns their group.
    pub(super) fn scrub(&mut self) -> Result<(ScrubStep, Option<GroupId>), StoreError> {
        self.refuse_after_failure()?;
        self.secure_segment()?;
        if let Some(step) = self.names.renewal.take() {
            return Ok((step, None));
        }
        self.roll_over()?;
        match self.scrub.next {
            Piece::Head => {
                self.scrub = Scrub {
                    next: Piece::Segment(self.segment.id, 0),
                    last_number: self.last_number,
                    has_failed_read: false,
                };
                self.cache.forget_unmovable_files();
                Ok((self.scrub_head()?, None))
            }
            Piece::Segment(id, offset) if id == self.segment.id && offset < self.cache.recovered.len() => {
                self.scrub.next = Piece::Segment(id, offset + PIECE_BYTES);
                Ok((self.scrub_segment(offset)?, None))
            }
            Piece::Segment(..) => Ok(self.scrub_entries(GroupId(0), LogId(0), 0)),
            Piece::Entries(group, log, from) => Ok(self.scrub_entries(group, log, from)),
        }
    }

    pub(super) fn roll_over(&mut self) -> Result<(), StoreError> {
        if !self.rollover.as_mut().is_some_and(Rollover::take_turn) {
            return Ok(());
        }
        self.change(|wal| wal.begin_segment(0).map(drop))
    }

    fn scrub_head(&mut self) -> Result<ScrubStep, StoreError> {
        let mut step = ScrubStep { bytes: head::BYTES, ..ScrubStep::default() };
        let mut all_read_back = None;
        for (offset, block) in self.head.blocks() {
            let is_sound = |wal: &mut Self| wal.head.has_block(offset, &block);
            if self.compare(&mut step, is_sound) == Some(false) {
                self.change(|wal| wal.head.rewrite(offset, block.clone()).map_err(failed(REPAIRING)))?;
                *all_read_back.get_or_insert(true) &= self.compare(&mut step, is_sound) == Some(true);
            }
        }
        if let Some(reads_back) = all_read_back {
            step.note_repair(self.volume.path().join(head::NAME), reads_back);
        }
        Ok(step)
    }

    fn scrub_segment(&mut self, offset: usize) -> Result<ScrubStep, StoreError> {
        let end = self.cache.recovered.len().min(offset + PIECE_BYTES);
        let mut step = ScrubStep { bytes: (end - offset) as u64, ..ScrubStep::default() };
        let is_sound = |wal: &mut Self| wal.matches_mirror(offset..end);
        if self.compare(&mut step, is_sound) != Some(false) {
            return Ok(step);
        }
        for start in (offset..end).step_by(BLOCK_BYTES) {
            let range = start..end.min(start + BLOCK_BYTES);
            if !self.matches_mirror(range.clone()).unwrap_or(false) {
                self.change(|wal| wal.rewrite(range).map_err(failed(REPAIRING)))?;
            }
        }
        let reads_back = self.compare(&mut step, is_sound) == Some(true);
        step.note_repair(self.volume.path().join(self.segment.id.name()), reads_back);
        Ok(step)
    }

    /// Runs `is_sound`, which reads from the disk and compares, and retries it after I/O errors for as long
    /// as [`ReadAttempts`] allows. Returns `Some(false)` if the bytes are wrong or stay unreadable. Returns
    /// `None` if the failure says nothing about the file: descriptors have run out, or another program has it
    /// open.
    pub(super) fn compare(
        &mut self,
        step: &mut ScrubStep,
        is_sound: impl Fn(&mut Self) -> io::Result<bool>,
    ) -> Option<bool> {
        let mut attempts = ReadAttempts::default();
        loop {
            match is_sound(self) {
                Ok(verdict) => return Some(verdict),
                Err(error) if is_inconclusive(&error) => return None,
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
                    return Some(false);
                }
                Err(_) => {}
            }
            let failure = ReadFailure { is_refusal: true, has_known_damage: self.scrub.has_failed_read };
            let Some(pause) = attempts.on_failure(failure) else {
                self.scrub.has_failed_read = true;
                return Some(false);
            };
            step.reads_repeated += 1;
            self.volume.pause(pause);
        }
    }

    /// Whether this byte range of the newest segment is the same on disk as in our in-memory copy. The file
    /// is opened by name, so we check what a restart would read.
    pub(super) fn matches_mirror(&self, range: Range<usize>) -> io::Result<bool> {
        let span = Span { file: self.segment.id, start: range.start as u64, end: range.end as u64 };
        let found = self.read_device(span)?;
        Ok(found == self.cache.recovered[range])
    }

    /// Rewrites one block of the newest segment from memory, and fsyncs it. If the last frame ends within the
    /// block, the rest is padded with zeros.
    fn rewrite(&mut self, range: Range<usize>) -> io::Result<()> {
        let start = range.start as u64;
        let rest = usize::try_from(self.length(self.segment.id).saturating_sub(start)).unwrap_or(BLOCK_BYTES);
        let mut block = self.cache.recovered[range].to_vec();
        block.resize(rest.clamp(block.len(), BLOCK_BYTES), 0);
        self.segment.file.write(start, &block)?;
        self.segment.file.sync()
    }

    fn scrub_entries(&mut self, group: GroupId, log: LogId, from: u64) -> (ScrubStep, Option<GroupId>) {
        let Some((group, log, extent)) = self.next_extent(group, log, from) else {
            self.scrub.next = Piece::Head;
            return (ScrubStep { is_last: true, ..ScrubStep::default() }, None);
        };
        self.scrub.next =
            extent.last.checked_add(1).map_or(Piece::Head, |next| Piece::Entries(group, log, next));
        let first = self.log(group, log).map_or(0, |log| log.first).max(extent.first);
        let unreadable = match self.read_device(extent.span) {
            Ok(bytes) => {
                let sound = self.entries(group, log, &extent, &bytes, first).position(|entry| entry.is_err());
                sound.map(|sound| (log, first + sound as u64))
            }
            Err(error) => (!is_inconclusive(&error)).then_some((log, first)),
        };
        if unreadable.is_some() {
            // Drop the cached extents. Otherwise the next load could succeed from a copy made before the
            // corruption, and the entry would never be repaired.
            self.cache.forget_extents();
        }
        (
            ScrubStep { bytes: extent.span.end - extent.span.start, unreadable, ..ScrubStep::default() },
            Some(group),
        )
    }

    fn next_extent(
        &self,
        first_group: GroupId,
        first_log: LogId,
        from: u64,
    ) -> Option<(GroupId, LogId, Extent)> {
        let is_due = |file: FileId| !self.segment.vouches_for(file) && file.number <= self.scrub.last_number;
        for (&group, index) in self.index.groups.range(first_group..) {
            for (&name, log) in &index.logs {
                let done =
                    log.extents.partition_point(|it| (group, name, it.last) < (first_group, first_log, from));
                if let Some(extent) = log.extents.range(done..).find(|extent| is_due(extent.span.file)) {
                    return Some((group, name, *extent));
                }
            }
        }
        None
    }

    pub(super) fn read_device(&self, Span { file, start, end }: Span) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
        self.volume.open(&file.name(), Access::Read)?.read_device(start, &mut bytes)?;
        Ok(bytes)
    }

    /// Runs `change` with the same protection as a write: if it fails or panics, the store rejects all later
    /// calls.
    fn change(&mut self, change: impl FnOnce(&mut Self) -> Result<(), StoreError>) -> Result<(), StoreError> {
        self.admit_write()?;
        self.failed = true;
        change(self)?;
        self.failed = false;
        Ok(())
    }
}

/// Whether a read has failed for a reason that says nothing about the file.
fn is_inconclusive(error: &io::Error) -> bool {
    is_out_of_descriptors(error) || is_still_in_use(error)
}
