//! The archive: history that never changes, which a state machine moves out of memory into a separate log of
//! the node's store.
//!
//! The state machine *seals* a page by returning it from `take_page`. A snapshot *covers* the pages that were
//! sealed up to its last entry, but contains only their count, size and hash. Each page is stored as a
//! [`Chunk`] whose hash also covers all earlier pages, and page `n` is at index `n + 1`. The archive is never
//! truncated, so it can have more pages than the state has sealed: after a restart, or after a fetch from the
//! leader (see `fetch.rs`).

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::application::Application;
use super::request::pending::{Pending, Task, Wait};
use super::{Cause, Error, Halt, Notice, Replica};
use crate::durable::{DurableState, Record, RecoverError};
use crate::id::{LogId, RequestId};
use crate::machine::{Context, Machine};
use crate::raft::{Cell, Chunk, Entry, EntryPayload, Index, Term};

/// The log of the [archive](super#the-archive) in a replica's store.
pub const ARCHIVE: LogId = LogId(255);
/// We buffer pages until they reach this size, because a store may need a separate fsync for each write to
/// the archive.
pub(super) const GROUP_BYTES: usize = 1 << 20;
/// Added to the size of each page, so that empty pages also count against the limits.
pub(crate) const PAGE_OVERHEAD_BYTES: usize = 32;
/// The most page reads that are in flight at the disk. Each one delays the next write to the store.
const MAX_LOADS: usize = 16;

/// A summary of the pages that a state has sealed. Don't rename the fields: self-describing snapshots contain
/// their names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Sealed {
    pub(super) pages: u64,
    pub(crate) bytes: u64,
    /// The hash of the last page.
    pub(super) hash: u64,
}

impl Sealed {
    /// Counts the next page, and returns it with its hash.
    pub(super) fn push(&mut self, data: crate::Run<u8>) -> Arc<Chunk> {
        let page = Chunk::after(self.hash, data);
        let bytes = self.bytes.saturating_add(size_of_page(&page) as u64);
        *self = Self { pages: self.pages.saturating_add(1), bytes, hash: page.hash };
        Arc::new(page)
    }
}

/// The pages that a node has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Archive {
    /// The number of pages that we have passed to `persist`. They may not be durable yet.
    pub(super) written: u64,
    /// The pages after those, buffered in memory. Losing them in a crash is harmless, because replaying the
    /// Raft log seals them again.
    unwritten: Vec<Arc<Chunk>>,
    unwritten_bytes: usize,
    /// The hash of the last page.
    pub(super) hash: u64,
    /// The number of pages that the state has sealed. Invariant: at most [`len`](Self::len).
    pub(super) sealed: u64,
    /// The last index of the latest snapshot that was saved or restored, and the pages that it covers.
    pub(super) covered: (Index, u64),
    /// The pages that readers wait for, oldest request first. The first [`MAX_LOADS`] are being loaded.
    wanted: VecDeque<u64>,
}

impl Archive {
    pub(super) fn recover<C>(
        stored: &(impl DurableState<Cell, Entry<C>> + ?Sized),
    ) -> Result<Self, RecoverError> {
        let Some((written, last)) = stored.last_entry(ARCHIVE)? else { return Ok(Self::default()) };
        let last =
            page_in(&last).ok_or(RecoverError::Inconsistent("the archive contains an entry of the log"))?;
        Ok(Self { written, hash: last.hash, ..Self::default() })
    }

    pub(super) const fn len(&self) -> u64 {
        self.written.saturating_add(self.unwritten.len() as u64)
    }

    pub(super) fn push(&mut self, page: Arc<Chunk>) {
        self.hash = page.hash;
        self.unwritten_bytes = self.unwritten_bytes.saturating_add(size_of_page(&page));
        self.unwritten.push(page);
    }

    /// Persists the buffered pages. Records become durable in order, so a record that is emitted after this
    /// call cannot survive a crash without these pages.
    pub(super) fn flush<C, H: Machine<Entry = Entry<C>>>(&mut self, cx: &mut impl Context<H>) {
        if !self.unwritten.is_empty() {
            let first = self.written;
            (self.written, self.unwritten_bytes) = (self.len(), 0);
            cx.persist(record(first, self.unwritten.drain(..)));
        }
    }
}

