//! Reads the store of a stopped node, in any format.

use core::fmt;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::recovery::Mode;
use super::volume::Directory;
use super::{Sizes, WalStore};
use crate::driver::store::StoreError;
#[cfg(feature = "redb")]
use crate::driver::store::redb_store::RedbStore;
use crate::durable::{DurableState, Identity, RecoverError};
use crate::id::{CellId, LogId};
#[cfg(feature = "redb")]
use crate::id::{ClusterId, NodeId};

/// The store of a stopped node, opened only for reading: that of a [`WalStore`], or with the feature `redb` one of
/// format 1 or 2.
///
/// It checks the store as opening does, but changes no byte and migrates nothing. While it exists, the node cannot start.
pub struct StoreReader<V, E> {
    identity: Identity,
    source: Source<V, E>,
}

enum Source<V, E> {
    Wal(Box<WalStore<V, E>>),
    #[cfg(feature = "redb")]
    Database(Box<RedbStore<V, E>>),
}

impl<V, E> StoreReader<V, E> {
    /// Opens the store in `directory`, of any node.
    ///
    /// # Errors
    /// As [`WalStore::open`].
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        #[cfg(feature = "redb")]
        {
            let mut identity = Identity { cluster: ClusterId(0), node: NodeId(0) };
            let inspect = || RedbStore::inspect(directory, &mut identity);
            if let Some(database) = super::migration::open_database(directory, inspect)? {
                return Ok(Self { identity, source: Source::Database(Box::new(database)) });
            }
        }
        #[cfg(not(feature = "redb"))]
        super::require_log(directory)?;
        let store = WalStore::recover(Directory::existing(directory)?, Sizes::DEFAULT, Mode::Read)?;
        Ok(Self { identity: store.wal.head.identity, source: Source::Wal(Box::new(store)) })
    }

    /// The node that the store belongs to.
    #[must_use]
    pub const fn identity(&self) -> Identity {
        self.identity
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> StoreReader<V, E> {
    fn state(&self) -> &dyn DurableState<V, E> {
        match &self.source {
            Source::Wal(store) => &**store,
            #[cfg(feature = "redb")]
            Source::Database(database) => &**database,
        }
    }
}

impl<V, E> DurableState<V, E> for StoreReader<V, E>
where
    V: Serialize + DeserializeOwned,
    E: Serialize + DeserializeOwned,
{
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        self.state().cell(cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        self.state().entries(log, from, visit)
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, E)>, RecoverError> {
        self.state().last_entry(log)
    }
}

impl<V, E> fmt::Debug for StoreReader<V, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreReader").field("identity", &self.identity).finish_non_exhaustive()
    }
}
