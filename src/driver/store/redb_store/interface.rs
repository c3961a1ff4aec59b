//! The public type `RedbStore`. It forwards to the redb database or, after a migration, to the write-ahead
//! log.

use core::ops::RangeInclusive;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Tables;
use crate::driver::store::wal_store::WalStore;
use crate::driver::store::{ScrubStep, Store, StoreError};
use crate::durable::{DurableState, Record, RecoverError};
use crate::id::{CellId, LogId};

/// A durable store on disk. Each [`write`](Store::write) is one transaction with one sync. If a value would not
/// read back as written, the write fails with [`StoreError::Encode`], and nothing of its batch is stored.
///
/// [`create`](Self::create) creates the store, once in the life of a node; [`open`](Self::open) never does. Opening
/// succeeds only if every acknowledged batch is there. [`docs/operate/operating.md`] describes what a power cut together with
/// damage can still hide.
///
/// Each value has a checksum that also covers its key, so reading detects damaged and misplaced values. The database
/// locks its file: a second process, or a second handle in the same process, cannot open it.
///
/// Prefer [`WalStore`] for a new program: it writes less, and returns the space of discarded entries.
///
#[cfg_attr(feature = "manual", doc = "[`docs/operate/operating.md`]: crate::manual::operating")]
#[derive(Debug)]
pub struct RedbStore<V, E>(Backend<V, E>);

/// Where a `RedbStore` keeps its data. `Wal` exists because starting a service migrates its directory to the
/// write-ahead log, and the program may later open the same directory as a `RedbStore`.
#[derive(Debug)]
enum Backend<V, E> {
    Tables(Box<Tables<V, E>>),
    Wal(Box<WalStore<V, E>>),
}

impl<V, E> RedbStore<V, E> {
    pub(in crate::driver::store) fn of_tables(tables: Tables<V, E>) -> Self {
        Self(Backend::Tables(Box::new(tables)))
    }

    pub(in crate::driver::store) fn of_wal(wal: WalStore<V, E>) -> Self {
        Self(Backend::Wal(Box::new(wal)))
    }

    pub(in crate::driver::store) fn tables(&mut self) -> Option<&mut Tables<V, E>> {
        match &mut self.0 {
            Backend::Tables(tables) => Some(tables),
            Backend::Wal(_) => None,
        }
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> RedbStore<V, E> {
    fn store(&self) -> &dyn Store<V, E> {
        match &self.0 {
            Backend::Tables(tables) => &**tables,
            Backend::Wal(wal) => &**wal,
        }
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> DurableState<V, E>
    for RedbStore<V, E>
{
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        self.store().cell(cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        self.store().entries(log, from, visit)
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, E)>, RecoverError> {
        self.store().last_entry(log)
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> Store<V, E> for RedbStore<V, E> {
    fn write(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError> {
        match &mut self.0 {
            Backend::Tables(tables) => tables.write(records),
            Backend::Wal(wal) => wal.write(records),
        }
    }

    fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError> {
        self.store().load(log, range, max_bytes, entries)
    }

    fn directory(&self) -> Option<&Path> {
        self.store().directory()
    }

    fn used_bytes(&self) -> Option<u64> {
        self.store().used_bytes()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.store().free_bytes()
    }

    fn scrub(&mut self) -> Result<Option<ScrubStep>, StoreError> {
        match &mut self.0 {
            Backend::Tables(_) => Ok(None),
            Backend::Wal(wal) => wal.scrub(),
        }
    }

    fn check_files(&mut self, limit: usize) -> Result<Vec<ScrubStep>, StoreError> {
        match &mut self.0 {
            Backend::Tables(_) => Ok(Vec::new()),
            Backend::Wal(wal) => wal.check_files(limit),
        }
    }
}
