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

/// The temporary name of a new segment. It is renamed only once its checkpoint is durable, so an invalid
/// checkpoint under a final name is always corruption, never a torn write. Rewriting a lost file (see
/// `names.rs`) uses this name too.
pub(super) const NEXT_SEGMENT: &str = "next.log.new";
/// On a full disk, only small frames may use the segment's preallocated zeros. That keeps this reserve for
/// the small writes of an election. A frame of up to this length counts as small.
const SMALL_FRAME_BYTES: usize = 4096;
/// The space that one group needs for an election. A host preallocates this much per group, and a frame also
/// counts as small if it has at most this much per group in it.
const ELECTION_BYTES: usize = 256;
/// The capacity that the frame buffer keeps between batches.
const BUFFER_BYTES: usize = 2 << 20;
/// The capacity that the in-memory copy of the newest segment keeps when a new segment starts.
const MIRROR_BYTES: usize = 8 << 20;
/// We write zeros in pieces of this size, because one large write makes later small writes to the same part
/// of the page cache more expensive.
const ZEROS: &[u8] = &[0; 16 << 10];

/// An encoded batch.
pub(super) struct Batch {
    pub(super) frame: Vec<u8>,
    /// The encoded records to append to each `.snap` file.
    pub(super) appended: BTreeMap<FileId, Vec<u8>>,
    pub(super) changes: Vec<Change>,
}

/// The first frame of a segment, which holds all cells and the whole index.
pub(super) struct Checkpoint {
    id: FileId,
    pub(super) frame: Vec<u8>,
    index: Catalog,
}

impl Checkpoint {
    /// Builds the checkpoint for the segment `id`. `cells` must yield the encoded value of every cell in
    /// `index`. They are copied into the frame, and the index is updated to point at the copies.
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

    /// Fails if an earlier write has failed, or if the store's directory has been moved, deleted or replaced.
    pub(super) fn admit_write(&mut self) -> Result<(), StoreError> {
        self.refuse_after_failure()?;
        self.check_claim()
    }

    pub(super) fn check_claim(&mut self) -> Result<(), StoreError> {
        let Some(claim) = &self.claim else { return Ok(()) };
        check_claim(claim).inspect_err(|_| self.failed = true)
    }

    /// How many bytes of frames a segment takes before we start a new one. This is at least a multiple of the
    /// checkpoint's size. Otherwise, with large cells or many groups, we would spend most of our writes on
    /// checkpoints.
    pub(super) fn segment_bytes(&self) -> u64 {
        self.sizes.file_bytes.max(self.least_segment_bytes())
    }

    pub(super) fn least_segment_bytes(&self) -> u64 {
        self.segment.checkpoint_bytes * if self.head.format == Format::Plain { 2 } else { 4 }
    }

    /// Whether at least `bytes` have been written to the newest segment since its checkpoint.
    pub(super) const fn has_written(&self, bytes: u64) -> bool {
        self.segment.end - self.segment.checkpoint_bytes >= bytes
    }

    pub(super) fn is_segment_full(&self) -> bool {
        self.has_written(self.segment_bytes())
    }

    /// How many zero bytes to keep preallocated after the last frame. This grows with the number of groups,
    /// because after a restart on a full disk, every group must be able to write the records of an election.
    fn reserve_bytes(&self) -> u64 {
        let groups_per_reserve = Sizes::DEFAULT.reserve_bytes / ELECTION_BYTES as u64;
        self.sizes.reserve_bytes * (1 + self.index.groups.len() as u64 / groups_per_reserve)
    }

    pub(super) fn begin_batch(&mut self) -> Batch {
        let mut frame = core::mem::take(&mut self.buffer);
        frame.resize(HEADER_BYTES, 0);
        Batch { frame, appended: BTreeMap::new(), changes: Vec::new() }
    }

    /// Encodes `record` into `batch`. `encode_cell` and `encode_entry` append a value to a buffer, with a
    /// checksum that also covers the given place (see `frame.rs`).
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

    /// Chooses the `.snap` file for the next entry of `log`: the current one if it has space, or else a new
    /// one. We also start a new one if another program has deleted or truncated the current file. Appending
    /// at the old offset would leave a hole and restore the length, which would hide the loss.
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

    /// Makes a batch durable. `groups` is the number of group batches in it. The caller has already applied
    /// its changes to the index.
    pub(super) fn commit(
        &mut self,
        Batch { mut frame, appended, changes }: Batch,
        groups: usize,
    ) -> Result<(), StoreError> {
        self.batch = self.batch.saturating_add(1);
        let place = self.head.salt.of_frame(self.segment.id, self.segment.end);
        frame::finish(&mut frame, &changes, self.batch, &place)?;
        // The frame commits the batch, so the `.snap` data that it refers to must be durable before we write
        // it.
        self.write_snapshots(&appended, is_out_of_descriptors).map_err(failed("writing a snapshot"))?;
        let is_small = frame.len() <= SMALL_FRAME_BYTES.max(groups * ELECTION_BYTES);
        let start = self.segment.end;
        self.write_frame(&frame, is_small).map_err(failed("writing a batch"))?;
        self.mirror(&frame);
        self.secure_segment()?;
        self.names.last_frame = start;
        // Record the batch in the head only after `secure_segment`. Suppose that another program has replaced
        // the segment with a copy that lacks just this batch, and we crash before we have rewritten it. That
        // copy still has everything that we acknowledged, but a head that already named the batch would make
        // recovery reject it.
        self.head.record(self.batch).map_err(failed("writing a batch"))?;
        frame.clear();
        frame.shrink_to(BUFFER_BYTES);
        self.buffer = frame;
        Ok(())
    }

    /// Appends to the `.snap` files and fsyncs them. If opening a file fails with an error that `is_shortage`
    /// accepts, we retry for up to 30 s.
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

    /// Starts a new segment. Returns false if disk space or file descriptors have run out, in which case we
    /// keep appending to the current one. A host first [relocates](Self::pack) live entries out of mostly
    /// dead files, limited by `budget`.
    pub(super) fn begin_segment(&mut self, budget: u64) -> Result<bool, StoreError> {
        // The new checkpoint may refer to entries in the current segment, so first rewrite that file if
        // another program has deleted or replaced it.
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
        // Do not wait if there is no file descriptor for the pack. No batch depends on it, so we can give up
        // and try again later rather than stall all writes.
        let written = self
            .write_snapshots(&packs, |_| false)
            .and_then(|()| checkpoint.write(&*self.volume, self.reserve_bytes()));
        let (segment, length) = match written {
            Err(error) if is_full(&error) || is_out_of_descriptors(&error) => {
                // `pack` may have failed to read some files for the same reason, and marked them as unmovable
                // although they are intact. Clear those marks.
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
        // Record the checkpoint's batch in the head, and fsync it. If the new segment were later deleted, the
        // previous one would look like a complete store, and only the head could show that batches are
        // missing.
        self.head.record(batch).and_then(|()| self.head.sync()).map_err(&failed)?;
        // Check the old segment once more. We are about to drop its in-memory copy, and cannot rewrite it
        // after that.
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

    /// Removes the files without any live value from `files`, and returns them for deletion. Call this only
    /// when the index is durable. Otherwise a crash could bring back an index that refers to a deleted file.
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
