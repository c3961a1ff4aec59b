//! The mark of one worker, as a local store holds it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, require};
use crate::coordination::UnixMillis;
use crate::coordination::ids::{IdConfig, IdError, IdLayout, IdRange, Minter};
use crate::coordination::wall::{decode, encode};

/// The end of a worker's latest range, with everything that must stay the same. Store it after each change, before any id.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WorkerMark {
    layout: IdLayout,
    datacenter: u64,
    worker: u64,
    mark: Option<UnixMillis>,
}

impl WorkerMark {
    /// The mark of a new store.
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

    /// Refuses a stored mark that belongs to another generator than `expected`.
    pub fn check_same(&self, expected: &Self) -> Result<(), IdError> {
        if self.layout != expected.layout {
            return Err(IdError::OtherLayout(self.layout));
        }
        require_same("datacenter", expected.datacenter, self.datacenter)?;
        require_same("worker", expected.worker, self.worker)?;
        Ok(())
    }

    /// Skips every range that a restored backup may lack.
    pub fn raise_to_floor(&mut self, config: &IdConfig, now: UnixMillis) -> Result<(), IdError> {
        config.check_clock(self.mark, now)?;
        self.raise(config.floor_after_restore(now));
        Ok(())
    }

    /// Reserves the next range of `minter`.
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
