//! Writes batches, begins segments, and reclaims dead files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::frame::{self, CONTENT_BYTES_MAX, HEADER_BYTES, Kind, Salt};
use super::index::{Change, Extent, FileId, Index, Span};
use super::volume::{Access, Volume, VolumeFile, is_full};
use super::{ARCHIVE, ARCHIVE_FILE_FACTOR, SNAPSHOT_LOGS, Segment, Sizes, Wal, failed};
use crate::driver::store::StoreError;
use crate::durable::Record;
use crate::id::{CellId, LogId};
use crate::wire::{self, EncodeError};

/// The name of a segment until its checkpoint is durable. So an invalid checkpoint is always damage.
pub(super) const NEXT_SEGMENT: &str = "next.log.new";
/// The longest frame that may use up the reserve on a full disk.
const SMALL_FRAME_BYTES: usize = 4096;
/// The memory that the buffer for frames retains between batches.
const BUFFER_BYTES: usize = 2 << 20;
/// Zeros are written in small pieces. After a large write, the page cache makes each small one more expensive.
const ZEROS: &[u8] = &[0; 16 << 10];

/// An encoded batch.
struct Batch {
    frame: Vec<u8>,
    /// The records to append to files of snapshots.
    appended: BTreeMap<FileId, Vec<u8>>,
    changes: Vec<Change>,
}

/// The first frame of a segment.
pub(super) struct Checkpoint {
    id: FileId,
    frame: Vec<u8>,
    index: Index,
}

impl Checkpoint {
    /// Copies the encoded `cells`, which are those of `index`.
    pub(super) fn new(
        salt: Salt,
        id: FileId,
        batch: u64,
        mut index: Index,
        cells: impl Iterator<Item = Result<(CellId, Vec<u8>), StoreError>>,
    ) -> Result<Self, StoreError> {
        let mut frame = vec![0; HEADER_BYTES];
        for cell in cells {
            let ((cell, value), start) = (cell?, frame.len() as u64);
            frame::push(&mut frame, Kind::Cell, |out| {
                out.extend(value);
                Ok(())
            })?;
            index.cells.insert(cell, Span { file: id, start, end: frame.len() as u64 });
        }
        frame::finish(&mut frame, &[Change::Checkpoint(index.clone())], batch, &salt.of_frame(id, 0))?;
        Ok(Self { id, frame, index })
    }

    /// Writes the segment as [`NEXT_SEGMENT`]. Returns it and its length.
    pub(super) fn write(&self, volume: &dyn Volume, sizes: Sizes) -> io::Result<(Segment, u64)> {
        let (mut file, end) = (volume.open(NEXT_SEGMENT, Access::Create)?, self.frame.len() as u64);
        let mut length = end;
        file.set_len(0)?;
        file.write(0, &self.frame)?;
        write_zeros(&mut *file, &mut length, end + 2 * sizes.reserve_bytes)?;
        file.sync()?;
        Ok((Segment { id: self.id, file, checkpoint_bytes: end, end }, length))
    }
}

/// Writes zeros from `offset` up to `end`, and advances `offset`.
pub(super) fn write_zeros(file: &mut dyn VolumeFile, offset: &mut u64, end: u64) -> io::Result<()> {
    while *offset < end {
        let piece = usize::try_from(end - *offset).ok().and_then(|left| ZEROS.get(..left)).unwrap_or(ZEROS);
        file.write(*offset, piece)?;
        *offset += piece.len() as u64;
    }
    Ok(())
}

fn encode<T: Serialize + DeserializeOwned>(
    value: &T,
    place: &[u8],
    checks_values: bool,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    if checks_values {
        wire::encode_for_storage(value, place, CONTENT_BYTES_MAX, out)
    } else {
        wire::encode_with_checksum(value, place, CONTENT_BYTES_MAX, out)
    }
}

