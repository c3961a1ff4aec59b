//! Opens a redb store, and rejects it unless it contains every acknowledged batch. We do not modify a
//! rejected store, so every later attempt to open it fails too.

use core::any::Any;
use core::marker::PhantomData;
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
use super::{BATCH, CACHE_BYTES, FILE, FORMAT, META, RedbStore, io, migration, read_bounds};
use crate::driver::runtime::catch_unwind;
use crate::driver::runtime::directory::{Access, DirectoryHandle};
use crate::driver::store::StoreError;
use crate::driver::store::directory::open_directory;
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};

const DOING: &str = "opening the store";

/// The offset of the flags in the header of the database: see `docs/design.md` of redb.
const FLAGS_OFFSET: u64 = 9;
const RECOVERY_REQUIRED: u8 = 2;
const TWO_PHASE_COMMIT: u8 = 4;

impl<V, E> RedbStore<V, E> {
    /// Opens the store of the node `identity` for a migration. Reads and checks the whole file.
    pub(in crate::driver) fn open(directory: &Path, identity: Identity) -> Result<Self, StoreError> {
        let opening = Opening::new(directory, identity)?;
        opening.open(opening.backend()?)
    }

    /// Opens the store read-only, whichever node it belongs to, and sets `identity` to that node. The writes
    /// that redb makes while opening stay in memory.
    pub(in crate::driver) fn inspect(directory: &Path, identity: &mut Identity) -> Result<Self, StoreError> {
        let opening = Opening::new(directory, *identity)?;
        opening.guard(|| {
            let (_, database) = opening.stage(opening.backend()?)?;
            let format;
            (format, *identity) = opening.read_identity(&database)?;
            let store = opening.read(database)?;
            if format != migration::FORMAT {
                opening.check_last_batch(store.batch)?;
            }
            Ok(store)
        })
    }
}

/// The location of a store, and its expected identity.
pub(super) struct Opening {
    directory: DirectoryHandle,
    /// The file of the database, for messages.
    path: PathBuf,
    identity: Identity,
}

impl Opening {
    pub(super) fn new(directory: &Path, identity: Identity) -> Result<Self, StoreError> {
        let path = directory.join(FILE);
        Ok(Self { directory: open_directory(directory, FILE)?, path, identity })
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
    pub(super) fn open<V, E>(&self, backend: impl StorageBackend) -> Result<RedbStore<V, E>, StoreError> {
        self.guard(|| {
            let (staged, database) = self.stage(backend)?;
            let (format, found) = self.read_identity(&database)?;
            if found != self.identity {
                return Err(StoreError::Foreign { found });
            }
            let store = self.read(database)?;
            if format == migration::FORMAT {
                migration::add_last_batch(&self.directory)?;
            }
            // Read the number only after checking the format. A store of another format may not have that file,
            // and should be reported as an unknown format rather than as incomplete.
            self.check_last_batch(store.batch)?;
            staged.release().map_err(|error| io(DOING, error))?;
            Ok(store)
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

    fn read<V, E>(&self, database: Database) -> Result<RedbStore<V, E>, StoreError> {
        let (logs, batch) = (read_bounds(&database)?, read_meta(&database, BATCH)?.unwrap_or(0));
        Ok(RedbStore { database, directory: self.directory.clone(), batch, logs, values: PhantomData })
    }

    /// Fails if a batch later than `found`, the last one in the database, was acknowledged.
    fn check_last_batch(&self, found: u64) -> Result<(), StoreError> {
        match LastBatch::open(&self.directory)?.read().map_err(|error| io(DOING, error))? {
            Some(acknowledged) if found < acknowledged => {
                Err(StoreError::LostBatch { path: self.path.clone(), found, acknowledged })
            }
            _ => Ok(()),
        }
    }

    /// Opens the database, and verifies the checksums of all its pages.
    fn check_pages(&self, backend: impl StorageBackend) -> Result<Database, StoreError> {
        let repaired = Arc::new(AtomicBool::new(false));
        let repairing = Arc::clone(&repaired);
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES);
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
