//! Writes batches, begins segments, and reclaims dead files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::catalog::Catalog;
use super::frame::{self, CONTENT_BYTES_MAX, HEADER_BYTES, Kind};
use super::head::Head;
use super::index::{Change, Extent, FileId, Span};
use super::volume::{Access, Volume, VolumeFile, is_full, is_out_of_descriptors, outwait};
use super::{ARCHIVE, ARCHIVE_FILE_FACTOR, Format, PLAIN, SNAPSHOT_LOGS, Segment, Sizes, Wal, failed};
use crate::driver::runtime::reached;
use crate::driver::store::StoreError;
use crate::driver::store::directory::check_claim;
use crate::durable::Record;
use crate::id::{CellId, GroupId, LogId};
use crate::wire::{self, EncodeError};

/// The name of a segment until its checkpoint is durable. So an invalid checkpoint is always damage. A lost file is written anew
/// under this name too.
pub(super) const NEXT_SEGMENT: &str = "next.log.new";
/// The longest frame that may use up the reserve on a full disk.
const SMALL_FRAME_BYTES: usize = 4096;
/// The same limit for each group of a frame. Also the share of each group in the reserve of a host.
const ELECTION_BYTES: usize = 256;
/// The memory that the buffer for frames retains between batches.
const BUFFER_BYTES: usize = 2 << 20;
/// The same for the copy of the newest segment, between segments.
const MIRROR_BYTES: usize = 8 << 20;
/// Zeros are written in small pieces. After a large write, the page cache makes each small one more expensive.
const ZEROS: &[u8] = &[0; 16 << 10];

/// An encoded batch.
pub(super) struct Batch {
    pub(super) frame: Vec<u8>,
    /// The records to append to files of snapshots.
    pub(super) appended: BTreeMap<FileId, Vec<u8>>,
    pub(super) changes: Vec<Change>,
}

/// The first frame of a segment.
pub(super) struct Checkpoint {
    id: FileId,
    pub(super) frame: Vec<u8>,
    index: Catalog,
}

impl Checkpoint {
    /// Copies the encoded `cells`, which are those of `index`.
    pub(super) fn new(
        head: &Head,
        id: FileId,
        batch: u64,
        mut index: Catalog,
        cells: impl Iterator<Item = Result<(GroupId, CellId, Vec<u8>), StoreError>>,
    ) -> Result<Self, StoreError> {
        let mut frame = vec![0; HEADER_BYTES];
        for cell in cells {
            let ((group, cell, value), start) = (cell?, frame.len() as u64);
            frame::push(&mut frame, group, Kind::Cell, |out| {
                out.extend(value);
                Ok(())
            })?;
            let span = Span { file: id, start, end: frame.len() as u64 };
            index.groups.entry(group).or_default().cells.insert(cell, span);
        }
        frame::finish(&mut frame, &[index.checkpoint(head.format)], batch, &head.salt.of_frame(id, 0))?;
        Ok(Self { id, frame, index })
    }

    /// Writes the segment as [`NEXT_SEGMENT`]. Returns it and its length.
    pub(super) fn write(&self, volume: &dyn Volume, reserve_bytes: u64) -> io::Result<(Segment, u64)> {
        let (mut file, end) = (volume.open(NEXT_SEGMENT, Access::Create)?, self.frame.len() as u64);
        let length = end + 2 * reserve_bytes;
        fill_file(&mut *file, &self.frame, length)?;
        Ok((Segment { id: self.id, file, checkpoint_bytes: end, end, has_damaged_entries: false }, length))
    }
}

