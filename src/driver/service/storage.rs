//! Creates and opens the store of a replica.

use std::path::Path;

use super::{Served, Service, Setup};
use crate::driver::{RedbStore, StartError, StoreError, WalStore};
use crate::durable::{Recover, RecoverError};
use crate::raft::{Cell, Entry, Raft};
use crate::replicated::Operation;

type Stored = WalStore<Cell, Entry<Operation>>;

impl Setup {
    /// Creates the store in `directory`, once in the life of a node. A node that has lost its store must join under a new id,
    /// so do not call this whenever the store is missing.
    ///
    /// # Errors
    /// The setup is invalid, the directory is not empty, or the disk failed.
    pub fn create(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        self.validate().map_err(StartError::Options)?;
        let identity = self.options.identity;
        let first = self.config.raft_member(identity.node).identity_record::<Entry<Operation>>();
        RedbStore::create(directory.as_ref(), identity, &[first]).map_err(StartError::Store)
    }

    /// Opens the store in `directory`, and starts the node. Blocks while it reads the store.
    ///
    /// The node runs on a [`WalStore`]. The first start [migrates](WalStore::migrate) the directory, which older releases then
    /// refuse. If the disk has no room for that, the node runs on the [`RedbStore`], and the next start tries again. To
    /// postpone the migration, pass the result of [`RedbStore::open`] to [`start_with`](Self::start_with).
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start<S: Served>(self, directory: impl AsRef<Path>) -> Result<Service<S>, StartError> {
        let (directory, identity) = (directory.as_ref(), self.options.identity);
        self.validate().map_err(StartError::Options)?;
        // Only a store that this node can recover from is superseded.
        let migrated = Stored::migrate(directory, identity, |old| {
            let recovered = Raft::<Operation>::recover(self.config.raft_member(identity.node), old, 0);
            recovered.map(drop).map_err(|error| StoreError::Migration { reason: error.to_string() })
        });
        match migrated {
            Ok(()) => {}
            // If the cause is not the copy, this start reports it.
            Err(error @ (StoreError::Migration { .. } | StoreError::Io { .. })) => {
                event!(warn, "the store was not migrated: {error}");
                return self.start_with(RedbStore::open(directory, identity).map_err(StartError::Store)?);
            }
            Err(error) => return Err(StartError::Store(error)),
        }
        let store = Stored::open_for_service(directory, identity).map_err(StartError::Store)?;
        self.start_with(store).map_err(|error| match error {
            // The check of the whole store names the damaged file.
            StartError::Recover(RecoverError::Unreadable) => {
                Stored::open(directory, identity).err().map_or(error, StartError::Store)
            }
            error => error,
        })
    }
}
