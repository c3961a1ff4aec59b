//! Fast random reads of the archive, whose entries are called *pages*. The index only locates extents, and an
//! extent holds many pages, so reading one page would otherwise read all of them.
//!
//! Each *run* of pages that a batch writes therefore begins with a record of [`Kind::Offsets`]. It lists
//! where each page begins and where the last one ends, as `u32` offsets from the end of that record. An
//! extent that has grown over several batches has several runs.
//!
//! The offsets are only a hint and need no checksum, because the checksum of a page covers its index, so a
//! wrong offset is detected. If the offsets are wrong or missing, we read the whole extent instead. Earlier
//! releases do not write this record, and skip it when reading.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::frame::{self, Kind, PREFIX_BYTES};
use super::index::{Change, Span};
use super::volume::{Access, VolumeFile};
use super::writing::Batch;
use super::{ARCHIVE, Format, PLAIN, Wal};
use crate::wire::{self, EncodeError};

const OFFSET_BYTES: u64 = size_of::<u32>() as u64;

impl Wal {
    /// Inserts a table of offsets before each run of archive pages in `batch`. This shifts the already
    /// encoded pages, which is fine because their checksums do not cover their byte offsets.
    pub(super) fn insert_offsets(&self, batch: &mut Batch) -> Result<(), EncodeError> {
        for (file, bytes) in &mut batch.appended {
            let file_bytes = self.length(*file);
            let mut rest = bytes.as_slice();
            let mut out = Vec::new();
            for change in &mut batch.changes {
                // An archive file holds no other log, so its runs are contiguous and this one is at the start
                // of `rest`.
                if let Change::Append(ARCHIVE, extent) = change
                    && extent.span.file == *file
                {
                    let length = usize::try_from(extent.span.end - extent.span.start).unwrap_or(rest.len());
                    let (run, later) = rest.split_at(length);
                    rest = later;
                    extent.span.start = file_bytes + out.len() as u64;
                    push_offsets(run, &mut out)?;
                    out.extend_from_slice(run);
                    extent.span.end = file_bytes + out.len() as u64;
                }
            }
            if !out.is_empty() {
                *bytes = out;
            }
        }
        Ok(())
    }

    /// Reads the archive entry `index` without reading the rest of its extent. Returns `None` on any failure.
    /// The caller then reads the whole extent, which reports a proper error if there is one.
    pub(super) fn read_page_alone<E: Serialize + DeserializeOwned>(&self, index: u64) -> Option<E> {
        if self.failed || self.head.format != Format::Plain {
            return None;
        }
        let log = self.log(PLAIN, ARCHIVE).filter(|log| log.first <= index)?;
        let extent = log.extents.get(log.extents.partition_point(|extent| extent.last < index))?;
        let file = self.volume.open(&extent.span.file.name(), Access::Read).ok()?;
        let record = Runs { file, rest: extent.span }.record(index.checked_sub(extent.first)?)?;
        let value = frame::contents(&record, PLAIN, Kind::Entry(ARCHIVE)).next()?;
        wire::decode_from_storage(value, &self.head.salt.of_entry(extent.span.file, ARCHIVE, index)).ok()
    }
}

fn push_offsets(run: &[u8], out: &mut Vec<u8>) -> Result<(), EncodeError> {
    frame::push(out, PLAIN, Kind::Offsets, |out| {
        let mut offset = 0;
        out.extend(0_u32.to_le_bytes());
        for page in frame::contents(run, PLAIN, Kind::Entry(ARCHIVE)) {
            offset += PREFIX_BYTES + page.len();
            out.extend(u32::try_from(offset).unwrap_or(u32::MAX).to_le_bytes());
        }
        Ok(())
    })
}

/// A cursor over an extent of the archive. `rest` starts at the offset table of the next run of pages.
struct Runs {
    file: Box<dyn VolumeFile>,
    rest: Span,
}

impl Runs {
    /// Skips `skipped` pages, and returns the record of the next one.
    fn record(mut self, mut skipped: u64) -> Option<Vec<u8>> {
        const TABLE: u64 = PREFIX_BYTES as u64;
        loop {
            let table_bytes = u64::from(frame::content_length(&self.read(0, TABLE)?, Kind::Offsets)?);
            let pages = (table_bytes / OFFSET_BYTES).checked_sub(1)?;
            // If the wanted page is in this run, look up its bounds. Otherwise look up the run's last page,
            // whose end tells us where the next run starts.
            let at = skipped.min(pages.checked_sub(1)?);
            let bounds = self.read(TABLE + at * OFFSET_BYTES, 2 * OFFSET_BYTES)?;
            let start = u64::from(u32::from_le_bytes(*bounds.first_chunk()?));
            let end = u64::from(u32::from_le_bytes(*bounds.last_chunk()?));
            if skipped < pages {
                return self.read(TABLE + table_bytes + start, end.checked_sub(start)?);
            }
            skipped -= pages;
            self.rest.start += TABLE + table_bytes + end;
        }
    }

    /// Reads `length` bytes at `offset` within `rest`. We reject reads beyond the extent, so that a corrupt
    /// offset cannot cause a huge allocation.
    fn read(&mut self, offset: u64, length: u64) -> Option<Vec<u8>> {
        let start = self.rest.start + offset;
        if start + length > self.rest.end {
            return None;
        }
        let mut bytes = vec![0; usize::try_from(length).ok()?];
        self.file.read(start, &mut bytes).ok()?;
        Some(bytes)
    }
}