impl Wal {
    pub(super) fn write<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned>(
        &mut self,
        records: &[Record<V, E>],
        checks_values: bool,
    ) -> Result<(), StoreError> {
        self.refuse_after_failure()?;
        // Set before the write: if this call ends early, even by a panic, the store refuses all later calls.
        self.failed = true;
        // A segment is at least three times as long as its checkpoint, so large cells are copied in linear time.
        let Segment { end, checkpoint_bytes, .. } = self.segment;
        if end - checkpoint_bytes >= self.sizes.file_bytes.max(2 * checkpoint_bytes) {
            self.begin_segment()?;
        }
        let frame = core::mem::take(&mut self.buffer);
        let mut batch = Batch { frame, appended: BTreeMap::new(), changes: Vec::new() };
        batch.frame.resize(HEADER_BYTES, 0);
        for record in records {
            match *record {
                Record::Put { cell, ref value } => {
                    let (place, start) = (self.head.salt.of_cell(cell), end_of(&self.segment, &batch));
                    frame::push(&mut batch.frame, Kind::Cell, |out| {
                        encode(value, &place, checks_values, out)
                    })?;
                    let span = Span { file: self.segment.id, start, end: end_of(&self.segment, &batch) };
                    batch.changes.push(Change::Put(cell, span));
                }
                Record::Remove { cell } => batch.changes.push(Change::Remove(cell)),
                Record::Append { log, .. } => {
                    for (index, entry) in record.appended() {
                        self.add_entry(&mut batch, log, index, |place, out| {
                            encode(entry, place, checks_values, out)
                        })?;
                    }
                }
                Record::Truncate { log, from } => {
                    self.growing.remove(&log);
                    batch.changes.push(Change::Truncate(log, from));
                }
                Record::Discard { log, upto } => batch.changes.push(Change::Discard(log, upto)),
            }
        }
        self.commit(batch)?;
        self.failed = false;
        Ok(())
    }

    fn add_entry(
        &mut self,
        batch: &mut Batch,
        log: LogId,
        index: u64,
        encode: impl FnOnce(&[u8], &mut Vec<u8>) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        let (file, offset, out) = if !SNAPSHOT_LOGS.contains(&log) {
            (self.segment.id, self.segment.end, &mut batch.frame)
        } else {
            let file = self.file_for(log, batch);
            (file, self.length(file), batch.appended.entry(file).or_default())
        };
        let (place, start) = (self.head.salt.of_entry(file, log, index), offset + out.len() as u64);
        frame::push(out, Kind::Entry(log), |out| encode(&place, out))?;
        let span = Span { file, start, end: offset + out.len() as u64 };
        let extent = Extent { first: index, last: index, span, is_closed: false };
        if let Some(Change::Append(last_log, last)) = batch.changes.last_mut()
            && *last_log == log
            && last.absorb(&extent, self.sizes.extent_bytes)
        {
            return Ok(());
        }
        batch.changes.push(Change::Append(log, extent));
        Ok(())
    }

    /// The file for the next entry of a log of snapshots.
    fn file_for(&mut self, log: LogId, batch: &Batch) -> FileId {
        let file_bytes = self.sizes.file_bytes * if log == ARCHIVE { ARCHIVE_FILE_FACTOR } else { 1 };
        let has_room = |file: &FileId| {
            batch.appended.contains_key(file)
                || self.files.get(file).is_some_and(|length| *length < file_bytes)
        };
        self.growing.get(&log).copied().filter(has_room).unwrap_or_else(|| {
            let file = self.next_file(false);
            self.growing.insert(log, file);
            file
        })
    }

    const fn next_file(&mut self, is_segment: bool) -> FileId {
        self.last_number = self.last_number.saturating_add(1);
        FileId { number: self.last_number, is_segment }
    }

    fn length(&self, file: FileId) -> u64 {
        self.files.get(&file).copied().unwrap_or(0)
    }

