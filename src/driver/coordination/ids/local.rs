//! Keeps one worker's mark, the end of its last reserved range of ids, in a store on the local disk.

use std::path::Path;

use crate::coordination::ids::IdError;
use crate::driver::adapter::opening::IfMissing;
use crate::driver::store::wal_store::WalStore;
use crate::driver::store::{Store, StoreError};
use crate::durable::{DurableState, Identity, Record};
use crate::id::{CellId, ClusterId, NodeId};
use crate::internal::coordination::WorkerMark;
use crate::machine::Never;

/// A fixed identity for id stores, whose cluster id spells "ids" in ASCII. Opening the store of an ordinary
/// node by mistake then fails the identity check.
const IDENTITY: Identity = Identity { cluster: ClusterId(0x69_64_73), node: NodeId(0) };
const CELL: CellId = CellId(0);

pub(super) struct LocalMark {
    store: WalStore<Vec<u8>, Never>,
    mark: WorkerMark,
}

impl LocalMark {
    pub(super) fn create(directory: &Path, mark: &WorkerMark) -> Result<(), StoreError> {
        WalStore::create(directory, IDENTITY, &[record(mark)])
    }

    /// Opens the store, or creates it from `new` if `if_missing` allows that. Fails unless the stored record
    /// has the same layout, datacenter and worker as `new`.
    pub(super) fn open(directory: &Path, new: &WorkerMark, if_missing: IfMissing) -> Result<Self, IdError> {
        let store = if_missing.open(|| WalStore::open(directory, IDENTITY), || Self::create(directory, new));
        let store: WalStore<Vec<u8>, Never> = store.map_err(io)?;
        let mark = store.cell(CELL).map_err(io)?.and_then(|bytes| WorkerMark::from_bytes(&bytes));
        let mark = mark.ok_or_else(|| IdError::Unreadable(directory.display().to_string()))?;
        mark.check_same(new)?;
        Ok(Self { store, mark })
    }

    /// Applies `change` to the mark, and fsyncs the new mark before it returns the result. Otherwise a crash
    /// could make us reserve the same range again.
    pub(super) fn change<T>(
        &mut self,
        change: impl FnOnce(&mut WorkerMark) -> Result<T, IdError>,
    ) -> Result<T, IdError> {
        let result = change(&mut self.mark)?;
        self.store.write(&[record(&self.mark)]).map_err(io)?;
        Ok(result)
    }
}

fn record(mark: &WorkerMark) -> Record<Vec<u8>, Never> {
    Record::Put { cell: CELL, value: mark.to_bytes() }
}

pub(super) fn io(error: impl core::fmt::Display) -> IdError {
    IdError::Io(error.to_string())
}
