//! An embedded, crash-safe store on disk: a [redb](https://docs.rs/redb) database in its own directory, and a small
//! file with the number of the last batch.

mod creation;
mod fences;
mod interface;
mod last_batch;
mod migration;
mod opening;
mod staged;

use core::marker::PhantomData;
use core::ops::RangeInclusive;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use redb::{Database, Durability, ReadableDatabase, ReadableTable, Table, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::fences::Fences;
use self::last_batch::LastBatch;
use super::{Store, StoreError};
use crate::driver::runtime::directory::{Access, Claim, DATABASE as FILE, DirectoryHandle};
use crate::driver::store::directory::check_claim;
use crate::durable::{ApplyError, DurableState, Record, RecoverError};
use crate::id::{CellId, LogId};
use crate::wire;

pub use self::interface::RedbStore;

/// The format version of the tables below and of the files in the directory.
const FORMAT: u64 = 2;
/// The maximum length of one encoded cell or entry, in bytes: the limit of the database.
const VALUE_BYTES_MAX: usize = 3 << 30;
/// The capacity, in bytes, that the encoding buffer keeps between batches.
const SCRATCH_BYTES: usize = 2 << 20;
/// The default memory for cached pages, in bytes. A log is written at its end and seldom read, so a larger cache only
/// duplicates that of the operating system.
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

/// The database of a [`RedbStore`].
#[derive(Debug)]
pub(super) struct Tables<V, E> {
    /// The file that records the last acknowledged batch, or `None` if the store is read-only.
    ///
    /// Dropping it fsyncs the file. It is declared before `database` so that it is dropped first: if the
    /// database was closed cleanly, the batch number is durable too.
    last_batch: Option<LastBatch>,
    database: Database,
    directory: DirectoryHandle,
    /// Detects that the database file was moved or replaced. `None` during creation, before the file has its
    /// final name, and on systems where files have no identity.
    claim: Option<Claim>,
    /// The number of the last batch.
    batch: u64,
    logs: BTreeMap<LogId, Bounds>,
    failed: bool,
    scratch: Vec<u8>,
    values: PhantomData<fn() -> (V, E)>,
}

/// The range of a log: the index of its first entry and the number of entries.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    first: u64,
    length: u64,
}

impl Bounds {
    /// The index of the next entry: one past the last.
    const fn end(self) -> Option<u64> {
        self.first.checked_add(self.length)
    }

    /// The index of the last entry, if there is one.
    fn last(self) -> Option<u64> {
        self.first.checked_add(self.length.checked_sub(1)?)
    }
}

impl<V, E> Tables<V, E> {
    /// A store without any batch.
    fn new(database: Database, directory: DirectoryHandle, last_batch: Option<LastBatch>) -> Self {
        Self {
            last_batch,
            database,
            claim: directory.claim(FILE),
            directory,
            batch: 0,
            logs: BTreeMap::new(),
            failed: false,
            scratch: Vec::new(),
            values: PhantomData,
        }
    }

