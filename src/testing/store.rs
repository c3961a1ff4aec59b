//! Runs the core's conformance suite for stores on a [`Store`] of the driver.

use core::ops::RangeInclusive;

use super::check_blocking_store;
use crate::driver::{Store, StoreError};
use crate::durable::{DurableState, Identity, OwnedState, Record, RecoverError};
use crate::id::{CellId, LogId};
use crate::node::{BlockingStore, DiskSpace};

/// As [`check_blocking_store`], for a [`Store`] that runs under the driver.
///
/// ```
/// use quorate::driver::MemoryStore;
///
/// quorate::testing::check_store(MemoryStore::new, |store| store.reopen());
/// ```
///
/// # Panics
/// If the store violates a rule. The message names the rule.
pub fn check_store<S: Store<String, String>>(mut create: impl FnMut() -> S, mut reopen: impl FnMut(S) -> S) {
    check_blocking_store(
        || DriverStore { store: create(), owner: None },
        |DriverStore { store, owner }| DriverStore { store: reopen(store), owner },
    );
}

/// A [`Store`] records no owner, so this wrapper keeps it.
struct DriverStore<S> {
    store: S,
    owner: Option<Identity>,
}

impl<S: Store<String, String>> DurableState<String, String> for DriverStore<S> {
    fn cell(&self, cell: CellId) -> Result<Option<String>, RecoverError> {
        self.store.cell(cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, String) -> bool,
    ) -> Result<(), RecoverError> {
        self.store.entries(log, from, visit)
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, String)>, RecoverError> {
        self.store.last_entry(log)
    }
}

impl<S: Store<String, String>> OwnedState<String, String> for DriverStore<S> {
    fn owner(&self) -> Result<Option<Identity>, RecoverError> {
        Ok(self.owner)
    }
}

impl<S: Store<String, String>> BlockingStore<String, String> for DriverStore<S> {
    type Error = StoreError;

    fn persist(&mut self, records: &[Record<String, String>]) -> Result<(), StoreError> {
        self.store.write(records)
    }

    fn fetch(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<String>,
    ) -> Result<(), StoreError> {
        self.store.load(log, range, max_bytes, entries)
    }

    fn set_owner(&mut self, owner: Identity) -> Result<(), StoreError> {
        self.owner = Some(owner);
        Ok(())
    }

    fn space(&self) -> DiskSpace {
        DiskSpace::UNKNOWN
    }

    fn corruption(_: &StoreError) -> Option<String> {
        None
    }
}
