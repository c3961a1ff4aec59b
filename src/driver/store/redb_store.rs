//! Reads the stores of formats 1 and 2: a [redb](https://docs.rs/redb) database, and a small file with the
//! number of the last batch.
//!
//! No node runs on such a store. We write to one only during a migration: `migration.rs` converts Raft's
//! values of format 1, and [`RedbStore::supersede`] marks a database whose content has been copied.

mod last_batch;
mod migration;
mod opening;
mod staged;

use core::marker::PhantomData;
use std::collections::BTreeMap;
use std::sync::Arc;

use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::StoreError;
use crate::driver::runtime::directory::{DATABASE as FILE, DirectoryHandle};
use crate::durable::{DurableState, RecoverError};
use crate::id::{CellId, LogId};
use crate::wire;

/// The format version of the tables below and of the files in the directory.
const FORMAT: u64 = 2;
/// The memory for cached pages, in bytes. A migration reads each value once, so a larger cache would not help.
const CACHE_BYTES: usize = 1 << 20;

/// The table of metadata. Its keys are `format`, `cluster`, `node` and [`BATCH`].
const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");
/// The key in `META` for the number of the last batch. The first batch has number 1.
const BATCH: &str = "batch";
/// Maps a cell id to the encoded value and its checksum.
const CELLS: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("cells");
/// Maps a log id and an index to the encoded entry and its checksum.
const ENTRIES: TableDefinition<'_, (u8, u64), &[u8]> = TableDefinition::new("entries");
/// Maps a log id to the log's first index and its number of entries. For an empty log, the first index is the
/// index that the next entry must have.
const LOGS: TableDefinition<'_, u8, (u64, u64)> = TableDefinition::new("logs");

/// A store of format 1 or 2 that is about to be migrated. [`WalStore::migrate`](crate::driver::WalStore::migrate) passes
/// it to your function, which can read it, and convert Raft's values of format 1.
///
/// To read an old store without migrating it, use a [`StoreReader`](crate::driver::StoreReader).
#[derive(Debug)]
pub struct RedbStore<V, E> {
    database: Database,
    directory: DirectoryHandle,
    /// The number of the last batch.
    batch: u64,
    logs: BTreeMap<LogId, Bounds>,
    values: PhantomData<fn() -> (V, E)>,
}

/// The range of a log: the index of its first entry and the number of entries.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    first: u64,
    length: u64,
}

impl Bounds {
    /// The index of the last entry, if there is one.
    fn last(self) -> Option<u64> {
        self.first.checked_add(self.length.checked_sub(1)?)
    }
}

impl<V, E> RedbStore<V, E> {
    pub(super) const fn directory(&self) -> &DirectoryHandle {
        &self.directory
    }

    /// The index of the first entry of each log. For an empty log, the index that the next entry must have.
    pub(super) fn first_indices(&self) -> impl Iterator<Item = (LogId, u64)> {
        self.logs.iter().map(|(log, bounds)| (*log, bounds.first))
    }

    /// Marks the database as replaced by the write-ahead log, by committing the log's format number to it. No
    /// release accepts a database with that format, so none can run on this outdated data again.
    pub(super) fn supersede(&self) -> Result<(), StoreError> {
        const DOING: &str = "superseding the database";
        let write = self.begin()?;
        let mut meta = write.open_table(META).map_err(|error| io(DOING, error))?;
        meta.insert("format", super::wal_store::FORMAT).map_err(|error| io(DOING, error))?;
        drop(meta);
        write.commit().map_err(|error| io(DOING, error))
    }

    fn begin(&self) -> Result<WriteTransaction, StoreError> {
        let mut write = self.database.begin_write().map_err(|error| io("beginning to write", error))?;
        write.set_durability(Durability::Immediate).map_err(|error| io("beginning to write", error))?;
        Ok(write)
    }
}

impl<V: Serialize + DeserializeOwned, E> RedbStore<V, E> {
    pub(super) fn read_cell(&self, cell: CellId) -> Result<Option<V>, StoreError> {
        let read = self.database.begin_read().map_err(|error| io("reading", error))?;
        let table = match read.open_table(CELLS) {
            Ok(table) => table,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(io("reading", error)),
        };
        let Some(value) = table.get(cell.0).map_err(|error| io("reading", error))? else { return Ok(None) };
        let decoded = wire::decode_from_storage(value.value(), &cell_place(cell));
        decoded.map(Some).map_err(|error| self.unreadable_cell(error))
    }
}

