//! The event store: an append-only history on disk, and a sparse index of it in memory.
//!
//! Appends collect in the *tail*. A full tail is sealed as a page, and leaves the state for the node's archive. So memory and
//! snapshots contain only the tail, the window of ids, and the index: a number for each page, and some for each stream.
//!
//! Each append names the page with the previous append of its stream. A read of a stream begins at the first *mark* after its
//! cursor, and follows these links backwards. It loads only pages with events that it returns. A page that several streams
//! share is small, so each append costs its reader at most about one disk block of other events (read amplification).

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

use super::client::Changes;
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

/// A stream also gets a mark after this many bytes. This bounds the memory of one scan.
const MARK_BYTES: u64 = 1 << 20;
/// A page of several streams may have this fraction of [`EventLimits::page_bytes`].
const SHARED_PAGE_DIVISOR: usize = 8;
/// A disk reads whole blocks, so a smaller page would save nothing.
const BLOCK_BYTES: usize = 4096;
/// The most pages or receipts in one part of a snapshot.
const PART_ITEMS: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Store {
    head: Head,
    streams: BTreeMap<Arc<str>, Stream>,
    ids: IdWindow,
    /// For each sealed page, the position of its last event. The tail has the next number.
    page_ends: Vec<EventPosition>,
    /// The last sealed pages, until the archive takes them.
    sealed: VecDeque<ByteBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Head {
    limits: EventLimits,
    /// The position of the last event.
    last: EventPosition,
    /// The ids up to this entry have left the window.
    forgotten: Index,
    /// For each restore, the last event of the backup and the position that the new cluster continued after.
    gaps: Vec<(EventPosition, EventPosition)>,
    tail: ByteBuf,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Stream {
    last: Mark,
    marks: Vec<Mark>,
    bytes_since_mark: u64,
}

/// An append of the stream ends with this version and position, in this page.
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

/// Where an append may end a page. Its command states that, since all replicas must seal the same pages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Paging {
    /// After itself, if the page is full.
    BySize,
    /// Also before itself, to keep a page of several streams small.
    ByStream,
}

/// Changes.
impl Store {
    pub(super) fn append(
        &mut self,
        index: Index,
        append: &Append,
        paging: Paging,
    ) -> Result<Appended, EventError> {
        append.validate()?;
        // A retry finds the stream at a later version, so the ids come first.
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
            // An earlier attempt would have changed the version.
            ExpectedVersion::Exact(expected) if expected == actual => Ok(()),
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

    /// Whether the tail stays small with this append, or contains no other stream.
    fn fits_tail(&self, stream: &str, bytes: usize) -> bool {
        let Head { limits, tail, .. } = &self.head;
        let shared_bytes = BLOCK_BYTES.max(limits.page_bytes as usize / SHARED_PAGE_DIVISOR);
        if tail.is_empty() || tail.len() + page::MAX_HEADER_BYTES + stream.len() + bytes <= shared_bytes {
            return true;
        }
        // A large tail has passed this check before, so its first append stands for all.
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

    /// An entry appends at most `MAX_EVENTS`. So no cluster has used a position above that multiple of its index.
    pub(super) fn jump(&mut self, to: Index) {
        let bound = EventPosition(to.0.saturating_mul(Append::MAX_EVENTS as u64));
        self.head.gaps.push((self.head.last, bound.max(self.used_positions())));
    }

    /// The index after which the log continued at each restore, oldest first.
    pub(super) fn restores(&self) -> impl Iterator<Item = Index> {
        self.head.gaps.iter().map(|(_, end)| Index(end.0 / Append::MAX_EVENTS as u64))
    }

    /// The next event follows this position.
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

    /// The stream of each append after the entry `since`. `None` if one of them has left the window of ids.
    pub(super) fn appended_after(&self, since: Index) -> Option<Vec<Arc<str>>> {
        if self.head.forgotten > since {
            return None;
        }
        let recent = self.ids.appends.iter().rev().take_while(|receipt| receipt.index > since);
        Changes::list(recent.map(|receipt| Arc::clone(&receipt.stream)))
    }

    /// A version of `stream` that has no event after `position`, and is at most one mark before it.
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

    /// Takes a scan as far as the pages in memory allow.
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
