//! The reasons why the keyspace rejects a request.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{LeaseId, Revision};

/// Why the keyspace has refused a request. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum KeyspaceError {
    /// A key is empty.
    #[error("the key is empty: name a key, or use KeyRange::all")]
    EmptyKey,
    /// A put has both a value and `ignore_value`.
    #[error("the put has ignore_value and a value: remove one of them")]
    ValueProvided,
    /// A put has both a lease and `ignore_lease`.
    #[error("the put has ignore_lease and a lease: remove one of them")]
    LeaseProvided,
    /// A put with `ignore_value` or `ignore_lease` names a key that does not exist.
    #[error("ignore_value and ignore_lease need a key that exists: put it first")]
    KeyNotFound,
    /// A branch of a transaction puts a key twice, or puts and deletes it.
    #[error("the transaction writes \"{}\" twice in one branch: remove one write", key.escape_ascii())]
    DuplicateKey {
        /// The key.
        key: Vec<u8>,
    },
    /// A transaction has too many conditions or operations.
    #[error("the transaction exceeds max_txn_ops, {max}: split it, or raise the limit")]
    TooManyOps {
        /// [`max_txn_ops`](super::KeyspaceLimits::max_txn_ops).
        max: u32,
    },
    /// A write would touch too many keys, or a lease would have too many.
    #[error(
        "{keys} keys exceed max_keys_per_write, {max}: use smaller ranges or more leases, or raise the limit"
    )]
    TooManyKeys {
        /// At least so many.
        keys: u64,
        /// [`max_keys_per_write`](super::KeyspaceLimits::max_keys_per_write).
        max: u64,
    },
    /// The history of a revision is discarded.
    #[error("{requested} is compacted, and history begins at {compacted}: read the current keys again")]
    Compacted {
        /// The revision of the request.
        requested: Revision,
        /// The oldest revision that remains.
        compacted: Revision,
    },
    /// A revision does not exist yet.
    #[error("{requested} does not exist yet: use at most {current}")]
    FutureRevision {
        /// The revision of the request.
        requested: Revision,
        /// The revision of the keyspace.
        current: Revision,
    },
    /// The lease has ended, never existed, or comes from a restored backup.
    #[error("{0} has ended or never existed: grant a new one")]
    LeaseNotFound(LeaseId),
    /// A lease with this id exists.
    #[error("{0} exists: let the keyspace choose the id")]
    LeaseExists(LeaseId),
    /// A time to live is too long.
    #[error("ttl is {ttl:?}, but must be at most max_ttl, {max:?}")]
    TtlTooLarge {
        /// The time to live of the request.
        ttl: Duration,
        /// [`max_ttl`](super::KeyspaceLimits::max_ttl).
        max: Duration,
    },
    /// The write would exceed the quota.
    #[error("{bytes} bytes would exceed max_bytes, {max}: delete keys, or raise the limit")]
    NoSpace {
        /// The size after the write.
        bytes: u64,
        /// [`max_bytes`](super::KeyspaceLimits::max_bytes).
        max: u64,
    },
    /// A query contains a transaction that writes.
    #[error("the transaction of a query writes: send it as a command")]
    NotReadOnly,
    /// New limits have this invalid [`max_txn_ops`](super::KeyspaceLimits::max_txn_ops).
    #[error("max_txn_ops is {0}, but must be from 1 to 1024")]
    InvalidMaxTxnOps(u32),
}
