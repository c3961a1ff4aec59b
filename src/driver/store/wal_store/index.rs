//! The index, which records where on disk each live cell and entry is. The serialised form of these types is
//! part of the on-disk format.

use std::collections::{BTreeMap, VecDeque};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::catalog::Catalog;
use crate::driver::store::StoreError;
use crate::durable::ApplyError;
use crate::id::{CellId, GroupId, LogId};

/// Identifies a `.log` file (a segment) or a `.snap` file. A new file gets a higher number than all existing
/// ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct FileId {
    pub(super) number: u64,
    pub(super) is_segment: bool,
}

impl FileId {
    pub(super) fn name(self) -> String {
        format!("{:012}.{}", self.number, if self.is_segment { "log" } else { "snap" })
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let (number, extension) = name.split_once('.')?;
        let id = Self { number: number.parse().ok()?, is_segment: extension == "log" };
        (id.name() == name).then_some(id)
    }
}

/// A byte range in a file that starts and ends at record boundaries.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) file: FileId,
    pub(super) start: u64,
    pub(super) end: u64,
}

/// The location of the log entries `first..=last`. They are the first entries of that log in `span`, and may
/// be interleaved with other records.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Extent {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) span: Span,
    /// Set when the log is truncated to end in this extent. The removed entries may still follow in the file,
    /// so the extent must not grow: it would mistake them for the new entries.
    pub(super) is_closed: bool,
}

impl Extent {
    /// Merges `next` into this extent if this one is not closed, `next` starts at the following index in the
    /// same file, and the result spans at most `max_bytes`. Returns whether it did.
    pub(super) fn absorb(&mut self, next: &Self, max_bytes: u64) -> bool {
        let absorbs = !self.is_closed
            && self.last.checked_add(1) == Some(next.first)
            && self.span.file == next.span.file
            && next.span.end.saturating_sub(self.span.start) <= max_bytes;
        if absorbs {
            (self.last, self.span.end) = (next.last, next.span.end);
        }
        absorbs
    }
}

/// Invariant: the extents are consecutive, and the first one contains the entry `first`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Log {
    /// The index of the first entry. In an empty log, the index that the next entry must have.
    pub(super) first: u64,
    pub(super) extents: VecDeque<Extent>,
    /// Caches the sum of `live_bytes` over all extents, because a host asks for it after each write. Empty
    /// when it has to be recomputed.
    #[serde(skip)]
    total: OnceLock<u64>,
}

impl Log {
    pub(super) const fn empty(first: u64) -> Self {
        Self::of(first, VecDeque::new())
    }

    pub(super) const fn of(first: u64, extents: VecDeque<Extent>) -> Self {
        Self { first, extents, total: OnceLock::new() }
    }

    /// Estimates the live bytes in `extent`. If some of its entries were discarded, we subtract their share,
    /// assuming that all entries have the same size.
    pub(super) fn live_bytes(&self, extent: &Extent) -> u64 {
        let bytes = extent.span.end - extent.span.start;
        match self.first.saturating_sub(extent.first) {
            0 => bytes,
            dead => bytes - bytes / (extent.last - extent.first).saturating_add(1) * dead,
        }
    }

