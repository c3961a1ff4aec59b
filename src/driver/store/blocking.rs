//! Lets the node of an application's own event loop run its jobs on the driver's stores.

use core::ops::RangeInclusive;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::memory_store::MemoryStore;
use super::wal_store::WalStore;
use super::{Store, StoreError};
use crate::durable::{Identity, Record};
use crate::id::LogId;
use crate::node::{BlockingStore, DiskSpace};

/// The items of [`BlockingStore`] that follow from [`Store`].
macro_rules! from_store {
    () => {
        type Error = StoreError;

        fn persist(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError> {
            self.write(records)
        }

        fn fetch(
            &self,
            log: LogId,
            range: RangeInclusive<u64>,
            max_bytes: usize,
            entries: &mut Vec<E>,
        ) -> Result<(), StoreError> {
            self.load(log, range, max_bytes, entries)
        }

        fn space(&self) -> DiskSpace {
            DiskSpace { used_bytes: self.used_bytes(), free_bytes: self.free_bytes() }
        }

        fn corruption(error: &StoreError) -> Option<String> {
            error.is_damage().then(|| error.finding())
        }
    };
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> BlockingStore<V, E>
    for WalStore<V, E>
{
    from_store!();

    /// The store got its owner when it was created, so this only refuses another one.
    fn set_owner(&mut self, owner: Identity) -> Result<(), StoreError> {
        let found = self.identity();
        if found == owner { Ok(()) } else { Err(StoreError::Foreign { found }) }
    }
}

impl<V: Clone + Send, E: Clone + Send + Serialize> BlockingStore<V, E> for MemoryStore<V, E> {
    from_store!();

    fn set_owner(&mut self, owner: Identity) -> Result<(), StoreError> {
        self.record_owner(owner);
        Ok(())
    }
}
