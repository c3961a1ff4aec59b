//! Opens a redb store, and rejects it unless it contains every acknowledged batch. We do not modify a
//! rejected store, so every later attempt to open it fails too.

use core::any::Any;
use std::io::ErrorKind;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use redb::backends::FileBackend;
use redb::{
    BackendError, Database, DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, StorageError,
};

use super::last_batch::LastBatch;
use super::staged::Staged;
use super::{BATCH, CACHE_BYTES, FILE, FORMAT, META, RedbStore, Tables, io, migration, read_bounds};
use crate::driver::runtime::catch_unwind;
use crate::driver::runtime::directory::{Access, DirectoryHandle};
use crate::driver::store::StoreError;
use crate::driver::store::directory::open_directory;
use crate::driver::store::wal_store::{WalStore, open_tables};
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};

const DOING: &str = "opening the store";

/// The offset of the flags in the header of the database: see `docs/design.md` of redb.
const FLAGS_OFFSET: u64 = 9;
const RECOVERY_REQUIRED: u8 = 2;
const TWO_PHASE_COMMIT: u8 = 4;

impl<V, E> RedbStore<V, E> {
    /// Opens the store of the node `identity` in `directory`. Never creates a store: see [`create`](Self::create).
    ///
    /// Reads and checks the whole file, so the time depends on its size.
    ///
    /// The first write migrates a store of format 1. Nodes of Raft call `migrate_raft` or `migrate_on_raft` first.
    ///
    /// If the directory belongs to a [`WalStore`], for example after a migration, the result reads and writes that store.
    ///
    /// # Errors
    /// [`StoreError`]: the store is missing, incomplete or damaged, lacks an acknowledged batch, is open
    /// already, belongs to another node or cluster, has an unknown format, or the disk failed. A refused
    /// store is unchanged, so it is refused at every later attempt too.
    pub fn open(directory: &Path, identity: Identity) -> Result<Self, StoreError> {
        Self::open_with_cache(directory, identity, CACHE_BYTES)
    }

    /// As [`open`](Self::open), with `cache_bytes` of memory for cached pages.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_with_cache(
        directory: &Path,
        identity: Identity,
        cache_bytes: usize,
    ) -> Result<Self, StoreError> {
        let opening = Opening::new(directory, identity, cache_bytes)?;
        match open_tables(directory, || opening.open(opening.backend()?))? {
            Some(tables) => Ok(Self::of_tables(tables)),
            None => WalStore::open_migrated(directory, identity).map(Self::of_wal),
        }
    }
}

impl<V, E> Tables<V, E> {
    pub(in crate::driver) fn open(directory: &Path, identity: Identity) -> Result<Self, StoreError> {
        let opening = Opening::new(directory, identity, CACHE_BYTES)?;
        opening.open(opening.backend()?)
    }

    /// Opens the store read-only, whichever node it belongs to, and sets `identity` to that node. The writes
    /// that redb makes while opening stay in memory.
    pub(in crate::driver) fn inspect(directory: &Path, identity: &mut Identity) -> Result<Self, StoreError> {
        let opening = Opening::new(directory, *identity, CACHE_BYTES)?;
        opening.guard(|| {
            let (_, database) = opening.stage(opening.backend()?)?;
            let format;
            (format, *identity) = opening.read_identity(&database)?;
            let tables = opening.read(database)?;
            if format != migration::FORMAT {
                opening.check_last_batch(&mut LastBatch::open(&opening.directory)?, tables.batch)?;
            }
            Ok(tables)
        })
    }
}

/// The expected identity of a store, and how to open it.
pub(super) struct Opening {
    directory: DirectoryHandle,
    /// The file of the database, for messages.
    path: PathBuf,
    identity: Identity,
    cache_bytes: usize,
}

impl Opening {
    pub(super) fn new(directory: &Path, identity: Identity, cache_bytes: usize) -> Result<Self, StoreError> {
        let path = directory.join(FILE);
        Ok(Self { directory: open_directory(directory, FILE)?, path, identity, cache_bytes })
    }

