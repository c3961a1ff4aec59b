//! Creates and opens the store of a replica.

use core::ops::RangeInclusive;
use std::path::Path;

use super::disk::refuse_database;
use super::launch::EmptyState;
use super::node::SharedNode;
use super::{Served, Service, Setup};
use crate::driver::event_loop::error::StartError;
use crate::driver::store::wal_store::WalStore;
use crate::driver::store::{ScrubStep, Store, StoreError};
use crate::durable::{DurableState, Identity, Record, RecoverError};
use crate::id::{CellId, LogId};
use crate::raft::{Cell, Entry};
use crate::replicated::Operation;

type Stored = WalStore<Cell, Entry<Operation>>;

impl Setup {
    /// Creates the store in `directory`, once in the life of a node. A node that has lost its store must join under a new id,
    /// so do not call this whenever the store is missing.
    ///
    /// # Errors
    /// The setup is invalid, the directory is not empty, or the disk failed.
    pub fn create(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        self.create_store(directory.as_ref())
    }

    fn create_store(&self, directory: &Path) -> Result<(), StartError> {
        self.validate().map_err(StartError::Options)?;
        let identity = self.options.identity;
        let first = self.config.raft_member(identity.node).identity_record();
        Stored::create(directory, identity, &[first]).map_err(StartError::Store)
    }

    /// Opens the store in `directory`, and starts the node. Blocks while it reads the store.
    ///
    /// The node runs on a [`WalStore`]. A store of format 1 or 2 needs the feature `redb`. The first start migrates it, and
    /// fails if the disk has no space for a copy of the store. Without that feature, the start fails with
    /// [`StoreError::NeedsRedb`], and leaves the store unchanged.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start<S: Served>(self, directory: impl AsRef<Path>) -> Result<Service<S>, StartError> {
        self.start_in(directory.as_ref(), Self::erased_state::<S>).map(Service::new)
    }

    fn start_in(self, directory: &Path, empty: EmptyState) -> Result<SharedNode, StartError> {
        let identity = self.options.identity;
        refuse_database(directory).map_err(StartError::Options)?;
        let store = self.open_store(directory)?;
        self.launch(store, empty).map_err(|error| name_damage(error, directory, identity))
    }

    pub(super) fn open_store(&self, directory: &Path) -> Result<ReplicaStore, StartError> {
        self.validate().map_err(StartError::Options)?;
        #[cfg(feature = "redb")]
        self.migrate(directory)?;
        #[cfg(not(feature = "redb"))]
        crate::driver::store::wal_store::require_log(directory).map_err(StartError::Store)?;
        let log = Stored::open_for_service(directory, self.options.identity).map_err(StartError::Store)?;
        Ok(ReplicaStore::new(Box::new(log)))
    }

    /// Migrates a store of format 1 or 2, if there is one. A store from which this node cannot recover may belong
    /// to another program, so we leave it in its old format.
    #[cfg(feature = "redb")]
    fn migrate(&self, directory: &Path) -> Result<(), StartError> {
        use crate::durable::Recover;
        use crate::raft::Raft;

        let identity = self.options.identity;
        let mut unrecoverable = None;
        let migrated = Stored::migrate(directory, identity, |old| {
            let recovered = Raft::<Operation>::recover(self.config.raft_member(identity.node), old, 0);
            let Err(error) = recovered else { return Ok(()) };
            Err(StoreError::Migration { reason: unrecoverable.insert(error).to_string() })
        });
        migrated.map_err(|error| unrecoverable.map_or(StartError::Store(error), StartError::Recover))
    }
}

/// Improves `RecoverError::Unreadable`, which says nothing about the cause. We open the store again with a
/// full check, whose error names the corrupt file.
pub(super) fn name_damage(error: StartError, directory: &Path, identity: Identity) -> StartError {
    match error {
        StartError::Recover(RecoverError::Unreadable) => {
            Stored::open(directory, identity).err().map_or(error, StartError::Store)
        }
        error => error,
    }
}

/// Any store of a replica, boxed. Without a type parameter, the code that uses it is compiled once, in this
/// library.
pub(super) struct ReplicaStore {
    store: Box<dyn Store<Cell, Entry<Operation>>>,
}

impl ReplicaStore {
    pub(super) const fn new(store: Box<dyn Store<Cell, Entry<Operation>>>) -> Self {
        Self { store }
    }
}

impl DurableState<Cell, Entry<Operation>> for ReplicaStore {
    fn cell(&self, cell: CellId) -> Result<Option<Cell>, RecoverError> {
        self.store.cell(cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, Entry<Operation>) -> bool,
    ) -> Result<(), RecoverError> {
        self.store.entries(log, from, visit)
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, Entry<Operation>)>, RecoverError> {
        self.store.last_entry(log)
    }
}

impl Store<Cell, Entry<Operation>> for ReplicaStore {
    fn write(&mut self, records: &[Record<Cell, Entry<Operation>>]) -> Result<(), StoreError> {
        self.store.write(records)
    }

    fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<Entry<Operation>>,
    ) -> Result<(), StoreError> {
        self.store.load(log, range, max_bytes, entries)
    }

    fn directory(&self) -> Option<&Path> {
        self.store.directory()
    }

    fn used_bytes(&self) -> Option<u64> {
        self.store.used_bytes()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.store.free_bytes()
    }

    fn scrub(&mut self) -> Result<Option<ScrubStep>, StoreError> {
        self.store.scrub()
    }

    fn check_files(&mut self, limit: usize) -> Result<Vec<ScrubStep>, StoreError> {
        self.store.check_files(limit)
    }
}
