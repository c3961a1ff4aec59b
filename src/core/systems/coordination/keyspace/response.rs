//! The results of commands and queries. Each names the revision of the keyspace after the request.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{EventPage, History, KeyValue, Keyspace, KeyspaceLimits, LeaseId, Revision};

/// The result of a [`Command`](super::Command), or of an operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// The result of a get.
    Found(Found),
    /// The result of a put.
    Stored(Stored),
    /// The result of a deletion.
    Deleted(Deleted),
    /// The result of a transaction.
    Txn(TxnOutcome),
    /// The result of a grant.
    Granted(Granted),
    /// The result of a batch of renewals.
    Renewed(Renewed),
    /// The revision after any other command.
    Done(Revision),
}

impl Outcome {
    /// The revision of the keyspace after the command or the operation.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        match self {
            Self::Found(Found { revision, .. })
            | Self::Stored(Stored { revision, .. })
            | Self::Deleted(Deleted { revision, .. })
            | Self::Txn(TxnOutcome { revision, .. })
            | Self::Granted(Granted { revision, .. })
            | Self::Renewed(Renewed { revision, .. })
            | Self::Done(revision) => *revision,
        }
    }
}

/// The result of a [`Query`](super::Query).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Answer {
    /// The result of a get.
    Found(Found),
    /// The result of a read-only transaction.
    Txn(TxnOutcome),
    /// Events.
    Events(EventPage),
    /// A lease.
    Lease(LeaseInfo),
    /// The status.
    Status(KeyspaceStatus),
    /// The retained events.
    History(History),
    /// The whole keyspace.
    View(Box<Keyspace>),
}

/// The result of a [`Get`](super::Get).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Found {
    /// The current revision, also for a read at an earlier one.
    pub revision: Revision,
    /// The entries.
    pub entries: Vec<KeyValue>,
    /// The number of keys in the range, whatever the limit and the filters.
    pub count: u64,
    /// Whether the limit has left out entries.
    pub more: bool,
}

/// The result of a [`Put`](super::Put).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stored {
    /// The revision of the put.
    pub revision: Revision,
    /// The replaced entry, if it was requested.
    pub previous: Option<KeyValue>,
}

/// The result of a [`Delete`](super::Delete).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Deleted {
    /// The revision. Deleting nothing does not raise it.
    pub revision: Revision,
    /// The number of deleted keys.
    pub count: u64,
    /// The deleted entries, if they were requested.
    pub previous: Vec<KeyValue>,
}

/// The result of a [`Txn`](super::Txn).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TxnOutcome {
    /// The revision.
    pub revision: Revision,
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The results of the branch that ran, one for each operation.
    pub outcomes: Vec<Outcome>,
}

impl TxnOutcome {
    /// The result of the operation at `position` of the branch that ran, if it is a get.
    #[must_use]
    pub fn found(&self, position: usize) -> Option<&Found> {
        if let Outcome::Found(found) = self.outcomes.get(position)? { Some(found) } else { None }
    }
}

/// A new lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Granted {
    /// The revision. A grant does not raise it.
    pub revision: Revision,
    /// The lease.
    pub id: LeaseId,
    /// Its time to live.
    pub ttl: Duration,
}

/// The result of renewals.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Renewed {
    /// The revision. A renewal does not raise it.
    pub revision: Revision,
    /// For each requested lease its time to live, or `None` if it has ended.
    pub ttls: Vec<Option<Duration>>,
}

/// A lease that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The revision.
    pub revision: Revision,
    /// The lease.
    pub id: LeaseId,
    /// Its time to live.
    pub ttl: Duration,
    /// The time left as of the last advance of log time. The real time left may be less, so a holder must not rely on it.
    pub remaining: Duration,
    /// Its keys in order, if they were requested.
    pub keys: Vec<KeyValue>,
}

/// The revision, the sizes and the limits of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct KeyspaceStatus {
    /// The revision.
    pub revision: Revision,
    /// The oldest revision that can be read or watched, once there was a compaction.
    pub compacted: Option<Revision>,
    /// The revision to which the latest restore of a backup has jumped.
    pub restored: Option<Revision>,
    /// The number of keys.
    pub keys: u64,
    /// The number of leases.
    pub leases: u64,
    /// The size that counts against [`max_bytes`](KeyspaceLimits::max_bytes).
    pub bytes: u64,
    /// The size that counts against [`max_history_bytes`](KeyspaceLimits::max_history_bytes).
    pub history_bytes: u64,
    /// The limits.
    pub limits: KeyspaceLimits,
}
