//! Commands and queries.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{KeyRange, LeaseId, Revision};

/// A write. It takes effect completely, or fails and changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Command {
    /// Writes a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// Runs a transaction.
    Txn(Txn),
    /// Creates a lease.
    Grant {
        /// With `None` or 0, the keyspace chooses. A client must not use its own id twice: a delayed request for the old lease
        /// would affect the new one.
        id: Option<LeaseId>,
        /// The time to live, after the grant and after each renewal.
        ttl: Duration,
    },
    /// Restarts the time to live of each of these leases, unless it has ended.
    Renew(Vec<LeaseId>),
    /// Ends a lease, and deletes its keys in one revision.
    Revoke(LeaseId),
    /// Discards the history before this revision. Reads at it, and watches from it, remain possible.
    Compact(Revision),
    /// Replaces the limits, on all replicas at the same entry.
    SetLimits(KeyspaceLimits),
}

/// A read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Query {
    /// See [`Keyspace::range`](super::Keyspace::range).
    Get(Get),
    /// See [`Keyspace::read_txn`](super::Keyspace::read_txn).
    Txn(Txn),
    /// See [`History::events`](super::History::events).
    Events {
        /// The watched keys.
        keys: KeyRange,
        /// The first revision of interest.
        from: Revision,
    },
    /// See [`Keyspace::lease`](super::Keyspace::lease).
    Lease {
        /// The lease.
        id: LeaseId,
        /// Whether to list its keys.
        with_keys: bool,
    },
    /// The revision, the sizes and the limits.
    Status,
    /// A copy of the retained events, in constant time.
    History,
    /// A copy of the whole keyspace, in constant time. Large reads of the copy do not delay the replica.
    View,
}

/// Reads a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Get {
    /// The keys.
    pub keys: KeyRange,
    /// The revision to read at, or else the current one.
    pub revision: Option<Revision>,
    /// The most entries to return, or 0 for all.
    pub limit: u64,
    /// The field to sort by. Entries with equal fields are in the order of their keys.
    pub sort_by: SortBy,
    /// The direction. `None` ascends too, but as in etcd, a read without a filter then sorts only the first `limit + 1` keys.
    pub order: Option<SortOrder>,
    /// Whether to leave out the values.
    pub keys_only: bool,
    /// Whether to leave out the entries.
    pub count_only: bool,
    /// A filter: the lowest creation revision.
    pub min_create: Option<Revision>,
    /// A filter: the highest creation revision.
    pub max_create: Option<Revision>,
    /// A filter: the lowest modification revision.
    pub min_mod: Option<Revision>,
    /// A filter: the highest modification revision.
    pub max_mod: Option<Revision>,
}

/// The field of a [`KeyValue`](super::KeyValue) by which a [`Get`] sorts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum SortBy {
    /// The key.
    Key,
    /// The version.
    Version,
    /// The creation revision.
    Create,
    /// The modification revision.
    Mod,
    /// The value.
    Value,
}

/// The direction in which a [`Get`] sorts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum SortOrder {
    /// The lowest first.
    Ascending,
    /// The highest first.
    Descending,
}

impl Get {
    /// Reads the current entries of `keys`, in the order of the keys.
    pub fn new(keys: impl Into<KeyRange>) -> Self {
        Self {
            keys: keys.into(),
            revision: None,
            limit: 0,
            sort_by: SortBy::Key,
            order: None,
            keys_only: false,
            count_only: false,
            min_create: None,
            max_create: None,
            min_mod: None,
            max_mod: None,
        }
    }

    /// Reads the keys that begin with `prefix`.
    pub fn prefix(prefix: impl Into<Vec<u8>>) -> Self {
        Self::new(KeyRange::prefix(prefix))
    }

    /// Reads as of `revision`.
    #[must_use]
    pub fn at(self, revision: Revision) -> Self {
        Self { revision: Some(revision), ..self }
    }