impl<V, E: Serialize + DeserializeOwned> RedbStore<V, E> {
    /// Reads the entries of `log` from index `from`, until they take `max_bytes` or the log ends.
    pub(super) fn read_entries(&self, log: LogId, from: u64, max_bytes: usize) -> Result<Vec<E>, StoreError> {
        let mut entries = Vec::new();
        let mut left = max_bytes;
        self.visit(log, from, |_, bytes, entry| {
            entries.push(entry);
            left = left.saturating_sub(bytes);
            left > 0
        })?;
        Ok(entries)
    }

    /// Visits the entries of a log in order, with the length of their encoding, from index `from` until `visit`
    /// returns false.
    fn visit(
        &self,
        log: LogId,
        from: u64,
        mut visit: impl FnMut(u64, usize, E) -> bool,
    ) -> Result<(), StoreError> {
        let Some(bounds) = self.logs.get(&log).copied() else { return Ok(()) };
        let read = self.database.begin_read().map_err(|error| io("reading", error))?;
        let table = match read.open_table(ENTRIES) {
            Ok(table) => table,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(()),
            Err(error) => return Err(io("reading", error)),
        };
        let mut expected = from.max(bounds.first);
        let range =
            table.range((log.0, expected)..=(log.0, u64::MAX)).map_err(|error| io("reading", error))?;
        for item in range {
            let (key, value) = item.map_err(|error| io("reading", error))?;
            let (_, index) = key.value();
            if index != expected {
                return Err(StoreError::Gap { log, expected, found: Some(index) });
            }
            let entry = wire::decode_from_storage(value.value(), &entry_place(log, index))?;
            if !visit(index, value.value().len(), entry) || index == u64::MAX {
                return Ok(());
            }
            expected = expected.saturating_add(1);
        }
        if bounds.last().is_some_and(|last| expected <= last) {
            return Err(StoreError::Gap { log, expected, found: None });
        }
        Ok(())
    }
}

impl<V, E> DurableState<V, E> for RedbStore<V, E>
where
    V: Serialize + DeserializeOwned,
    E: Serialize + DeserializeOwned,
{
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        self.read_cell(cell).map_err(|error| match error {
            StoreError::Migration { .. } => RecoverError::Inconsistent(migration::UNCONVERTED),
            _ => RecoverError::Unreadable,
        })
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        Ok(self.visit(log, from, |index, _, entry| visit(index, entry))?)
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, E)>, RecoverError> {
        let last = self.logs.get(&log).and_then(|bounds| bounds.last());
        let mut found = None;
        if let Some(last) = last {
            self.visit(log, last, |index, _, entry| {
                found = Some((index, entry));
                true
            })?;
        }
        Ok(found)
    }
}

fn read_bounds(database: &Database) -> Result<BTreeMap<LogId, Bounds>, StoreError> {
    let read = database.begin_read().map_err(|error| io("reading", error))?;
    let table = match read.open_table(LOGS) {
        Ok(table) => table,
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(BTreeMap::new()),
        Err(error) => return Err(io("reading", error)),
    };
    let mut logs = BTreeMap::new();
    for item in table.iter().map_err(|error| io("reading", error))? {
        let (log, bounds) = item.map_err(|error| io("reading", error))?;
        let (first, length) = bounds.value();
        logs.insert(LogId(log.value()), Bounds { first, length });
    }
    Ok(logs)
}

fn cell_place(cell: CellId) -> [u8; 2] {
    [b'c', cell.0]
}

fn entry_place(log: LogId, index: u64) -> [u8; 10] {
    let mut place = [b'e', log.0, 0, 0, 0, 0, 0, 0, 0, 0];
    place[2..].copy_from_slice(&index.to_le_bytes());
    place
}

fn io(doing: &'static str, cause: impl core::error::Error + Send + Sync + 'static) -> StoreError {
    StoreError::Io { doing, cause: Arc::new(cause) }
}

#[cfg(test)]
mod tests;
