//! The errors of a read or a write.

use std::fmt;

use quorate::durable::ApplyError;
use quorate::id::LogId;
use quorate::wire::{DecodeError, EncodeError};

/// Why a read or a write has failed. A replica can survive `CorruptEntry`. All others stop the node.
#[derive(Debug)]
pub enum StoreError {
    /// redb or the disk has failed.
    Database(Box<redb::Error>),
    /// A record does not fit its log.
    Apply {
        /// The log.
        log: LogId,
        /// The reason.
        error: ApplyError,
    },
    /// A value cannot be encoded, or would not read back.
    Encode(EncodeError),
    /// A stored value cannot be decoded.
    Decode(DecodeError),
    /// The checksum of a log entry does not match.
    CorruptEntry {
        /// The log.
        log: LogId,
        /// The index of the entry.
        index: u64,
    },
    /// An earlier write has failed, so it is unknown what the disk holds.
    PreviousWriteFailed,
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Database(error) => write!(f, "the store has failed: {error}"),
            Self::Apply { log, error } => write!(f, "a record does not fit {log}: {error}"),
            Self::Encode(error) => write!(f, "cannot encode a record: {error}"),
            Self::Decode(error) => write!(f, "cannot decode a stored value: {error}"),
            Self::CorruptEntry { log, index } => {
                write!(f, "entry {index} of {log} is corrupt: check the disk")
            }
            Self::PreviousWriteFailed => f.write_str("an earlier write has failed: open the store again"),
        }
    }
}

impl std::error::Error for StoreError {}

/// Each operation of redb has an error type of its own, and all of them convert to `redb::Error`.
impl<E: Into<redb::Error>> From<E> for StoreError {
    fn from(error: E) -> Self {
        Self::Database(Box::new(error.into()))
    }
}
