//! Reads the store of a stopped node for a disaster recovery: its snapshot, its whole log, and its archive.

use alloc::collections::VecDeque;
use alloc::string::String;

use super::format::Header;
use super::{BackupFault, Item, Progress};
use crate::Payload;
use crate::durable::{DurableState, IDENTITY, Recover, RecoverError};
use crate::id::LogId;
use crate::raft::{self, Cell, Entry, EntryPayload, Index, LOG, Position, Raft, SNAPSHOT};
use crate::replicated::archive::page_in;
use crate::replicated::detached::begins_snapshot;
use crate::replicated::{ARCHIVE, Operation};

/// The most entries, and bytes, that we read ahead from the store in one call.
const VISIT_ENTRIES: usize = 4096;
const VISIT_BYTES: usize = 16 << 20;

type Stored = Entry<Operation>;

/// Reads the items of a store `D`, with bounded memory.
pub(super) struct Survivor<'a, D: ?Sized> {
    store: &'a D,
    section: Section,
    /// The last index of the snapshot, and that of the log.
    start: Index,
    last: Index,
    /// The entries of the section that were read ahead, and the index after them.
    ahead: VecDeque<(u64, Stored)>,
    next: u64,
    /// The bytes of the snapshot that were returned.
    pub(super) snapshot_bytes: u64,
    /// How many archive pages to return: those that the snapshot covers. We ignore any further ones on the
    /// disk. Replaying the log produces them again, unless the log lacks their entries.
    pub(super) pages: u64,
}

#[derive(Clone, Copy)]
enum Section {
    /// Holds the id of the log that stores the snapshot's chunks, if there is a snapshot.
    Snapshot(Option<LogId>),
    Log,
    Archive,
}

impl<'a, D: DurableState<Cell, Stored> + ?Sized> Survivor<'a, D> {
    /// Opens `store`. Also returns a backup header for it, without an application name or a time, since a
    /// store records neither.
    pub(super) fn open(store: &'a D) -> Result<(Self, Header), BackupFault> {
        let Some(Cell::Identity { owner, voters }) = store.cell(IDENTITY).map_err(explain)? else {
            return Err(BackupFault::Empty);
        };
        // Let Raft's recovery determine where the log ends. A crash while a snapshot was being installed may
        // have left obsolete entries, which must not be replayed.
        let member = raft::Member { me: owner.node, config: raft::Config::new(owner.cluster, voters).into() };
        let last = Raft::<Operation>::recover(member, store, 0).map_err(explain)?.last().index;
        if last == Index(0) {
            return Err(BackupFault::Empty);
        }
        let (start, chunks) = match store.cell(SNAPSHOT).map_err(explain)? {
            Some(Cell::Snapshot { snapshot, chunks, .. }) => (snapshot.last, Some(chunks)),
            _ => (Position::default(), None),
        };
        let survivor = Self {
            store,
            section: Section::Snapshot(chunks),
            start: start.index,
            last,
            ahead: VecDeque::new(),
            next: 0,
            snapshot_bytes: 0,
            pages: 0,
        };
        Ok((
            survivor,
            Header { source: owner, application: String::new(), last: start, version: 0, unix_seconds: 0 },
        ))
    }

    pub(super) fn next_item(&mut self) -> Result<Item, BackupFault> {
        match self.section {
            Section::Snapshot(chunks) => {
                if let Some((number, entry)) = chunks.map_or(Ok(None), |log| self.read(log))? {
                    return self.chunk(number, &entry);
                }
                self.enter(Section::Log, self.start.0.saturating_add(1));
                Ok(Item::SnapshotEnd)
            }
            Section::Log => {
                if self.start < self.last
                    && let Some((index, entry)) = self.read(LOG)?
                {
                    return Ok(Item::Entry(Index(index), entry));
                }
                self.enter(Section::Archive, 1);
                Ok(Item::StateEnd)
            }
            Section::Archive => {
                let entry = self.read(ARCHIVE)?.filter(|(index, _)| *index <= self.pages);
                let page = entry.as_ref().and_then(|(_, entry)| page_in(entry));
                Ok(page.map_or(Item::End, |page| Item::Page(page.data.clone())))
            }
        }
    }

    /// The progress after the entry at `index`, if it is worth a report.
    pub(super) fn replayed(&self, index: Index) -> Option<Progress> {
        let counts = [index, self.last].map(|index| index.0.saturating_sub(self.start.0));
        (index == self.last || index.0.is_multiple_of(VISIT_ENTRIES as u64))
            .then(|| Progress::of(counts.into()))
    }

    fn chunk(&mut self, number: u64, entry: &Stored) -> Result<Item, BackupFault> {
        let EntryPayload::Chunk(chunk) = &entry.payload else { return Err(BackupFault::NotAService) };
        if number == 1 && !begins_snapshot(&chunk.data) {
            return Err(BackupFault::NotAService);
        }
        self.snapshot_bytes = self.snapshot_bytes.saturating_add(chunk.data.len() as u64);
        Ok(Item::Chunk(chunk.data.clone()))
    }

    const fn enter(&mut self, section: Section, first: u64) {
        self.section = section;
        self.next = first;
    }

    /// The next entry of `log`, with its index.
    fn read(&mut self, log: LogId) -> Result<Option<(u64, Stored)>, BackupFault> {
        if self.ahead.is_empty() {
            let mut bytes = 0_usize;
            let visited = self.store.entries(log, self.next, &mut |index, entry| {
                let command_bytes = entry.command().map_or(0, Payload::size_bytes);
                bytes = bytes.saturating_add(page_in(&entry).map_or(command_bytes, |chunk| chunk.data.len()));
                self.next = index.saturating_add(1);
                self.ahead.push_back((index, entry));
                self.ahead.len() < VISIT_ENTRIES && bytes < VISIT_BYTES
            });
            visited.map_err(explain)?;
        }
        Ok(self.ahead.pop_front())
    }
}

/// Converts an error of the store. The store has verified its checksums, so a value that cannot be decoded
/// was most likely written by another kind of machine.
fn explain(error: RecoverError) -> BackupFault {
    if error == RecoverError::Unreadable { BackupFault::NotAService } else { BackupFault::Recover(error) }
}
