//! Reads values. Each read checks the checksum of the value.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::frame::{self, CHECKSUM_BYTES, Kind};
use super::index::{Extent, FileId, Log, Span};
use super::volume::{Access, Volume};
use super::{Wal, failed, head};
use crate::driver::runtime::lock;
use crate::driver::store::StoreError;
use crate::id::{CellId, GroupId, LogId};
use crate::internal::{self, ReadAttempts, ReadFailure};

/// The length of the longest extent that is cached.
const CACHED_BYTES_MAX: usize = 2 << 20;

/// In-memory copies of data on disk, so that a restart does not read the same bytes more than twice.
#[derive(Default)]
pub(super) struct Cache {
    /// A copy of all frames of the newest segment. We serve reads from it, and use it to repair the file.
    pub(super) recovered: Vec<u8>,
    extents: Mutex<BTreeMap<(LogId, Slot), Cached>>,
    /// The files in which garbage collection found an unreadable entry. It stops trying to empty them until
    /// the next scrub begins.
    pub(super) unmovable: Mutex<BTreeSet<FileId>>,
}

impl Cache {
    pub(super) fn forget_extents(&self) {
        lock(&self.extents).clear();
    }

    pub(super) fn forget_unmovable_files(&self) {
        lock(&self.unmovable).clear();
    }
}

type Cached = (Span, Arc<Vec<u8>>);

/// Which of a log's three cache slots an extent uses. Recovery looks at both ends of a log before it reads
/// the log in order, so the first and last extents have their own slots and stay cached.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Slot {
    First,
    Middle,
    Last,
}

/// An encoded entry whose checksum has been verified.
pub(super) struct Stored<'a> {
    pub(super) index: u64,
    pub(super) bytes: &'a [u8],
    /// The bytes without the checksum.
    pub(super) value: &'a [u8],
}

impl Stored<'_> {
    pub(super) fn decode<E: Serialize + DeserializeOwned>(&self) -> Result<E, StoreError> {
        internal::wire::decode_in_any_order(self.value).map_err(StoreError::Decode)
    }
}

pub(super) fn read(volume: &dyn Volume, Span { file, start, end }: Span) -> Result<Vec<u8>, StoreError> {
    let incomplete = || StoreError::Incomplete { path: volume.path().join(file.name()) };
    let mut bytes = vec![0; usize::try_from(end - start).map_err(|_| incomplete())?];
    match volume.open(&file.name(), Access::Read).and_then(|mut file| file.read(start, &mut bytes)) {
        Ok(()) => Ok(bytes),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
            Err(incomplete())
        }
        Err(error) => Err(failed("reading the store")(error)),
    }
}

/// Calls `read`, and retries it after I/O errors for as long as [`ReadAttempts`] allows. Used while opening
/// the store, so that a transient error does not prevent a start.
pub(super) fn repeated<T>(
    volume: &dyn Volume,
    mut read: impl FnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let mut attempts = ReadAttempts::default();
    loop {
        let result = read();
        let is_refusal = matches!(result, Err(StoreError::Io { .. }));
        let Some(pause) = attempts.on_failure(ReadFailure { is_refusal, has_known_damage: false }) else {
            return result;
        };
        volume.pause(pause);
    }
}

impl Wal {
    pub(super) fn used_bytes(&self) -> u64 {
        head::BYTES + self.files.values().sum::<u64>()
    }

    /// Adds `frame`, which was just appended to the newest segment, to our in-memory copy of that segment.
    pub(super) fn mirror(&mut self, frame: &[u8]) {
        self.cache.recovered.extend_from_slice(frame);
    }

    pub(super) fn log(&self, group: GroupId, log: LogId) -> Option<&Log> {
        self.index.groups.get(&group)?.logs.get(&log)
    }

    /// The encoded value of a cell, without its checksum.
    pub(super) fn cell(&self, group: GroupId, cell: CellId) -> Result<Option<Vec<u8>>, StoreError> {
        self.refuse_after_failure()?;
        let span = self.index.groups.get(&group).and_then(|index| index.cells.get(&cell));
        let Some(span) = span else { return Ok(None) };
        let mut bytes = self.read_cell(group, cell, *span)?;
        bytes.truncate(bytes.len() - CHECKSUM_BYTES);
        Ok(Some(bytes))
    }

    /// Reads a cell and verifies its checksum. Returns the encoded value including the checksum.
    pub(super) fn read_cell(&self, group: GroupId, cell: CellId, span: Span) -> Result<Vec<u8>, StoreError> {
        let (bytes, place) = (self.read(span)?, self.head.salt.of_group(group).of_cell(cell));
        let value = frame::contents(&bytes, group, Kind::Cell).next();
        let value = value.filter(|value| internal::wire::without_checksum(value, &place).is_ok());
        value.map(<[u8]>::to_vec).ok_or_else(|| self.damaged(span.file, format!("{cell} is unreadable")))
    }

