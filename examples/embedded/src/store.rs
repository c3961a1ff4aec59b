//! A store for cells and logs, in one redb file.
//!
//! Each batch of records is one transaction, so a crash keeps all of a batch or none of it. That is more
//! than a machine needs: it recovers from any prefix of its records.

mod bounds;
mod error;

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use quorate::durable::{DurableState, Identity, OwnedState, Record, RecoverError};
use quorate::id::{CellId, ClusterId, LogId, NodeId};
use quorate::node::{BlockingStore, DiskSpace};
use quorate::wire::{DecodeError, decode_from_storage, encode_for_storage};
use redb::{
    Database, DatabaseError, ReadableDatabase, ReadableTable, Table, TableDefinition, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Fallible;
use bounds::Bounds;
pub use error::StoreError;

const CELLS: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("cells");
/// The entries of all logs, by log and index.
const ENTRIES: TableDefinition<'_, (u8, u64), &[u8]> = TableDefinition::new("entries");
/// The [`Bounds`] of each log that was ever written.
const BOUNDS: TableDefinition<'_, u8, (u128, u128)> = TableDefinition::new("bounds");
/// The only row has the cluster and the id of the node that owns the store.
const OWNER: TableDefinition<'_, (), (u64, u64)> = TableDefinition::new("owner");

/// The type of a cell or of a log entry.
pub trait Value: Serialize + DeserializeOwned {}

impl<T: Serialize + DeserializeOwned> Value for T {}

/// An open store. redb locks the file, so a second process cannot open it.
#[derive(Debug)]
pub struct Store {
    database: Database,
    path: PathBuf,
    has_failed: bool,
}

impl Store {
    /// Creates an empty store, and fails if `path` exists.
    pub fn create(path: &Path) -> Fallible<Self> {
        let file = File::options().read(true).write(true).create_new(true).open(path);
        let file = file.map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        let database = Database::builder().create_with_backend(redb::backends::FileBackend::new(file))?;
        let mut store = Self { database, path: fs::canonicalize(path)?, has_failed: false };
        // An empty transaction creates the tables, so that reads find them.
        store.commit(|_| Ok(()))?;
        // The name of a new file survives a power cut only after an fsync of its directory.
        #[cfg(unix)]
        if let Some(directory) = store.path.parent() {
            File::open(directory)?.sync_all()?;
        }
        Ok(store)
    }

    /// Opens an existing store. A missing one is an error, because a node that continued with an empty store
    /// would have forgotten its votes and the entries that it has acknowledged.
    pub fn open(path: &Path) -> Fallible<Self> {
        let database = Database::open(path).map_err(|error| match error {
            DatabaseError::DatabaseAlreadyOpen => {
                format!("cannot open {}: it is in use. Stop the process that has it open", path.display())
            }
            other => format!(
                "cannot open {}: {other}. For a new node, create the store first. If a node has lost its \
                 store, replace it by a node with a new id",
                path.display()
            ),
        })?;
        Ok(Self { database, path: fs::canonicalize(path)?, has_failed: false })
    }

    /// Makes `change` in one transaction, and fsyncs it.
    fn commit(
        &mut self,
        change: impl FnOnce(&mut Tables<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        // If we accepted a change after a failed one, a later record would be durable without an earlier one.
        if std::mem::replace(&mut self.has_failed, true) {
            return Err(StoreError::PreviousWriteFailed);
        }
        let mut transaction = self.database.begin_write()?;
        // With a single fsync, redb cannot tell a corrupt last commit from one that a crash interrupted, and
        // rolls it back. We may have acknowledged that commit, so we pay for a second fsync.
        transaction.set_two_phase_commit(true);
        change(&mut Tables::open(&transaction)?)?;
        transaction.commit()?;
        self.has_failed = false;
        Ok(())
    }

    fn read_owner(&self) -> Result<Option<Identity>, StoreError> {
        let owner = self.database.begin_read()?.open_table(OWNER)?.get(())?.map(|row| row.value());
        Ok(owner.map(|(cluster, node)| Identity { cluster: ClusterId(cluster), node: NodeId(node) }))
    }

    fn read_cell<V: Value>(&self, cell: CellId) -> Result<Option<V>, StoreError> {
        let cells = self.database.begin_read()?.open_table(CELLS)?;
        let Some(bytes) = cells.get(cell.0)? else { return Ok(None) };
        decode_from_storage(bytes.value(), &cell_key(cell)).map(Some).map_err(StoreError::Decode)
    }

    /// Passes the index and the bytes of each entry in `range` to `visit`, until that returns false.
    fn scan(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        mut visit: impl FnMut(u64, &[u8]) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let entries = self.database.begin_read()?.open_table(ENTRIES)?;
        for row in entries.range((log.0, *range.start())..=(log.0, *range.end()))? {
            let (key, bytes) = row?;
            let (_, index) = key.value();
            if !visit(index, bytes.value())? {
                break;
            }
        }
        Ok(())
    }
}

/// Recovery reads the store through this trait, before the store moves to its worker.
impl<V: Value, E: Value> DurableState<V, E> for Store {
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        self.read_cell(cell).map_err(unreadable)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        self.scan(log, from..=u64::MAX, |index, bytes| Ok(visit(index, decode_entry(log, index, bytes)?)))
            .map_err(unreadable)
    }
}

impl<V: Value, E: Value> OwnedState<V, E> for Store {
    fn owner(&self) -> Result<Option<Identity>, RecoverError> {
        self.read_owner().map_err(unreadable)
    }
}

impl<V: Value, E: Value> BlockingStore<V, E> for Store {
    type Error = StoreError;

    fn persist(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError> {
        self.commit(|tables| records.iter().try_for_each(|record| tables.apply(record)))
    }

    fn set_owner(&mut self, Identity { cluster, node }: Identity) -> Result<(), StoreError> {
        self.commit(|tables| Ok(tables.owner.insert((), (cluster.0, node.0)).map(drop)?))
    }

    fn fetch(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError> {
        let from = *range.start();
        let mut wanted = range.clone();
        let mut total_bytes = 0;
        self.scan(log, range, |index, bytes| {
            // If the entry at `from` was discarded, the scan begins at a later one. The node would take that
            // for the entry at `from`, so return nothing.
            if wanted.next() != Some(index) {
                return Ok(false);
            }
            total_bytes += bytes.len();
            if index > from && total_bytes > max_bytes {
                return Ok(false);
            }
            entries.push(decode_entry(log, index, bytes)?);
            Ok(true)
        })
    }

    fn space(&self) -> DiskSpace {
        // redb reuses free pages inside the file. We count them as used, which errs on the safe side.
        let used_bytes = fs::metadata(&self.path).ok().map(|file| file.len());
        DiskSpace { used_bytes, free_bytes: free_bytes(&self.path) }
    }

    fn corruption(error: &StoreError) -> Option<String> {
        matches!(error, StoreError::CorruptEntry { .. }).then(|| "its checksum does not match".to_owned())
    }
}

/// The tables of one write transaction.
struct Tables<'a> {
    cells: Table<'a, u8, &'static [u8]>,
    entries: Table<'a, (u8, u64), &'static [u8]>,
    bounds: Table<'a, u8, (u128, u128)>,
    owner: Table<'a, (), (u64, u64)>,
}

impl<'a> Tables<'a> {
    fn open(transaction: &'a WriteTransaction) -> Result<Self, StoreError> {
        Ok(Self {
            cells: transaction.open_table(CELLS)?,
            entries: transaction.open_table(ENTRIES)?,
            bounds: transaction.open_table(BOUNDS)?,
            owner: transaction.open_table(OWNER)?,
        })
    }

    fn apply<V: Value, E: Value>(&mut self, record: &Record<V, E>) -> Result<(), StoreError> {
        match *record {
            Record::Put { cell, ref value } => {
                self.cells.insert(cell.0, encode(value, &cell_key(cell))?.as_slice())?;
            }
            Record::Remove { cell } => {
                self.cells.remove(cell.0)?;
            }
            // An append without entries does nothing, whatever its index.
            Record::Append { ref entries, .. } if entries.is_empty() => {}
            Record::Append { log, index, ref entries } => {
                let bounds = self.bounds_of(log)?.unwrap_or(Bounds::empty_at(index));
                let bounds = bounds.after_append(index, entries.len());
                self.set_bounds(log, bounds.map_err(|error| StoreError::Apply { log, error })?)?;
                for (index, entry) in record.appended() {
                    self.entries.insert((log.0, index), encode(entry, &entry_key(log, index))?.as_slice())?;
                }
            }
            Record::Truncate { log, from } => {
                let Some(bounds) = self.bounds_of(log)? else { return Ok(()) };
                self.set_bounds(log, bounds.after_truncate(from))?;
                self.remove_entries(log, from..=u64::MAX)?;
            }
            Record::Discard { log, upto } => {
                let Some(bounds) = self.bounds_of(log)? else { return Ok(()) };
                let bounds = bounds.after_discard(upto);
                self.set_bounds(log, bounds.map_err(|error| StoreError::Apply { log, error })?)?;
                self.remove_entries(log, 0..=upto)?;
            }
        }
        Ok(())
    }

    /// `None` if the log was never written.
    fn bounds_of(&self, log: LogId) -> Result<Option<Bounds>, StoreError> {
        let stored = self.bounds.get(log.0)?.map(|row| row.value());
        Ok(stored.map(|(first, next)| Bounds { first, next }))
    }

    fn set_bounds(&mut self, log: LogId, bounds: Bounds) -> Result<(), StoreError> {
        self.bounds.insert(log.0, (bounds.first, bounds.next))?;
        Ok(())
    }

    fn remove_entries(&mut self, log: LogId, range: RangeInclusive<u64>) -> Result<(), StoreError> {
        Ok(self.entries.retain_in((log.0, *range.start())..=(log.0, *range.end()), |_, _| false)?)
    }
}

/// Encodes a value with a checksum. The checksum also covers `key`, so a value that turns up under another
/// key is detected as well.
fn encode(value: &impl Value, key: &[u8]) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    let max_bytes = usize::MAX;
    encode_for_storage(value, key, max_bytes, &mut bytes).map_err(StoreError::Encode)?;
    Ok(bytes)
}

fn decode_entry<E: Value>(log: LogId, index: u64, bytes: &[u8]) -> Result<E, StoreError> {
    decode_from_storage(bytes, &entry_key(log, index)).map_err(|error| match error {
        DecodeError::Checksum => StoreError::CorruptEntry { log, index },
        // Another release may have written the entry, so we must not have it replaced.
        other => StoreError::Decode(other),
    })
}

const fn cell_key(cell: CellId) -> [u8; 1] {
    [cell.0]
}

fn entry_key(log: LogId, index: u64) -> Vec<u8> {
    [[log.0].as_slice(), &index.to_be_bytes()].concat()
}

/// Prints the cause of a failed read, because `RecoverError` cannot carry it.
fn unreadable(error: StoreError) -> RecoverError {
    eprintln!("{error}");
    RecoverError::Unreadable
}

#[cfg(unix)]
fn free_bytes(path: &Path) -> Option<u64> {
    // Some network and virtual file systems report a size of 0, which means that they do not know.
    let volume = rustix::fs::statvfs(path).ok().filter(|volume| volume.f_blocks > 0)?;
    Some(volume.f_bavail.saturating_mul(volume.f_frsize))
}

#[cfg(not(unix))]
fn free_bytes(_: &Path) -> Option<u64> {
    None
}
