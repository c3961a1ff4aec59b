//! The real store, with faults that a test can inject.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

use embedded::store::{Store, StoreError, Value};
use quorate::durable::{DurableState, Identity, OwnedState, Record, RecoverError};
use quorate::id::{CellId, LogId};
use quorate::node::{BlockingStore, DiskSpace};
use quorate::testing::conformance::Disk;

pub(crate) struct FaultyStore {
    store: Store,
    pub(crate) disk: Arc<DiskSwitch>,
    /// Whether every load finds its first entry corrupt. Recovery is not affected.
    pub(crate) has_corrupt_loads: bool,
    /// Whether the disk has only the space left that a replica reserves for deletions.
    pub(crate) is_full: bool,
}

impl FaultyStore {
    /// Opens the store without any fault.
    pub(crate) fn open(file: &Path) -> Self {
        let disk = Arc::new(DiskSwitch { state: Mutex::new(Disk::Working), changed: Condvar::new() });
        Self { store: Store::open(file).unwrap(), disk, has_corrupt_loads: false, is_full: false }
    }
}

impl<V: Value, E: Value> DurableState<V, E> for FaultyStore {
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        DurableState::<V, E>::cell(&self.store, cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        DurableState::<V, E>::entries(&self.store, log, from, visit)
    }
}

impl<V: Value, E: Value> OwnedState<V, E> for FaultyStore {
    fn owner(&self) -> Result<Option<Identity>, RecoverError> {
        OwnedState::<V, E>::owner(&self.store)
    }
}

impl<V: Value, E: Value> BlockingStore<V, E> for FaultyStore {
    type Error = StoreError;

    fn set_owner(&mut self, owner: Identity) -> Result<(), StoreError> {
        BlockingStore::<V, E>::set_owner(&mut self.store, owner)
    }

    fn corruption(error: &StoreError) -> Option<String> {
        <Store as BlockingStore<V, E>>::corruption(error)
    }

    fn persist(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError> {
        if self.disk.wait_while_paused() == Disk::Failing {
            return Err(redb::Error::Io(io::Error::other("an injected failure")).into());
        }
        self.store.persist(records)
    }

    fn fetch(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError> {
        if self.has_corrupt_loads {
            return Err(StoreError::CorruptEntry { log, index: *range.start() });
        }
        BlockingStore::<V, E>::fetch(&self.store, log, range, max_bytes, entries)
    }

    fn space(&self) -> DiskSpace {
        let full = DiskSpace { used_bytes: Some(1 << 30), free_bytes: Some(48 << 20) };
        if self.is_full { full } else { DiskSpace::UNKNOWN }
    }
}

/// Pauses writes, or makes them fail, while a worker owns the store.
pub(crate) struct DiskSwitch {
    state: Mutex<Disk>,
    changed: Condvar,
}

impl DiskSwitch {
    pub(crate) fn set(&self, disk: Disk) {
        *self.state.lock().unwrap() = disk;
        self.changed.notify_all();
    }

    fn wait_while_paused(&self) -> Disk {
        *self.changed.wait_while(self.state.lock().unwrap(), |disk| *disk == Disk::Paused).unwrap()
    }
}