    /// Visits the entries of a log in order, from index `from` until `visit` returns false.
    pub(super) fn visit(
        &self,
        group: GroupId,
        name: LogId,
        from: u64,
        mut visit: impl FnMut(Stored<'_>) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        self.refuse_after_failure()?;
        let Some(log) = self.log(group, name) else { return Ok(()) };
        let (from, extents) = (from.max(log.first), &log.extents);
        for at in extents.partition_point(|extent| extent.last < from)..extents.len() {
            let slot = match at {
                0 => Slot::First,
                _ if at + 1 == extents.len() => Slot::Last,
                _ => Slot::Middle,
            };
            let bytes = self.read_cached((name, slot), extents[at].span)?;
            for entry in self.entries(group, name, &extents[at], &bytes, from) {
                // If an entry is corrupt, drop the cached bytes, so that a retry reads the disk again and may
                // succeed.
                if !visit(entry.inspect_err(|_| self.cache.forget_extents())?)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Verifies the checksums of a log's entries from index `from` on. Skips those in the newest segment if
    /// recovery has already found that segment intact.
    pub(super) fn verify(&self, group: GroupId, name: LogId, from: u64) -> Result<(), StoreError> {
        let Some(log) = self.log(group, name) else { return Ok(()) };
        let from = from.max(log.first);
        for extent in
            log.extents.iter().filter(|it| !self.segment.vouches_for(it.span.file) && it.last >= from)
        {
            let bytes = self.read(extent.span)?;
            self.entries(group, name, extent, &bytes, from).try_for_each(|entry| entry.map(drop))?;
        }
        Ok(())
    }

    /// Parses the entries of `extent` from index `from` on. `bytes` is the content of the extent's span. A
    /// corrupt entry yields an error, but does not keep us from finding the entries after it.
    pub(super) fn entries<'a>(
        &'a self,
        group: GroupId,
        log: LogId,
        extent: &Extent,
        bytes: &'a [u8],
        from: u64,
    ) -> impl Iterator<Item = Result<Stored<'a>, StoreError>> {
        let Extent { first, last, span: Span { file, .. }, .. } = *extent;
        let place = move |index| self.head.salt.of_group(group).of_entry(file, log, index);
        let is_entry =
            move |index, value: &[u8]| internal::wire::without_checksum(value, &place(index)).is_ok();
        let checked = move |index, bytes: &'a [u8]| {
            let value = internal::wire::without_checksum(bytes, &place(index)).ok()?;
            Some(Stored { index, bytes, value })
        };
        let skipped = usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX);
        let mut values = frame::contents(bytes, group, Kind::Entry(log)).skip(skipped);
        let mut searched = None;
        (first.max(from)..=last).map(move |index| {
            let entry = values.next().and_then(|bytes| checked(index, bytes)).or_else(|| {
                let search = || frame::search(bytes, group, log, first..=last, is_entry);
                checked(index, searched.get_or_insert_with(search).get(&index).copied()?)
            });
            entry.ok_or_else(|| self.damaged(file, format!("entry {index} has a wrong checksum")))
        })
    }

    fn read_cached(&self, key: (LogId, Slot), span: Span) -> Result<Arc<Vec<u8>>, StoreError> {
        let mut extents = lock(&self.cache.extents);
        if let Some((_, bytes)) = extents.get(&key).filter(|(cached, _)| *cached == span) {
            return Ok(Arc::clone(bytes));
        }
        let bytes = Arc::new(self.read(span)?);
        if bytes.len() <= CACHED_BYTES_MAX {
            extents.insert(key, (span, Arc::clone(&bytes)));
        }
        Ok(bytes)
    }

    pub(super) fn read(&self, span: Span) -> Result<Vec<u8>, StoreError> {
        let range = usize::try_from(span.start).ok().zip(usize::try_from(span.end).ok());
        let recovered = range.and_then(|(start, end)| self.cache.recovered.get(start..end));
        match recovered.filter(|_| span.file == self.segment.id) {
            Some(bytes) => Ok(bytes.to_vec()),
            None => read(&*self.volume, span),
        }
    }

    fn damaged(&self, file: FileId, found: String) -> StoreError {
        StoreError::Damaged { path: self.volume.path().join(file.name()), found }
    }

    /// Fails if an earlier write has failed. We update the index before we write, so it may then refer to
    /// data that is not on disk.
    pub(super) const fn refuse_after_failure(&self) -> Result<(), StoreError> {
        if self.failed { Err(StoreError::PreviousWriteFailed) } else { Ok(()) }
    }
}
