//! Creates a store: once in the life of a node, and atomically.

use std::path::Path;

use redb::backends::FileBackend;
use redb::{Database, Durability};
use serde::Serialize;

use super::last_batch::{self, LastBatch};
use super::{FILE, FORMAT, META, RedbStore, Tables, io};
use crate::driver::runtime::directory::{
    Access, DirectoryHandle, SYSTEM_NAMES, UNFINISHED_DATABASE as UNFINISHED,
};
use crate::driver::store::StoreError;
use crate::driver::store::directory::create_directory;
use crate::durable::{Identity, Record};
use crate::wire;

const DOING: &str = "creating the store";

impl<V: Serialize, E: Serialize> RedbStore<V, E> {
    /// Creates the store of the node `identity` in `directory`, with `records` as its first batch.
    ///
    /// Call this once in the life of a node, when its cluster is set up. A node that lost its disk must not get a new
    /// store under its old id, because it would contradict what it acknowledged before.
    ///
    /// Creation is atomic: after a crash there is no store to open, and the call can be repeated. On Unix, only the owner of
    /// `directory` can read the store.
    ///
    /// # Errors
    /// [`StoreError::Exists`] if the directory holds anything but what the system puts there, such as `lost+found`; it is then unchanged.
    /// [`StoreError::Apply`] and [`StoreError::Encode`] if a record is invalid. [`StoreError::Io`] if the disk failed, or another creation is
    /// running.
    pub fn create(directory: &Path, identity: Identity, records: &[Record<V, E>]) -> Result<(), StoreError> {
        let directory = &create_directory(directory, None)?;
        refuse_existing(directory)?;
        let file = directory.open_real_file(UNFINISHED, Access::Create).map_err(|error| io(DOING, error))?;
        // Make the name `UNFINISHED` durable before we create any other file. After a crash, it is what
        // distinguishes an interrupted creation, which may be retried, from a store that has lost its
        // database.
        directory.sync().map_err(|error| io(DOING, error))?;
        // This lock excludes concurrent creations. We hold it until the database has its final name.
        let lock = LastBatch::lock(directory).map_err(|error| io(DOING, error))?;
        // Check again under the lock. Another creation may have finished since the first check, and we would
        // then overwrite the files of a live store.
        refuse_existing(directory)?;

        let last_batch = lock.try_clone().and_then(|file| LastBatch::create(file, 1));
        let last_batch = last_batch.map_err(|error| io(DOING, error))?;
        file.set_len(0).map_err(|error| io(DOING, error))?;
        let backend = FileBackend::new(file);
        let database = Database::builder().create_with_backend(backend).map_err(|error| io(DOING, error))?;
        write_identity(&database, identity)?;
        let mut store = Tables::new(database, directory.clone(), Some(last_batch));
        store.transact(records, wire::encode_with_checksum, wire::encode_with_checksum)?;
        drop(store);
        // Open the file for writing, because Windows cannot fsync a read-only handle.
        let written = directory.open_real_file(UNFINISHED, Access::Write);
        written.and_then(|file| file.sync_all()).map_err(|error| io(DOING, error))?;
        directory.rename(UNFINISHED, FILE).map_err(|error| io(DOING, error))?;
        drop(lock);
        directory.sync().map_err(|error| io(DOING, error))
    }
}

/// Refuses a directory that is not empty, except for the files of an interrupted creation.
fn refuse_existing(directory: &DirectoryHandle) -> Result<(), StoreError> {
    let names = directory.list().map_err(|error| io(DOING, error))?;
    let interrupted = names.contains_key(UNFINISHED);
    let is_left_over = |name: &str| name == UNFINISHED || (interrupted && name == last_batch::FILE);
    match names.keys().find(|name| !is_left_over(name) && !SYSTEM_NAMES.contains(&name.as_str())) {
        Some(name) => Err(StoreError::Exists { path: directory.path().join(name) }),
        None => Ok(()),
    }
}

/// Writes the format version and the identity into a new database.
fn write_identity(database: &Database, Identity { cluster, node }: Identity) -> Result<(), StoreError> {
    let mut write = database.begin_write().map_err(|error| io(DOING, error))?;
    write.set_durability(Durability::Immediate).map_err(|error| io(DOING, error))?;
    {
        let mut meta = write.open_table(META).map_err(|error| io(DOING, error))?;
        for (name, value) in [("format", FORMAT), ("cluster", cluster.0), ("node", node.0)] {
            meta.insert(name, value).map_err(|error| io(DOING, error))?;
        }
    }
    write.commit().map_err(|error| io(DOING, error))
}