    /// Returns at most `limit` entries.
    #[must_use]
    pub fn limit(self, limit: u64) -> Self {
        Self { limit, ..self }
    }

    /// Sorts the entries, before the limit applies.
    #[must_use]
    pub fn sort(self, sort_by: SortBy, order: SortOrder) -> Self {
        Self { sort_by, order: Some(order), ..self }
    }

    /// Leaves out the values.
    #[must_use]
    pub fn keys_only(self) -> Self {
        Self { keys_only: true, ..self }
    }

    /// Only counts the keys.
    #[must_use]
    pub fn count_only(self) -> Self {
        Self { count_only: true, ..self }
    }

    /// Leaves out the keys that were created after `revision`.
    #[must_use]
    pub fn max_create(self, revision: Revision) -> Self {
        Self { max_create: Some(revision), ..self }
    }
}

/// Writes one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Put {
    /// The key, which must not be empty.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// The value.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// The lease with which the key ends. `None` detaches the key from its lease.
    pub lease: Option<LeaseId>,
    /// Whether to return the replaced entry.
    pub previous: bool,
    /// Whether the key retains its value. It must exist.
    pub ignore_value: bool,
    /// Whether the key retains its lease. It must exist.
    pub ignore_lease: bool,
}

impl Put {
    /// Writes `value` to `key`, without a lease.
    pub fn new(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        let (key, value) = (key.into(), value.into());
        Self { key, value, lease: None, previous: false, ignore_value: false, ignore_lease: false }
    }

    /// Attaches the key to a lease.
    #[must_use]
    pub fn lease(self, lease: LeaseId) -> Self {
        Self { lease: Some(lease), ..self }
    }

    /// Returns the replaced entry.
    #[must_use]
    pub fn with_previous(self) -> Self {
        Self { previous: true, ..self }
    }
}

/// Deletes a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Delete {
    /// The keys.
    pub keys: KeyRange,
    /// Whether to return the deleted entries.
    pub previous: bool,
}

impl Delete {
    /// Deletes `keys`.
    pub fn new(keys: impl Into<KeyRange>) -> Self {
        Self { keys: keys.into(), previous: false }
    }

    /// Returns the deleted entries.
    #[must_use]
    pub fn with_previous(self) -> Self {
        Self { previous: true, ..self }
    }
}

/// A condition of a transaction, which must hold for each key of a range. A range without keys counts as one key whose numbers
/// are 0, and fails every comparison of values.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Compare {
    /// The keys.
    pub keys: KeyRange,
    /// The relation of the key's field, on the left, to the operand.
    pub relation: Relation,
    /// The field, and what to compare it with.
    pub operand: Operand,
}

/// The relation of a [`Compare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Relation {
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `>`
    Greater,
}

/// The right side of a [`Compare`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Operand {
    /// A version.
    Version(u64),
    /// A creation revision.
    Create(Revision),
    /// A modification revision.
    Mod(Revision),
    /// A value.
    Value(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A lease. Ids are ordered as signed numbers, and `None` is 0.
    Lease(Option<LeaseId>),
}

impl Compare {
    /// Compares a field of `keys` with `operand`.
    pub fn new(keys: impl Into<KeyRange>, relation: Relation, operand: Operand) -> Self {
        Self { keys: keys.into(), relation, operand }
    }

    /// None of `keys` exists.
    pub fn absent(keys: impl Into<KeyRange>) -> Self {
        Self::created_at(keys, Revision(0))
    }

    /// One of `keys` exists.
    pub fn exists(keys: impl Into<KeyRange>) -> Self {
        Self::new(keys, Relation::Greater, Operand::Create(Revision(0)))
    }

    /// `key` was created at `revision`, and was not deleted since.
    pub fn created_at(key: impl Into<KeyRange>, revision: Revision) -> Self {
        Self::new(key, Relation::Equal, Operand::Create(revision))
    }

