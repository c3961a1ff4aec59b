//! The reasons why the keyspace rejects a request.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{LeaseId, Revision};

/// Why the keyspace has refused a request. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KeyspaceError {
    /// A key is empty.
    EmptyKey,
    /// A put has both a value and `ignore_value`.
    ValueProvided,
    /// A put has both a lease and `ignore_lease`.
    LeaseProvided,
    /// A put with `ignore_value` or `ignore_lease` names a key that does not exist.
    KeyNotFound,
    /// A branch of a transaction puts a key twice, or puts and deletes it.
    DuplicateKey {
        /// The key.
        key: Vec<u8>,
    },
    /// A transaction has too many conditions or operations.
    TooManyOps {
        /// [`max_txn_ops`](super::KeyspaceLimits::max_txn_ops).
        max: u32,
    },
    /// A write would touch too many keys, or a lease would have too many.
    TooManyKeys {
        /// At least so many.
        keys: u64,
        /// [`max_keys_per_write`](super::KeyspaceLimits::max_keys_per_write).
        max: u64,
    },
    /// The history of a revision is discarded.
    Compacted {
        /// The revision of the request.
        requested: Revision,
        /// The oldest revision that remains.
        compacted: Revision,
    },
    /// A revision does not exist yet.
    FutureRevision {
        /// The revision of the request.
        requested: Revision,
        /// The revision of the keyspace.
        current: Revision,
    },
    /// The lease has ended, never existed, or comes from a restored backup.
    LeaseNotFound(LeaseId),
    /// A lease with this id exists.
    LeaseExists(LeaseId),
    /// A time to live is too long.
    TtlTooLarge {
        /// The time to live of the request.
        ttl: Duration,
        /// [`max_ttl`](super::KeyspaceLimits::max_ttl).
        max: Duration,
    },
    /// The write would exceed the quota.
    NoSpace {
        /// The size after the write.
        bytes: u64,
        /// [`max_bytes`](super::KeyspaceLimits::max_bytes).
        max: u64,
    },
    /// A query contains a transaction that writes.
    NotReadOnly,
    /// New limits have this invalid [`max_txn_ops`](super::KeyspaceLimits::max_txn_ops).
    InvalidMaxTxnOps(u32),
}

impl fmt::Display for KeyspaceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EmptyKey => f.write_str("the key is empty: name a key, or use KeyRange::all"),
            Self::ValueProvided => f.write_str("the put has ignore_value and a value: remove one of them"),
            Self::LeaseProvided => f.write_str("the put has ignore_lease and a lease: remove one of them"),
            Self::KeyNotFound => {
                f.write_str("ignore_value and ignore_lease need a key that exists: put it first")
            }
            Self::DuplicateKey { key } => {
                write!(
                    f,
                    "the transaction writes \"{}\" twice in one branch: remove one write",
                    key.escape_ascii()
                )
            }
            Self::TooManyOps { max } => {
                write!(f, "the transaction exceeds max_txn_ops, {max}: split it, or raise the limit")
            }
            Self::TooManyKeys { keys, max } => write!(
                f,
                "{keys} keys exceed max_keys_per_write, {max}: use smaller ranges or more leases, or raise the limit"
            ),
            Self::Compacted { requested, compacted } => {
                write!(
                    f,
                    "{requested} is compacted, and history begins at {compacted}: read the current keys again"
                )
            }
            Self::FutureRevision { requested, current } => {
                write!(f, "{requested} does not exist yet: use at most {current}")
            }
            Self::LeaseNotFound(id) => write!(f, "{id} has ended or never existed: grant a new one"),
            Self::LeaseExists(id) => write!(f, "{id} exists: let the keyspace choose the id"),
            Self::TtlTooLarge { ttl, max } => {
                write!(f, "ttl is {ttl:?}, but must be at most max_ttl, {max:?}")
            }
            Self::NoSpace { bytes, max } => {
                write!(f, "{bytes} bytes would exceed max_bytes, {max}: delete keys, or raise the limit")
            }
            Self::NotReadOnly => f.write_str("the transaction of a query writes: send it as a command"),
            Self::InvalidMaxTxnOps(ops) => write!(f, "max_txn_ops is {ops}, but must be from 1 to 1024"),
        }
    }
}

impl core::error::Error for KeyspaceError {}
