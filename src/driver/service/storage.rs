//! Creates and opens the store of a replica.

use std::path::Path;

use super::{Served, Service, Setup};
use crate::driver::{RedbStore, StartError};
use crate::raft::Entry;
use crate::replicated::Operation;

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
    /// # Errors
    /// [`StartError`].
    pub fn start<S: Served>(self, directory: impl AsRef<Path>) -> Result<Service<S>, StartError> {
        let store = RedbStore::open(directory.as_ref(), self.options.identity).map_err(StartError::Store)?;
        self.start_with(store)
    }
}