    fn commit(&mut self, Batch { mut frame, appended, changes }: Batch) -> Result<(), StoreError> {
        changes.iter().try_for_each(|change| self.index.apply(change, self.sizes.extent_bytes))?;
        self.batch = self.batch.saturating_add(1);
        let place = self.head.salt.of_frame(self.segment.id, self.segment.end);
        frame::finish(&mut frame, &changes, self.batch, &place)?;
        self.write_snapshots(&appended).map_err(failed("writing a snapshot"))?;
        self.write_frame(&frame).map_err(failed("writing a batch"))?;
        if changes.iter().any(|change| matches!(change, Change::Truncate(..) | Change::Discard(..))) {
            self.reclaim();
        }
        frame.clear();
        frame.shrink_to(BUFFER_BYTES);
        self.buffer = frame;
        Ok(())
    }

    fn write_snapshots(&mut self, appended: &BTreeMap<FileId, Vec<u8>>) -> io::Result<()> {
        let mut has_new_name = false;
        for (id, bytes) in appended {
            let length = self.files.entry(*id).or_default();
            has_new_name |= *length == 0;
            let access = if *length == 0 { Access::Create } else { Access::Write };
            let mut file = self.volume.open(&id.name(), access)?;
            file.write(*length, bytes)?;
            file.sync()?;
            *length += bytes.len() as u64;
        }
        if has_new_name { self.volume.sync() } else { Ok(()) }
    }

    fn write_frame(&mut self, frame: &[u8]) -> io::Result<()> {
        let Segment { id, file, end, .. } = &mut self.segment;
        let (length, new_end) = (self.files.entry(*id).or_default(), *end + frame.len() as u64);
        let reserve = self.sizes.reserve_bytes;
        if *length < new_end + reserve {
            match write_zeros(&mut **file, length, new_end + 2 * reserve) {
                Err(error) if is_full(&error) && frame.len() <= SMALL_FRAME_BYTES && new_end <= *length => {}
                zeroed => zeroed?,
            }
        }
        file.write(*end, frame)?;
        file.sync()?;
        *end = new_end;
        self.head.record(self.batch)
    }

    /// Continues in a new segment. On a full disk, the current one grows instead.
    fn begin_segment(&mut self) -> Result<(), StoreError> {
        let (id, batch) = (self.next_file(true), self.batch.saturating_add(1));
        let cells = self.index.cells.iter().map(|(cell, span)| Ok((*cell, self.read_cell(*cell, *span)?)));
        let checkpoint = Checkpoint::new(self.head.salt, id, batch, self.index.clone(), cells)?;
        let failed = failed("beginning a segment");
        let (segment, length) = match checkpoint.write(&*self.volume, self.sizes) {
            Err(error) if is_full(&error) => {
                let _ = self.volume.remove(NEXT_SEGMENT);
                return Ok(());
            }
            written => written.map_err(&failed)?,
        };
        self.volume.rename(NEXT_SEGMENT, &id.name()).and_then(|()| self.volume.sync()).map_err(&failed)?;
        // Without the new segment, the one before looks like a whole store. Only the head reveals such a loss.
        self.head.record(batch).and_then(|()| self.head.sync()).map_err(&failed)?;
        let mut previous = core::mem::replace(&mut self.segment, segment);
        previous.file.set_len(previous.end).map_err(&failed)?;
        self.files.extend([(previous.id, previous.end), (id, length)]);
        (self.index, self.batch, self.cache.recovered) = (checkpoint.index, batch, Vec::new());
        self.reclaim();
        Ok(())
    }

    /// Forgets and returns the files without a live value. The index must be durable.
    pub(super) fn take_dead_files(&mut self) -> Vec<FileId> {
        let live: BTreeSet<_> = self.index.spans().map(|span| span.file).chain([self.segment.id]).collect();
        let dead = self.files.keys().filter(|file| !live.contains(file)).copied().collect();
        self.files.retain(|file, _| live.contains(file));
        dead
    }

    fn reclaim(&mut self) {
        for file in self.take_dead_files() {
            self.volume.remove_later(&file.name());
        }
    }
}

/// The offset in the segment of the next record of `batch`.
const fn end_of(segment: &Segment, batch: &Batch) -> u64 {
    segment.end + batch.frame.len() as u64
}
