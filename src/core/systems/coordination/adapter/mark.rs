//! The record that an id generator keeps in a local store. A worker's *mark* is the end of the last range of
//! milliseconds that it has reserved (see `ids.rs`).

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, require};
use crate::coordination::UnixMillis;
use crate::coordination::ids::{IdConfig, IdError, IdLayout, IdRange, Minter};
use crate::coordination::wall::{decode, encode};

/// A worker's mark, together with the settings that must not change once ids exist. Persist it after each
/// change, before minting any id from the new range. Otherwise a restart could reuse that range.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WorkerMark {
    layout: IdLayout,
    datacenter: u64,
    worker: u64,
    mark: Option<UnixMillis>,
}

impl WorkerMark {
    /// The record for a new store, which has reserved nothing yet.
    pub fn new(config: &IdConfig, worker: u64) -> Result<Self, ConfigError> {
        config.validate_worker(worker)?;
        Ok(Self { layout: config.layout, datacenter: config.datacenter, worker, mark: None })
    }

    /// The stored bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// `None` if the bytes hold no mark.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode(bytes)
    }

    /// Checks that this stored record has the same layout, datacenter and worker as `expected`.
    pub fn check_same(&self, expected: &Self) -> Result<(), IdError> {
        if self.layout != expected.layout {
            return Err(IdError::OtherLayout(self.layout));
        }
        require_same("datacenter", expected.datacenter, self.datacenter)?;
        require_same("worker", expected.worker, self.worker)?;
        Ok(())
    }

    /// Call this after the store was restored from a backup. Raises the mark past every range that may have
    /// been reserved since that backup was taken.
    pub fn raise_to_floor(&mut self, config: &IdConfig, now: UnixMillis) -> Result<(), IdError> {
        config.check_clock(self.mark, now)?;
        self.raise(config.floor_after_restore(now));
        Ok(())
    }

    /// Picks the next range for `minter`, and raises the mark to its end.
    pub fn reserve(&mut self, minter: &Minter, now: UnixMillis) -> Result<IdRange, IdError> {
        let range = minter.next_range(self.worker, self.mark, now)?;
        self.raise(range.end);
        Ok(range)
    }

    fn raise(&mut self, mark: UnixMillis) {
        self.mark = self.mark.max(Some(mark));
    }
}

fn require_same(field: &'static str, given: u64, stored: u64) -> Result<(), ConfigError> {
    require!(
        given == stored,
        field,
        "is {given}, but the store has {stored}: use that, or another directory"
    );
    Ok(())
}