    /// Runs `transact`, which commits one batch, and then records the number of that batch.
    fn write_batch(
        &mut self,
        transact: impl FnOnce(&mut Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        if self.failed {
            return Err(StoreError::PreviousWriteFailed);
        }
        // Set before the write: if this call ends early, even by a panic, the store refuses all later writes.
        self.failed = true;
        self.claim.as_ref().map_or(Ok(()), check_claim)?;
        transact(self)?;
        // Check again before we acknowledge. If another program replaced the database file with a copy during
        // the transaction, the next restart would open that copy, which may lack this batch.
        self.claim.as_ref().map_or(Ok(()), check_claim)?;
        let noted =
            self.last_batch.as_mut().map_or(Ok(()), |file| file.write_by_name(&self.directory, self.batch));
        noted.map_err(|error| io("writing the number of the batch", error))?;
        self.failed = false;
        Ok(())
    }

    pub(super) const fn directory(&self) -> &DirectoryHandle {
        &self.directory
    }

    /// The index of the first entry of each log. For an empty log, the index that the next entry must have.
    pub(super) fn first_indices(&self) -> impl Iterator<Item = (LogId, u64)> {
        self.logs.iter().map(|(log, bounds)| (*log, bounds.first))
    }

    /// Marks the database as replaced by the write-ahead log, by committing the log's format number to it. No
    /// release accepts a database with that format, so none can run on this outdated data again.
    pub(super) fn supersede(&mut self) -> Result<(), StoreError> {
        const DOING: &str = "superseding the database";
        self.write_batch(|store| {
            let write = store.begin()?;
            let mut meta = write.open_table(META).map_err(|error| io(DOING, error))?;
            meta.insert("format", super::wal_store::FORMAT).map_err(|error| io(DOING, error))?;
            drop(meta);
            write.commit().map_err(|error| io(DOING, error))
        })
    }

    fn begin(&self) -> Result<WriteTransaction, StoreError> {
        let mut write = self.database.begin_write().map_err(|error| io("beginning to write", error))?;
        write.set_durability(Durability::Immediate).map_err(|error| io("beginning to write", error))?;
        Ok(write)
    }

    /// Commits `write` as the next batch.
    fn commit(&mut self, write: WriteTransaction) -> Result<(), StoreError> {
        let batch = self.batch.saturating_add(1);
        let mut meta = write.open_table(META).map_err(|error| io("writing", error))?;
        meta.insert(BATCH, batch).map_err(|error| io("writing", error))?;
        if self.has_format_1() {
            meta.insert("format", FORMAT).map_err(|error| io("writing", error))?;
        }
        drop(meta);
        write.commit().map_err(|error| io("committing", error))?;
        self.batch = batch;
        Ok(())
    }

    /// Writes `records` in one transaction, as the next batch.
    fn transact(
        &mut self,
        records: &[Record<V, E>],
        encode_cell: Encode<V>,
        encode_entry: Encode<E>,
    ) -> Result<(), StoreError> {
        let mut logs = self.logs.clone();
        let write = self.begin()?;
        {
            let mut cells = write.open_table(CELLS).map_err(|error| io("writing", error))?;
            let mut entries = write.open_table(ENTRIES).map_err(|error| io("writing", error))?;
            let mut fences = Fences::default();
            for record in records {
                match record {
                    Record::Put { cell, value } => {
                        self.scratch.clear();
                        encode_cell(value, &cell_place(*cell), VALUE_BYTES_MAX, &mut self.scratch)?;
                        let put = cells.insert(cell.0, self.scratch.as_slice());
                        put.map_err(|error| io("writing a cell", error))?;
                    }
                    Record::Remove { cell } => {
                        cells.remove(cell.0).map_err(|error| io("removing a cell", error))?;
                    }
                    Record::Append { log, .. } => {
                        for (index, entry) in record.appended() {
                            extend(&mut logs, *log, index)?;
                            fences.insert(&mut entries, &logs, *log)?;
                            self.scratch.clear();
                            let place = entry_place(*log, index);
                            encode_entry(entry, &place, VALUE_BYTES_MAX, &mut self.scratch)?;
                            let put = entries.insert((log.0, index), self.scratch.as_slice());
                            put.map_err(|error| io("appending", error))?;
                        }
                    }
                    Record::Truncate { log, from } => truncate(&mut logs, &mut entries, *log, *from)?,
                    Record::Discard { log, upto } => discard(&mut logs, &mut entries, *log, *upto)?,
                }
            }
            fences.remove(&mut entries, &logs)?;
            let mut table = write.open_table(LOGS).map_err(|error| io("writing", error))?;
            for (log, bounds) in &logs {
                let put = table.insert(log.0, (bounds.first, bounds.length));
                put.map_err(|error| io("writing", error))?;
            }
        }
        self.scratch.clear();
        self.scratch.shrink_to(SCRATCH_BYTES);
        self.commit(write)?;
        self.logs = logs;
        Ok(())
    }
}

impl<V: Serialize + DeserializeOwned, E> Tables<V, E> {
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

impl<V, E: Serialize + DeserializeOwned> Tables<V, E> {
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

impl<V, E> DurableState<V, E> for Tables<V, E>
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

impl<V, E> Store<V, E> for Tables<V, E>
where
    V: Serialize + DeserializeOwned,
    E: Serialize + DeserializeOwned,
{
    fn write(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError> {
        self.write_batch(|store| store.transact(records, wire::encode_for_storage, wire::encode_for_storage))
    }

    fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError> {
        let (from, upto) = range.into_inner();
        if self.logs.get(&log).is_none_or(|bounds| from < bounds.first) {
            return Ok(());
        }
        let mut left = max_bytes;
        self.visit(log, from, |index, bytes, entry| {
            let fits = left.checked_sub(bytes);
            if index > upto || (fits.is_none() && index > from) {
                return false;
            }
            entries.push(entry);
            left = fits.unwrap_or(0);
            true
        })
    }

    fn directory(&self) -> Option<&Path> {
        Some(self.directory.path())
    }

    fn used_bytes(&self) -> Option<u64> {
        let file = self.directory.open_real_file(FILE, Access::Read).ok()?;
        file.metadata().ok().map(|file| file.len())
    }

    fn free_bytes(&self) -> Option<u64> {
        self.directory.free_bytes()
    }
}

/// A function that encodes a value and appends it to a buffer, with a checksum that also covers the value's
/// *place* (the bytes of its key). The `usize` is the maximum encoded length.
type Encode<T> = fn(&T, &[u8], usize, &mut Vec<u8>) -> Result<(), wire::EncodeError>;
type Entries<'a> = Table<'a, (u8, u64), &'static [u8]>;

/// Checks that an append follows the last entry of its log, and extends the log by it.
fn extend(logs: &mut BTreeMap<LogId, Bounds>, log: LogId, index: u64) -> Result<(), StoreError> {
    let bounds = logs.entry(log).or_insert(Bounds { first: index, length: 0 });
    let expected = bounds.end().ok_or(apply_error(log, ApplyError::Exhausted))?;
    if index != expected {
        return Err(apply_error(log, ApplyError::Gap { expected, found: index }));
    }
    bounds.length = bounds.length.saturating_add(1);
    Ok(())
}

fn truncate(
    logs: &mut BTreeMap<LogId, Bounds>,
    entries: &mut Entries<'_>,
    log: LogId,
    from: u64,
) -> Result<(), StoreError> {
    let Some(bounds) = logs.get_mut(&log) else { return Ok(()) };
    let keep = from.saturating_sub(bounds.first);
    if keep < bounds.length {
        let removed = entries.retain_in((log.0, from)..=(log.0, u64::MAX), |_, _| false);
        removed.map_err(|error| io("truncating", error))?;
        bounds.length = keep;
    }
    Ok(())
}

fn discard(
    logs: &mut BTreeMap<LogId, Bounds>,
    entries: &mut Entries<'_>,
    log: LogId,
    upto: u64,
) -> Result<(), StoreError> {
    let Some(bounds) = logs.get_mut(&log) else { return Ok(()) };
    let next = upto.checked_add(1).ok_or(apply_error(log, ApplyError::Exhausted))?;
    let Some(dropped) = next.checked_sub(bounds.first).filter(|dropped| *dropped > 0) else { return Ok(()) };
    let removed = entries.retain_in((log.0, 0)..=(log.0, upto), |_, _| false);
    removed.map_err(|error| io("discarding", error))?;
    *bounds = Bounds { first: next, length: bounds.length.saturating_sub(dropped) };
    Ok(())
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

fn apply_error(log: LogId, error: ApplyError) -> StoreError {
    StoreError::Apply { log, error }
}

fn io(doing: &'static str, cause: impl core::error::Error + Send + Sync + 'static) -> StoreError {
    StoreError::Io { doing, cause: Arc::new(cause) }
}

#[cfg(test)]
mod tests;