/// The record that appends `pages`, of which the first has the number `first`.
pub(super) fn record<V, C>(first: u64, pages: impl Iterator<Item = Arc<Chunk>>) -> Record<V, Entry<C>> {
    let entries = pages.map(|page| Entry { term: Term(0), payload: EntryPayload::Chunk(page) }).collect();
    Record::Append { log: ARCHIVE, index: first.saturating_add(1), entries }
}

/// The page that an entry of the archive holds.
pub(super) fn page_in<C>(entry: &Entry<C>) -> Option<&Chunk> {
    if let EntryPayload::Chunk(page) = &entry.payload { Some(page) } else { None }
}

/// The bytes that `page` counts against the limits.
pub(super) fn size_of_page(page: &Chunk) -> usize {
    page.data.len().saturating_add(PAGE_OVERHEAD_BYTES)
}

impl<S: Application> Replica<S> {
    /// Adds the pages that the state has just sealed to the archive.
    ///
    /// After a restart or a fetch we may have some of them already. We skip those, but compare the hash of
    /// our last page. A mismatch means that our archive is not the history of this state, so we halt.
    pub(super) fn archive_pages(&mut self, cx: &mut impl Context<Self>) {
        let (archive, state) = (&mut self.applier.archive, &mut self.applier.state);
        let first = state.sealed.pages.saturating_sub(state.new_pages.len() as u64);
        let mut is_equal = true;
        for (number, page) in (first..u64::MAX).zip(state.new_pages.drain(..)) {
            if number + 1 == archive.len() {
                is_equal &= page.hash == archive.hash;
            } else if number == archive.len() && is_equal {
                archive.push(page);
            }
        }
        archive.sealed = state.sealed.pages;
        let is_last = archive.sealed == archive.len();
        if !is_equal || archive.sealed > archive.len() || (is_last && state.sealed.hash != archive.hash) {
            let pages = archive.len();
            self.stop(Halt::ArchiveMismatch(pages), cx);
        } else if archive.unwritten_bytes >= GROUP_BYTES {
            archive.flush(cx);
        }
    }

    pub(super) fn read_page(&mut self, id: RequestId, page: u64, cx: &mut impl Context<Self>) {
        let archive = &self.applier.archive;
        let unwritten =
            page.checked_sub(archive.written).and_then(|at| archive.unwritten.get(usize::try_from(at).ok()?));
        let refusal = |cause| Notice::Failed { id, error: Error::NotApplied(cause) };
        // These three answers need not wait for an fsync. A failure promises nothing, and a sealed page
        // derives from committed entries, so a crash cannot change it.
        if page >= archive.sealed {
            cx.notify_immediate(refusal(Cause::NoSuchPage(page)));
        } else if let Some(page) = unwritten {
            cx.notify_immediate(Notice::Page { id, data: page.data.clone() });
        } else if archive.wanted.len() >= self.config.max_pending_requests {
            cx.notify_immediate(refusal(Cause::Full));
        } else if let Some(key) = self.admit(Pending::new(id, Task::Page), cx) {
            self.pending.set_wait(key, Wait::Page(page));
            let wanted = &mut self.applier.archive.wanted;
            if !wanted.contains(&page) {
                wanted.push_back(page);
                if wanted.len() <= MAX_LOADS {
                    cx.load(ARCHIVE, page + 1, page + 1);
                }
            }
        }
    }

    /// Answers the requests that wait for `page`, and starts the next queued load. If none waits for it, the
    /// page was loaded for a peer that fetches it, and we do nothing.
    pub(super) fn on_page_loaded(&mut self, page: u64, found: Option<&Chunk>, cx: &mut impl Context<Self>) {
        let wanted = &mut self.applier.archive.wanted;
        let Some(at) = wanted.iter().take(MAX_LOADS).position(|wanted| *wanted == page) else { return };
        wanted.remove(at);
        if let Some(next) = wanted.get(MAX_LOADS - 1) {
            cx.load(ARCHIVE, next + 1, next + 1);
        }
        while let Some((_, key)) = self.pending.first(Wait::Page(page), Wait::Page(page)) {
            match found {
                Some(found) => self.answer(key, |id| Notice::Page { id, data: found.data.clone() }, cx),
                None => self.fail(key, Cause::DamagedPage(page), cx),
            }
        }
    }
}