    fn append(&mut self, extent: Extent, max_bytes: u64) -> Result<(), ApplyError> {
        let expected = self.extents.back().map_or(Some(self.first), |back| back.last.checked_add(1));
        let expected = expected.ok_or(ApplyError::Exhausted)?;
        if extent.first != expected {
            return Err(ApplyError::Gap { expected, found: extent.first });
        }
        if self.extents.back_mut().is_some_and(|back| back.absorb(&extent, max_bytes)) {
            self.total.take();
        } else {
            self.total.get_mut().into_iter().for_each(|total| *total += extent.span.end - extent.span.start);
            self.extents.push_back(extent);
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) {
        if self.extents.back().is_none_or(|back| back.last < from) {
            return;
        }
        self.total.take();
        self.extents.truncate(self.extents.partition_point(|extent| extent.first.max(self.first) < from));
        if let Some(back) = self.extents.back_mut() {
            (back.last, back.is_closed) = (back.last.min(from.saturating_sub(1)), true);
        }
    }

    fn discard(&mut self, upto: u64) -> Result<(), ApplyError> {
        self.first = self.first.max(upto.checked_add(1).ok_or(ApplyError::Exhausted)?);
        self.total.take();
        self.extents.drain(..self.extents.partition_point(|extent| extent.last <= upto));
        Ok(())
    }

    fn is_valid(&self) -> bool {
        let mut pairs = self.extents.iter().zip(self.extents.iter().skip(1));
        self.extents.front().is_none_or(|front| (front.first..=front.last).contains(&self.first))
            && self.extents.iter().all(|extent| extent.first <= extent.last)
            && pairs.all(|(before, after)| before.last.checked_add(1) == Some(after.first))
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Index {
    pub(super) cells: BTreeMap<CellId, Span>,
    pub(super) logs: BTreeMap<LogId, Log>,
}

/// A [`Record`](crate::durable::Record) with positions instead of values, or a checkpoint.
#[derive(Serialize, Deserialize)]
pub(super) enum Change {
    Checkpoint(Index),
    Put(CellId, Span),
    Remove(CellId),
    Append(LogId, Extent),
    Truncate(LogId, u64),
    Discard(LogId, u64),
    /// The checkpoint of a host. This and the following changes occur only in format 4.
    Catalog(Catalog),
    /// The following changes belong to this group.
    Select(GroupId),
    /// Creates and selects a group.
    Create(GroupId),
    Delete(GroupId),
}

impl Index {
    /// Applies a change of a cell or a log, both for a write and during recovery.
    pub(super) fn apply(&mut self, change: &Change, extent_bytes: u64) -> Result<(), StoreError> {
        match *change {
            Change::Checkpoint(_)
            | Change::Catalog(_)
            | Change::Select(_)
            | Change::Create(_)
            | Change::Delete(_) => {}
            Change::Put(cell, span) => _ = self.cells.insert(cell, span),
            Change::Remove(cell) => _ = self.cells.remove(&cell),
            Change::Append(log, extent) => {
                let found = self.logs.entry(log).or_insert(Log::empty(extent.first));
                found.append(extent, extent_bytes).map_err(|error| StoreError::Apply { log, error })?;
            }
            Change::Truncate(log, from) => _ = self.logs.get_mut(&log).map(|found| found.truncate(from)),
            Change::Discard(log, upto) => {
                let discarded = self.logs.get_mut(&log).map_or(Ok(()), |found| found.discard(upto));
                discarded.map_err(|error| StoreError::Apply { log, error })?;
            }
        }
        Ok(())
    }

    /// A cheap stand-in for this index that accepts and rejects the same changes, so that a batch can be
    /// validated without cloning the index. Each log is reduced to at most one extent, whose span is
    /// meaningless.
    pub(super) fn outline(&self) -> Self {
        let outline = |log: &Log| {
            let whole = log.extents.back().map(|back| Extent { first: log.first, ..*back });
            Log::of(log.first, whole.into_iter().collect())
        };
        Self {
            cells: BTreeMap::new(),
            logs: self.logs.iter().map(|(name, log)| (*name, outline(log))).collect(),
        }
    }

    pub(super) fn live_bytes(&self) -> u64 {
        let entries = self.logs.keys().map(|log| self.log_bytes(*log));
        self.cells.values().map(|span| span.end - span.start).chain(entries).sum()
    }

    pub(super) fn log_bytes(&self, log: LogId) -> u64 {
        let count = |log: &Log| log.extents.iter().map(|extent| log.live_bytes(extent)).sum();
        self.logs.get(&log).map_or(0, |log| *log.total.get_or_init(|| count(log)))
    }

    /// The byte ranges on disk of all live values.
    pub(super) fn spans(&self) -> impl Iterator<Item = Span> {
        let extents = self.logs.values().flat_map(|log| &log.extents);
        self.cells.values().copied().chain(extents.map(|extent| extent.span))
    }

    pub(super) fn is_valid(&self) -> bool {
        self.logs.values().all(Log::is_valid) && self.spans().all(|span| span.start < span.end)
    }
}