    fn backend(&self) -> Result<FileBackend, StoreError> {
        let path = self.path.clone();
        let file = match self.directory.open_real_file(FILE, Access::Write) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(StoreError::Missing { path });
            }
            Err(error) => return Err(io(DOING, error)),
        };
        if file.metadata().map_err(|error| io(DOING, error))?.len() == 0 {
            return Err(StoreError::Emptied { path });
        }
        Ok(FileBackend::new(file))
    }

    /// Opens the store on `backend`. Changes nothing there if the store is refused.
    pub(super) fn open<V, E>(&self, backend: impl StorageBackend) -> Result<Tables<V, E>, StoreError> {
        self.guard(|| {
            let (staged, database) = self.stage(backend)?;
            let (format, found) = self.read_identity(&database)?;
            if found != self.identity {
                return Err(StoreError::Foreign { found });
            }
            let mut tables = self.read(database)?;
            if format == migration::FORMAT {
                migration::add_last_batch(&self.directory)?;
            }
            // Open this file only after checking the format. A store of another format may not have it, and
            // should be reported as an unknown format rather than as incomplete.
            let mut last_batch = LastBatch::open(&self.directory)?;
            let acknowledged = self.check_last_batch(&mut last_batch, tables.batch)?;

            staged.release().map_err(|error| io(DOING, error))?;
            if acknowledged != Some(tables.batch) {
                last_batch.write(tables.batch).map_err(|error| io(DOING, error))?;
            }
            tables.last_batch = Some(last_batch);
            Ok(tables)
        })
    }

    /// Runs `open`, and turns a panic into `StoreError::Damaged`. redb has assertions on the data that it
    /// reads, so a corrupt file can make it panic.
    fn guard<T>(&self, open: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        catch_unwind(AssertUnwindSafe(open)).unwrap_or_else(|panic| Err(self.damaged(panic.as_ref())))
    }

    fn stage<B: StorageBackend>(&self, backend: B) -> Result<(Staged<B>, Database), StoreError> {
        let staged = Staged::new(backend).map_err(|error| io(DOING, error))?;
        require_recovery(&staged).map_err(|error| open_error(error.into(), &self.path))?;
        Ok((staged.clone(), self.check_pages(staged)?))
    }

    fn read<V, E>(&self, database: Database) -> Result<Tables<V, E>, StoreError> {
        let (logs, batch) = (read_bounds(&database)?, read_meta(&database, BATCH)?.unwrap_or(0));
        Ok(Tables { batch, logs, ..Tables::new(database, self.directory.clone(), None) })
    }

    /// Fails if `file` records an acknowledged batch later than `found`, the last batch in the database.
    /// Otherwise returns the recorded number.
    fn check_last_batch(&self, file: &mut LastBatch, found: u64) -> Result<Option<u64>, StoreError> {
        match file.read().map_err(|error| io(DOING, error))? {
            Some(acknowledged) if found < acknowledged => {
                Err(StoreError::LostBatch { path: self.path.clone(), found, acknowledged })
            }
            acknowledged => Ok(acknowledged),
        }
    }

    /// Opens the database, and verifies the checksums of all its pages.
    fn check_pages(&self, backend: impl StorageBackend) -> Result<Database, StoreError> {
        let repaired = Arc::new(AtomicBool::new(false));
        let repairing = Arc::clone(&repaired);
        let mut builder = Database::builder();
        builder.set_cache_size(self.cache_bytes);
        builder.set_repair_callback(move |_| repairing.store(true, Ordering::Relaxed));
        let mut database =
            builder.create_with_backend(backend).map_err(|error| open_error(error, &self.path))?;
        // We asked redb to run its crash recovery, which verifies all checksums. A future version of redb
        // might ignore that request, so verify them explicitly if the repair callback was not called.
        if !repaired.load(Ordering::Relaxed) {
            database.check_integrity().map_err(|error| open_error(error, &self.path))?;
        }
        Ok(database)
    }

    /// The format, if it is known, and the identity of the store.
    fn read_identity(&self, database: &Database) -> Result<(u64, Identity), StoreError> {
        let value = |name: &str| {
            read_meta(database, name)?.ok_or_else(|| StoreError::NotAStore { path: self.path.clone() })
        };
        let format = match value("format")? {
            known @ (FORMAT | migration::FORMAT) => known,
            found => return Err(StoreError::UnknownFormat { found }),
        };
        Ok((format, Identity { cluster: ClusterId(value("cluster")?), node: NodeId(value("node")?) }))
    }

    fn damaged(&self, panic: &(dyn Any + Send)) -> StoreError {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        StoreError::Damaged { path: self.path.clone(), found: format!("the database panicked: {text}") }
    }
}

/// Sets the flags of the header so that the database runs its recovery, as if it had not been closed. Recovery checks
/// every page before using any, and chooses the newest intact commit.
///
/// Without this, the database trusts a file that was closed. Damage then makes it panic, or overwrite pages that are
/// in use.
fn require_recovery(backend: &impl StorageBackend) -> Result<(), BackendError> {
    let mut flags = [0];
    backend.read(FLAGS_OFFSET, &mut flags)?;
    let [flags] = flags;
    backend.write(FLAGS_OFFSET, &[(flags | RECOVERY_REQUIRED) & !TWO_PHASE_COMMIT])
}

/// Reads a value of [`META`]. `None` if the value or the table does not exist.
fn read_meta(database: &Database, name: &str) -> Result<Option<u64>, StoreError> {
    const DOING: &str = "reading the identity";
    let read = database.begin_read().map_err(|error| io(DOING, error))?;
    let meta = match read.open_table(META) {
        Ok(meta) => meta,
        Err(redb::TableError::Storage(error)) => return Err(io(DOING, error)),
        Err(_) => return Ok(None),
    };
    let value = meta.get(name).map_err(|error| io(DOING, error))?;
    Ok(value.map(|value| value.value()))
}

fn open_error(error: DatabaseError, path: &Path) -> StoreError {
    let (path, found) = (path.to_owned(), error.to_string());
    match error {
        DatabaseError::DatabaseAlreadyOpen => StoreError::Locked { path },
        // `UpgradeRequired` means that the header names an older redb file format. No release of this crate
        // wrote one, so the header must be corrupt.
        DatabaseError::UpgradeRequired(_) | DatabaseError::Storage(StorageError::Corrupted(_)) => {
            StoreError::Damaged { path, found }
        }
        DatabaseError::Storage(StorageError::Io(error)) => match error.kind() {
            ErrorKind::InvalidData => StoreError::NotAStore { path },
            ErrorKind::UnexpectedEof => StoreError::Damaged { path, found },
            _ => io(DOING, error),
        },
        error => io(DOING, error),
    }
}
