//! The interface of a store that a thread can wait for.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::durable::{ApplyError, Identity, Image, OwnedState, Record};
use crate::id::LogId;

/// A store whose calls return when their work is done. [`StoreJob::run`](super::StoreJob::run) carries out jobs on it.
///
/// [`Image`] implements it in memory, and the driver's `WalStore` on files. An asynchronous store does not need it.
pub trait BlockingStore<V, E>: OwnedState<V, E> {
    /// Why a call has failed.
    type Error;

    /// Applies `records` in order, as [`Image::apply`] does, and returns only after an fsync has made all of them durable.
    ///
    /// # Errors
    /// Any prefix of `records` may then be durable. The store must reject every later write until it is opened again, because a
    /// second fsync can succeed although the data was lost.
    fn persist(&mut self, records: &[Record<V, E>]) -> Result<(), Self::Error>;

    /// Appends consecutive entries of `log`, from the start of `range`, to `entries`. It always returns the first entry if that
    /// exists, and further ones only within `max_bytes` of encoded entries.
    ///
    /// # Errors
    /// If an entry is [corrupt](Self::corruption), `entries` must have those before it.
    fn fetch(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), Self::Error>;

    /// Records durably what [`OwnedState::owner`] returns from now on.
    ///
    /// # Errors
    /// The owner may or may not be durable then.
    fn set_owner(&mut self, owner: Identity) -> Result<(), Self::Error>;

    /// The size of the store. A replica needs it to reject writes before the disk is full.
    fn space(&self) -> DiskSpace;

    /// Describes `error`, if it means that [`fetch`](Self::fetch) has found a corrupt entry. A replica can replace such an entry,
    /// whereas any other error stops the node.
    fn corruption(error: &Self::Error) -> Option<String>;
}

/// The size of a store, as far as the store knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a store builds it")]
pub struct DiskSpace {
    /// The bytes that the store occupies.
    pub used_bytes: Option<u64>,
    /// The bytes by which it can still grow.
    pub free_bytes: Option<u64>,
}

impl DiskSpace {
    /// For a store that cannot measure itself.
    pub const UNKNOWN: Self = Self { used_bytes: None, free_bytes: None };
}

impl<V: Clone, E: Clone> BlockingStore<V, E> for Image<V, E> {
    type Error = ApplyError;

    fn persist(&mut self, records: &[Record<V, E>]) -> Result<(), ApplyError> {
        records.iter().try_for_each(|record| self.apply(record.clone()))
    }

    /// Ignores `max_bytes`, because an image does not know the size of an entry.
    fn fetch(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        _max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), ApplyError> {
        entries.extend(self.range(log, range).cloned());
        Ok(())
    }

    fn set_owner(&mut self, owner: Identity) -> Result<(), ApplyError> {
        self.record_owner(owner);
        Ok(())
    }

    fn space(&self) -> DiskSpace {
        DiskSpace::UNKNOWN
    }

    fn corruption(_: &ApplyError) -> Option<String> {
        None
    }
}