    /// `key` was last written at `revision`: the condition of a compare-and-swap.
    pub fn modified_at(key: impl Into<KeyRange>, revision: Revision) -> Self {
        Self::new(key, Relation::Equal, Operand::Mod(revision))
    }

    /// `key` exists, and has `value`.
    pub fn value(key: impl Into<KeyRange>, value: impl Into<Vec<u8>>) -> Self {
        Self::new(key, Relation::Equal, Operand::Value(value.into()))
    }
}

/// An atomic transaction: if all conditions hold it runs one list of operations, and otherwise the other one.
///
/// All conditions, also those of nested transactions, see the state before the transaction. An operation sees the writes of
/// earlier ones. All writes get one revision. A branch must not put a key twice, nor put and delete it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Txn {
    /// The conditions.
    pub compares: Vec<Compare>,
    /// The operations if all conditions hold.
    pub success: Vec<TxnOp>,
    /// The operations otherwise.
    pub failure: Vec<TxnOp>,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum TxnOp {
    /// Reads keys.
    Get(Get),
    /// Writes a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// A nested transaction.
    Txn(Txn),
}

impl Txn {
    /// A transaction without conditions and operations.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, compare: Compare) -> Self {
        self.compares.push(compare);
        self
    }

    /// Adds an operation that runs if all conditions hold.
    #[must_use]
    pub fn then(mut self, op: impl Into<TxnOp>) -> Self {
        self.success.push(op.into());
        self
    }

    /// Adds an operation that runs if a condition fails.
    #[must_use]
    pub fn otherwise(mut self, op: impl Into<TxnOp>) -> Self {
        self.failure.push(op.into());
        self
    }

    /// Whether no branch writes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        !self.has_op(|op| matches!(op, TxnOp::Put(_) | TxnOp::Delete(_)))
    }

    pub(super) fn has_op(&self, is_wanted: fn(&TxnOp) -> bool) -> bool {
        let mut ops = self.success.iter().chain(&self.failure);
        ops.any(|op| is_wanted(op) || matches!(op, TxnOp::Txn(txn) if txn.has_op(is_wanted)))
    }
}

macro_rules! variants_from {
    ($all:ident: $($variant:ident),*) => {$(
        impl From<$variant> for $all {
            fn from(request: $variant) -> Self {
                Self::$variant(request)
            }
        }
    )*};
}
variants_from!(TxnOp: Get, Put, Delete, Txn);
variants_from!(Command: Put, Delete, Txn);

/// The limits of a keyspace. They are part of the replicated state: see [`Command::SetLimits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct KeyspaceLimits {
    /// The quota: the most bytes of current keys, values and leases, with 128 bytes of overhead for each. A write that would
    /// grow beyond it fails with [`NoSpace`](super::KeyspaceError::NoSpace). The default is 2 GiB.
    pub max_bytes: u64,
    /// The most bytes of replaced versions and events. Beyond it, the oldest eighth is compacted automatically. The events of
    /// the current revision always remain. The default is 128 MiB.
    pub max_history_bytes: u64,
    /// The most conditions of a transaction, and the most operations of a branch. A nested transaction may have as many as
    /// the enclosing ones leave. The default is 128, and the highest value 1,024.
    pub max_txn_ops: u32,
    /// The most keys that one write may delete, compare or read, and the most keys of a lease. It bounds the time for which a
    /// write delays the replica. The default is 100,000.
    pub max_keys_per_write: u64,
    /// The longest time to live of a lease. The default is etcd's, 9 * 10^9 seconds.
    pub max_ttl: Duration,
}

impl Default for KeyspaceLimits {
    fn default() -> Self {
        Self {
            max_bytes: 2 << 30,
            max_history_bytes: 128 << 20,
            max_txn_ops: 128,
            max_keys_per_write: 100_000,
            max_ttl: Duration::from_secs(9_000_000_000),
        }
    }
}
