//! The event store: an append-only history on disk, and a sparse index of it in memory.
//!
//! New appends collect in an in-memory buffer, the *tail*. A full tail is *sealed*: it becomes an immutable,
//! numbered page, which the node moves out of the state machine into its archive on disk. So memory and
//! snapshots contain only the tail, the recent event ids (for deduplication), and the index, which has one
//! number for each page and a few for each stream.
//!
//! Each append records which page holds the previous append of its stream. The index has a *mark* for every
//! so many events of a stream, which gives the page at that point. To read a stream, we start at the first
//! mark after the cursor and follow the links backwards, so we load only pages that contain events we return.
//! Pages that several streams share are kept small, which limits read amplification to about one disk block
//! per append.

mod digits;
mod error;
mod event;
mod ids;
mod page;
mod scan;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};

use super::adapter::Changes;
use crate::raft::Index;
use ids::{IdWindow, Receipt};
use page::Batch;
use scan::Range;

pub use error::EventError;
pub use event::{
    Append, Appended, EventId, EventLimits, EventPosition, ExpectedVersion, NewEvent, StoredEvent,
    StreamVersion,
};
pub use scan::Scan;

/// A stream gets an index entry (a `Mark`) after this many bytes, even before `index_interval` events. A scan
/// reads from one mark to the next, so this bounds its memory.
const MARK_BYTES: u64 = 1 << 20;
/// A page that several streams share is limited to [`EventLimits::page_bytes`] divided by this, but to no
/// less than `BLOCK_BYTES`.
const SHARED_PAGE_DIVISOR: usize = 8;
/// The lowest size limit for a shared page. A disk reads whole blocks, so a smaller page would save no I/O.
const BLOCK_BYTES: usize = 4096;
/// The most pages or receipts in one part of a snapshot.
const PART_ITEMS: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Store {
    head: Head,
    streams: BTreeMap<Arc<str>, Stream>,
    ids: IdWindow,
    /// The position of the last event in each sealed page, indexed by page number. The tail will become page
    /// `page_ends.len()`.
    page_ends: Vec<EventPosition>,
    /// The newest sealed pages, which the node has not yet moved to its archive with `take_page`.
    sealed: VecDeque<ByteBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Head {
    limits: EventLimits,
    /// The position of the last event.
    last: EventPosition,
    /// The log index of the newest append whose ids have been dropped from `Store::ids`. We can no longer
    /// recognise a retry of an append up to this index.
    forgotten: Index,
    /// The ranges of positions that restores from a backup have skipped. Each pair is the position of the
    /// backup's last event, and the position after which the new cluster continued.
    gaps: Vec<(EventPosition, EventPosition)>,
    tail: ByteBuf,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Stream {
    last: Mark,
    marks: Vec<Mark>,
    bytes_since_mark: u64,
}

/// An entry in a stream's sparse index: the version and position of the last event of one append, and the
/// page that holds that append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Mark {
    version: u64,
    position: u64,
    page: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum StorePart {
    Head(Head),
    Stream(Arc<str>, Stream),
    Receipts(Vec<Receipt>),
    PageEnds(Vec<EventPosition>),
    Sealed(ByteBuf),
}

/// When an append may seal the current page. The command itself selects the rule, because all replicas must
/// seal identical pages, whichever release they run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Paging {
    /// Seal the page only after the append, if it has reached `page_bytes`.
    BySize,
    /// Also seal the page before the append, if it would otherwise become a large page shared by several
    /// streams.
    ByStream,
}

/// Commands that change the store.
impl Store {
    pub(super) fn append(
        &mut self,
        index: Index,
        append: &Append,
        paging: Paging,
    ) -> Result<Appended, EventError> {
        append.validate()?;
        // Look for a retry before checking the expected version. The first attempt has advanced the stream's
        // version, so a retry would otherwise be reported as a conflict.
        if let Some(first) = self.ids.recognise(append)? {
            return Ok(first);
        }
        let known = self.streams.get_key_value(append.stream.as_str());
        let before = known.map(|(_, stream)| stream.last).unwrap_or_default();
        self.check_condition(index, append, StreamVersion(before.version))?;
        let (count, position) = (append.events.len() as u64, self.used_positions().0);
        let ends = position.checked_add(count).zip(before.version.checked_add(count));
        let (last, version) = ends.ok_or(EventError::PositionsExhausted)?;
        let name = known.map_or_else(|| append.stream.as_str().into(), |(name, _)| Arc::clone(name));

        let events = page::encode_events(&append.events);
        if paging == Paging::ByStream && !self.fits_tail(&name, events.len()) {
            self.seal();
        }
        let (events, previous_page) = (Bytes::new(&events), before.page);
        Batch { stream: &name, version: before.version, position, previous_page, count, events }
            .write(&mut self.head.tail);
        let mark = Mark { version, position: last, page: self.page_ends.len() as u64 };
        self.streams.entry(Arc::clone(&name)).or_default().extend(mark, events.len(), &self.head.limits);
        let (version, position) = (StreamVersion(version), EventPosition(last));
        self.head.last = position;
        let ids = append.events.iter().map(|event| event.id).collect();
        self.ids.insert(Receipt { stream: name, ids, version, position, index });
        self.enforce_limits();
        Ok(Appended { version, position, is_repeat: false })
    }

    fn check_condition(
        &self,
        index: Index,
        append: &Append,
        actual: StreamVersion,
    ) -> Result<(), EventError> {
        match append.expected {
            // If the version still matches, no earlier attempt can have succeeded, since it would have
            // advanced the version. So this append is safe even if we have forgotten the ids back to `since`.
            ExpectedVersion::Exact(expected) if expected == actual => Ok(()),
            // We have dropped ids from after the client's first attempt, so this could be a retry that we
            // cannot recognise. Accepting it could store the events twice, and a conflict could be a false
            // report.
            _ if append.since.is_some_and(|since| since < self.head.forgotten) => {
                Err(EventError::WindowPassed { index })
            }
            ExpectedVersion::Exact(expected) => Err(EventError::Conflict { expected, actual }),
            ExpectedVersion::Any => Ok(()),
        }
    }

    pub(super) fn set_limits(&mut self, limits: EventLimits) -> Result<(), EventError> {
        limits.validate()?;
        self.head.limits = limits;
        self.enforce_limits();
        Ok(())
    }

    fn enforce_limits(&mut self) {
        let Head { limits, forgotten, tail, .. } = &mut self.head;
        *forgotten = self.ids.trim(limits.id_window as usize).unwrap_or(*forgotten);
        if tail.len() >= limits.page_bytes as usize {
            self.seal();
        }
    }

    /// Whether an append of `bytes` to `stream` may go into the current tail. It may if the tail stays within
    /// the size limit for shared pages, or if the tail holds only this stream.
    fn fits_tail(&self, stream: &str, bytes: usize) -> bool {
        let Head { limits, tail, .. } = &self.head;
        let shared_bytes = BLOCK_BYTES.max(limits.page_bytes as usize / SHARED_PAGE_DIVISOR);
        if tail.is_empty() || tail.len() + page::MAX_HEADER_BYTES + stream.len() + bytes <= shared_bytes {
            return true;
        }
        // A tail that has grown beyond the shared size through this check holds only one stream, so it is
        // enough to look at its first append.
        let checked = if tail.len() > shared_bytes { 1 } else { usize::MAX };
        page::batches(tail).take(checked).flatten().all(|batch| batch.stream == stream)
    }

    fn seal(&mut self) {
        self.page_ends.push(self.head.last);
        self.sealed.push_back(mem::take(&mut self.head.tail));
    }

    pub(super) fn take_page(&mut self) -> Option<Vec<u8>> {
        self.sealed.pop_front().map(ByteBuf::into_vec)
    }

    /// Skips positions after a restore from a backup, when the log continues after index `to`. The old
    /// cluster may have assigned positions that the backup lacks, and we must not reuse them. One log entry
    /// appends at most `MAX_EVENTS` events, so none of those positions is above `to * MAX_EVENTS`.
    pub(super) fn jump(&mut self, to: Index) {
        let bound = EventPosition(to.0.saturating_mul(Append::MAX_EVENTS as u64));
        self.head.gaps.push((self.head.last, bound.max(self.used_positions())));
    }

    /// For each restore from a backup, oldest first, the log index after which the new cluster continued.
    /// This inverts the calculation in `jump`.
    pub(super) fn restores(&self) -> impl Iterator<Item = Index> {
        self.head.gaps.iter().map(|(_, end)| Index(end.0 / Append::MAX_EVENTS as u64))
    }

    /// The highest position that has been assigned to an event or skipped by a restore. The next event gets
    /// the one after it.
    fn used_positions(&self) -> EventPosition {
        self.head.gaps.last().map_or(self.head.last, |(_, end)| self.head.last.max(*end))
    }
}

impl Stream {
    fn extend(&mut self, last: Mark, bytes: usize, limits: &EventLimits) {
        self.last = last;
        self.bytes_since_mark = self.bytes_since_mark.saturating_add(bytes as u64);
        let events = last.version.saturating_sub(self.marks.last().map_or(0, |mark| mark.version));
        if events >= limits.index_interval.into() || self.bytes_since_mark >= MARK_BYTES {
            self.marks.push(last);
            self.bytes_since_mark = 0;
        }
    }
}

/// Reads.
impl Store {
    pub(super) const fn last(&self) -> EventPosition {
        self.head.last
    }

    pub(super) fn version(&self, stream: &str) -> StreamVersion {
        StreamVersion(self.streams.get(stream).map_or(0, |stream| stream.last.version))
    }

    /// The stream of each append that was applied after the log entry `since`. `None` if some of those
    /// appends have been dropped from the deduplication window, or if there are too many to list.
    pub(super) fn appended_after(&self, since: Index) -> Option<Vec<Arc<str>>> {
        if self.head.forgotten > since {
            return None;
        }
        let recent = self.ids.appends.iter().rev().take_while(|receipt| receipt.index > since);
        Changes::list(recent.map(|receipt| Arc::clone(&receipt.stream)))
    }

    /// Translates `position` into a version of `stream` from which a read finds all of the stream's events
    /// after that position. The index is sparse, so the version may be up to one index interval too early.
    pub(super) fn seek(&self, stream: &str, position: EventPosition) -> Result<StreamVersion, EventError> {
        self.check_cursor(position)?;
        let Some(Stream { last, marks, .. }) = self.streams.get(stream) else {
            return Ok(StreamVersion::EMPTY);
        };
        let passed = marks.iter().chain([last]).rfind(|mark| mark.position <= position.0);
        Ok(StreamVersion(passed.map_or(0, |mark| mark.version)))
    }

    fn check_cursor(&self, after: EventPosition) -> Result<(), EventError> {
        let Head { last, ref gaps, .. } = self.head;
        if let Some(&(retained, _)) = gaps.iter().find(|(retained, end)| *retained < after && after <= *end) {
            return Err(EventError::PositionLost { position: after, retained });
        }
        if after > last {
            return Err(EventError::PositionAhead { position: after, last });
        }
        Ok(())
    }

    pub(super) fn read_all(&self, after: EventPosition) -> Result<Scan, EventError> {
        self.check_cursor(after)?;
        let page =
            (after < self.head.last).then(|| self.page_ends.partition_point(|end| *end <= after) as u64);
        let archived = self.page_ends.len().saturating_sub(self.sealed.len()) as u64;
        let wanted_bytes = self.head.limits.page_bytes as usize;
        self.scan(Range::All { after, wanted_bytes, archived }, page)
    }

    pub(super) fn read_stream(&self, stream: String, version: StreamVersion) -> Result<Scan, EventError> {
        let (after, empty) = (version.0, Stream::default());
        let Stream { last, marks, .. } = self.streams.get(stream.as_str()).unwrap_or(&empty);
        if after > last.version {
            return Err(EventError::VersionAhead { version, actual: StreamVersion(last.version) });
        }
        let end = marks.get(marks.partition_point(|mark| mark.version <= after)).unwrap_or(last);
        self.scan(
            Range::Stream { stream, after, upto: end.version },
            (after < end.version).then_some(end.page),
        )
    }

    /// Starts a scan at `page`, and feeds it the pages that it needs for as long as they are in memory. The
    /// caller must load any further ones from the archive.
    fn scan(&self, range: Range, page: Option<u64>) -> Result<Scan, EventError> {
        let mut scan = Scan::new(range, page);
        while let Some(bytes) = scan.missing_page().and_then(|page| self.page_in_memory(page)) {
            scan.add_page(bytes)?;
        }
        Ok(scan)
    }

    fn page_in_memory(&self, page: u64) -> Option<&ByteBuf> {
        match self.page_ends.len().checked_sub(usize::try_from(page).ok()?)? {
            0 => Some(&self.head.tail),
            age => self.sealed.get(self.sealed.len().checked_sub(age)?),
        }
    }
}

/// Snapshots.
impl Store {
    pub(super) fn snapshot(&self) -> impl Iterator<Item = StorePart> {
        let mut receipts = self.ids.appends.iter().cloned().peekable();
        let receipts = core::iter::from_fn(move || {
            receipts.peek()?;
            Some(StorePart::Receipts(receipts.by_ref().take(PART_ITEMS).collect()))
        });
        core::iter::once(StorePart::Head(self.head.clone()))
            .chain(self.streams.iter().map(|(name, it)| StorePart::Stream(Arc::clone(name), it.clone())))
            .chain(receipts)
            .chain(self.page_ends.chunks(PART_ITEMS).map(|ends| StorePart::PageEnds(ends.to_vec())))
            .chain(self.sealed.iter().cloned().map(StorePart::Sealed))
    }

    pub(super) fn restore(&mut self, part: StorePart) {
        match part {
            StorePart::Head(head) => self.head = head,
            StorePart::Stream(name, stream) => _ = self.streams.insert(name, stream),
            StorePart::Receipts(receipts) => receipts.into_iter().for_each(|it| self.ids.insert(it)),
            StorePart::PageEnds(ends) => self.page_ends.extend(ends),
            StorePart::Sealed(page) => self.sealed.push_back(page),
        }
    }
}