/// Makes `bytes` the durable content of `file`, with zeros after them up to `length`.
pub(super) fn fill_file(file: &mut dyn VolumeFile, bytes: &[u8], length: u64) -> io::Result<()> {
    file.set_len(0)?;
    file.overwrite_in_place();
    file.write(0, bytes)?;
    write_zeros(file, &mut (bytes.len() as u64), length)?;
    file.sync()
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
        self.admit_write()?;
        // Set before the write: if this call ends early, even by a panic, the store refuses all later calls.
        self.failed = true;
        if self.is_segment_full() {
            self.begin_segment(0)?;
        }
        let mut batch = self.begin_batch();
        for record in records {
            self.add_record(
                &mut batch,
                PLAIN,
                record,
                |value, place, out| encode(value, place, checks_values, out),
                |entry, place, out| encode(entry, place, checks_values, out),
            )?;
        }
        self.insert_offsets(&mut batch)?;
        let index = self.index.groups.entry(PLAIN).or_default();
        batch.changes.iter().try_for_each(|change| index.apply(change, self.sizes.extent_bytes))?;
        let frees =
            batch.changes.iter().any(|change| matches!(change, Change::Truncate(..) | Change::Discard(..)));
        self.commit(batch, 1)?;
        if frees {
            self.reclaim();
        }
        self.failed = false;
        Ok(())
    }

    /// Refuses after a failure, and once the store has lost its directory.
    pub(super) fn admit_write(&mut self) -> Result<(), StoreError> {
        self.refuse_after_failure()?;
        self.check_claim()
    }

    pub(super) fn check_claim(&mut self) -> Result<(), StoreError> {
        let Some(claim) = &self.claim else { return Ok(()) };
        check_claim(claim).inspect_err(|_| self.failed = true)
    }

    /// The bytes of frames after which a segment ends. They are a multiple of its checkpoint, so that large cells and many
    /// groups are copied in linear time.
    pub(super) fn segment_bytes(&self) -> u64 {
        self.sizes.file_bytes.max(self.least_segment_bytes())
    }

    pub(super) fn least_segment_bytes(&self) -> u64 {
        self.segment.checkpoint_bytes * if self.head.format == Format::Plain { 2 } else { 4 }
    }

    /// Whether the frames of the segment have this many bytes.
    pub(super) const fn has_written(&self, bytes: u64) -> bool {
        self.segment.end - self.segment.checkpoint_bytes >= bytes
    }

    pub(super) fn is_segment_full(&self) -> bool {
        self.has_written(self.segment_bytes())
    }

    /// After a restart, all groups hold an election.
    fn reserve_bytes(&self) -> u64 {
        let groups_per_reserve = Sizes::DEFAULT.reserve_bytes / ELECTION_BYTES as u64;
        self.sizes.reserve_bytes * (1 + self.index.groups.len() as u64 / groups_per_reserve)
    }

    pub(super) fn begin_batch(&mut self) -> Batch {
        let mut frame = core::mem::take(&mut self.buffer);
        frame.resize(HEADER_BYTES, 0);
        Batch { frame, appended: BTreeMap::new(), changes: Vec::new() }
    }

    /// The two functions append a value with its checksum for a place.
    pub(super) fn add_record<V, E>(
        &mut self,
        batch: &mut Batch,
        group: GroupId,
        record: &Record<V, E>,
        encode_cell: impl Fn(&V, &[u8], &mut Vec<u8>) -> Result<(), EncodeError>,
        encode_entry: impl Fn(&E, &[u8], &mut Vec<u8>) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        match *record {
            Record::Put { cell, ref value } => {
                let (place, start) =
                    (self.head.salt.of_group(group).of_cell(cell), end_of(&self.segment, batch));
                frame::push(&mut batch.frame, group, Kind::Cell, |out| encode_cell(value, &place, out))?;
                let span = Span { file: self.segment.id, start, end: end_of(&self.segment, batch) };
                batch.changes.push(Change::Put(cell, span));
            }
            Record::Remove { cell } => batch.changes.push(Change::Remove(cell)),
            Record::Append { log, .. } => {
                for (index, entry) in record.appended() {
                    self.add_entry(batch, group, log, index, |place, out| encode_entry(entry, place, out))?;
                }
            }
            Record::Truncate { log, from } => {
                self.growing.remove(&log);
                batch.changes.push(Change::Truncate(log, from));
            }
            Record::Discard { log, upto } => batch.changes.push(Change::Discard(log, upto)),
        }
        Ok(())
    }

    fn add_entry(
        &mut self,
        batch: &mut Batch,
        group: GroupId,
        log: LogId,
        index: u64,
        encode: impl FnOnce(&[u8], &mut Vec<u8>) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        let (file, offset, out) = if self.head.format == Format::Host || !SNAPSHOT_LOGS.contains(&log) {
            (self.segment.id, self.segment.end, &mut batch.frame)
        } else {
            let file = self.file_for(log, batch);
            (file, self.length(file), batch.appended.entry(file).or_default())
        };
        let (place, start) =
            (self.head.salt.of_group(group).of_entry(file, log, index), offset + out.len() as u64);
        frame::push(out, group, Kind::Entry(log), |out| encode(&place, out))?;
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

    /// The file for the next entry of a log of snapshots. A lost file is not continued: a hole would hide its loss.
    fn file_for(&mut self, log: LogId, batch: &Batch) -> FileId {
        let file_bytes = self.sizes.file_bytes * if log == ARCHIVE { ARCHIVE_FILE_FACTOR } else { 1 };
        let has_room = |file: &FileId| {
            batch.appended.contains_key(file)
                || (self.files.get(file).is_some_and(|length| *length < file_bytes)
                    && !self.is_lost(*file, None))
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

    pub(super) fn length(&self, file: FileId) -> u64 {
        self.files.get(&file).copied().unwrap_or(0)
    }

    /// Writes a batch of this many groups. The index has its changes already.
    pub(super) fn commit(
        &mut self,
        Batch { mut frame, appended, changes }: Batch,
        groups: usize,
    ) -> Result<(), StoreError> {
        self.batch = self.batch.saturating_add(1);
        let place = self.head.salt.of_frame(self.segment.id, self.segment.end);
        frame::finish(&mut frame, &changes, self.batch, &place)?;
        self.write_snapshots(&appended, is_out_of_descriptors).map_err(failed("writing a snapshot"))?;
        let is_small = frame.len() <= SMALL_FRAME_BYTES.max(groups * ELECTION_BYTES);
        let start = self.segment.end;
        self.write_frame(&frame, is_small).map_err(failed("writing a batch"))?;
        self.mirror(&frame);
        self.secure_segment()?;
        self.names.last_frame = start;
        // Only now: after a crash, a copy of the segment that lacks just this batch is a whole store.
        self.head.record(self.batch).map_err(failed("writing a batch"))?;
        frame.clear();
        frame.shrink_to(BUFFER_BYTES);
        self.buffer = frame;
        Ok(())
    }

    /// Waits while opening a file fails with an error that `is_shortage`.
    fn write_snapshots(
        &mut self,
        appended: &BTreeMap<FileId, Vec<u8>>,
        is_shortage: fn(&io::Error) -> bool,
    ) -> io::Result<()> {
        let mut has_new_name = false;
        for (id, bytes) in appended {
            let length = self.files.entry(*id).or_default();
            has_new_name |= *length == 0;
            let access = if *length == 0 { Access::Create } else { Access::Write };
            let mut file = outwait(&*self.volume, is_shortage, || self.volume.open(&id.name(), access))?;
            file.write(*length, bytes)?;
            file.sync()?;
            *length += bytes.len() as u64;
            self.secure_file(*id, file)?;
        }
        if has_new_name { self.volume.sync() } else { Ok(()) }
    }

    fn write_frame(&mut self, frame: &[u8], is_small: bool) -> io::Result<()> {
        let reserve = self.reserve_bytes();
        let Segment { id, file, end, .. } = &mut self.segment;
        let (length, new_end) = (self.files.entry(*id).or_default(), *end + frame.len() as u64);
        if *length < new_end + reserve {
            match write_zeros(&mut **file, length, new_end + 2 * reserve) {
                Err(error) if is_full(&error) && is_small && new_end <= *length => {}
                zeroed => zeroed?,
            }
        }
        file.write(*end, frame)?;
        file.sync()?;
        *end = new_end;
        Ok(())
    }

    /// Continues in a new segment. False without space or a descriptor: the current one then grows instead. A host first
    /// [packs](Self::pack) entries, with this `budget`.
    pub(super) fn begin_segment(&mut self, budget: u64) -> Result<bool, StoreError> {
        // No checkpoint may refer to a file that is known to be lost.
        self.secure_segment()?;
        let (mut index, mut packs) = (self.index.clone(), BTreeMap::new());
        if self.head.format == Format::Host {
            let id = self.next_file(false);
            packs.extend(
                Some((id, self.pack(&mut index, id, budget)?)).filter(|(_, bytes)| !bytes.is_empty()),
            );
        }
        let (id, batch, wal) = (self.next_file(true), self.batch.saturating_add(1), &*self);
        let cells = wal.index.groups.iter().flat_map(|(&group, index)| {
            index.cells.iter().map(move |(&cell, &span)| Ok((group, cell, wal.read_cell(group, cell, span)?)))
        });
        let checkpoint = Checkpoint::new(&self.head, id, batch, index, cells)?;
        let failed = failed("beginning a segment");
        // No batch needs the pack, so none waits for its descriptor.
        let written = self
            .write_snapshots(&packs, |_| false)
            .and_then(|()| checkpoint.write(&*self.volume, self.reserve_bytes()));
        let (segment, length) = match written {
            Err(error) if is_full(&error) || is_out_of_descriptors(&error) => {
                // The pack may have lacked a descriptor for its sources too.
                self.cache.forget_unmovable_files();
                let _ = self.volume.remove(NEXT_SEGMENT);
                for pack in packs.keys() {
                    self.files.remove(pack);
                    let _ = self.volume.remove(&pack.name());
                }
                return Ok(false);
            }
            written => written.map_err(&failed)?,
        };
        self.volume.rename(NEXT_SEGMENT, &id.name()).and_then(|()| self.volume.sync()).map_err(&failed)?;
        let hold = self.hold_segment(id).map_err(&failed)?;
        // Without the new segment, the one before looks like a whole store. Only the head reveals such a loss.
        self.head.record(batch).and_then(|()| self.head.sync()).map_err(&failed)?;
        // The last chance: the copy in memory ends here.
        self.secure_segment()?;
        let mut previous = core::mem::replace(&mut self.segment, segment);
        previous.file.set_len(previous.end).map_err(&failed)?;
        self.files.extend([(previous.id, previous.end), (id, length)]);
        self.index = checkpoint.index;
        self.batch = batch;
        self.names.last_frame = 0;
        self.names.held_segment = hold;
        self.cache.recovered.clear();
        self.cache.recovered.shrink_to(MIRROR_BYTES);
        reached("log store: new segment");
        self.mirror(&checkpoint.frame);
        self.reclaim();
        Ok(true)
    }

    /// Forgets and returns the files without a live value. The index must be durable.
    pub(super) fn take_dead_files(&mut self) -> Vec<FileId> {
        let live: BTreeSet<_> = self.index.spans().map(|span| span.file).chain([self.segment.id]).collect();
        let dead = self.files.keys().filter(|file| !live.contains(file)).copied().collect();
        self.files.retain(|file, _| live.contains(file));
        dead
    }

    pub(super) fn reclaim(&mut self) {
        for file in self.take_dead_files() {
            self.volume.remove_later(&file.name());
        }
    }
}

/// The offset in the segment of the next record of `batch`.
const fn end_of(segment: &Segment, batch: &Batch) -> u64 {
    segment.end + batch.frame.len() as u64
}
