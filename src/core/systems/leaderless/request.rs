//! The requests of the application, and the notices to it.

use core::fmt;

use crate::id::{NodeId, RequestId};
use crate::retryable::Retryable;

/// A request of the application. Operations wait, up to their timeout, until this store [counts](Status::Counting).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Request<K, V> {
    /// Reads a key. The answer is [`Notice::Read`].
    Get {
        /// Names the answer.
        id: RequestId,
        /// The key.
        key: K,
    },
    /// Writes a key. The answer is [`Notice::Written`].
    Put {
        /// Names the answer.
        id: RequestId,
        /// The key.
        key: K,
        /// Its new value.
        value: V,
    },
    /// Deletes a key. The answer is [`Notice::Written`].
    Delete {
        /// Names the answer.
        id: RequestId,
        /// The key.
        key: K,
    },
    /// The operator declares that this node's earlier store is lost, and that no process runs on it. This store replaces it,
    /// and copies all data. Has no effect on a store that counts.
    ///
    /// All other members must be running, and N - W + 1 of them must count. So a cluster that has lost W disks at once cannot
    /// be rebuilt: it may have lost acknowledged writes. From [`Status::Rebuilding`] on, a rebuild resumes after a crash.
    ///
    /// Each source sends one chunk for each round trip, in the order of the keys. A chunk has up to `max_entry_bytes`, and fits into
    /// one message. The rebuild cannot end while higher keys are added faster than that. All other members send at once,
    /// and this node's link should carry a chunk of each within half of `timeout`. On a thinner one, repeated chunks can crowd
    /// out the data: raise `timeout` then.
    Rebuild,
}

/// A notice to the application.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Notice<V> {
    /// The answer to a get.
    Read {
        /// The request.
        id: RequestId,
        /// The value; `None` if the key was deleted or never written.
        result: Result<Option<V>, Error>,
    },
    /// The answer to a put or a deletion.
    Written {
        /// The request.
        id: RequestId,
        /// Whether a write quorum has stored it.
        result: Result<(), Error>,
    },
    /// The status of this store has changed.
    Status(Status),
    /// A message was dropped.
    Rejected {
        /// Its sender.
        from: NodeId,
        /// Why.
        reason: Rejection,
    },
}

/// Whether a store counts for quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Status {
    /// The store is new, and waits until all other members have registered it.
    Founding,
    /// A member knows an earlier store of this node. This one needs a [rebuild](Request::Rebuild).
    Excluded,
    /// The store replaces a lost one, and copies the data.
    Rebuilding,
    /// The store counts, and the node serves operations.
    Counting,
}

/// Why a message was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Rejection {
    /// The sender is not one of the other members.
    NotAMember,
    /// The sender has other [`Quorums`](super::Quorums).
    OtherQuorums,
    /// The sender's store is not the registered one: a rebuild has replaced it.
    OtherStore,
}

/// The only timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// Repeats unanswered messages, and ends operations at their timeout.
    Retry,
}

/// Why an operation failed. A write that fails has no effect, except with [`InDoubt`](Self::InDoubt).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Error {
    /// The write may take effect at any later time, or never. A repetition is a second write: the first may still follow it.
    InDoubt,
    /// Too few members replied in time, or the operation timed out in the queue of an
    /// [overloaded](super#overload) node.
    NoQuorum,
    /// This store did not count before the timeout.
    NotCounting(Status),
    /// This node coordinates `max_operations` already.
    Busy {
        /// That limit.
        limit: usize,
    },
    /// `max_backlog_bytes` wait for the disk of this node.
    DiskBehind,
    /// Key and value exceed `max_entry_bytes`.
    TooLarge {
        /// Their size.
        bytes: usize,
        /// That limit.
        limit: usize,
    },
    /// The write would exceed `max_keys` or `max_stored_bytes`.
    Full {
        /// The keys of this node, deleted ones included.
        keys: usize,
        /// The size of its keys and values.
        bytes: u64,
    },
    /// The encoding of the key or the value does not read back as written.
    Unencodable,
    /// The stored value is not of the requested type, for example because that type has changed.
    Unreadable {
        /// The name of the requested type.
        #[cfg_attr(feature = "serde", serde(skip))]
        #[cfg_attr(feature = "arbitrary", arbitrary(default))]
        type_name: &'static str,
    },
    /// The node has stopped.
    Stopped,
}

impl Retryable for Error {
    fn may_have_run(&self) -> bool {
        match self {
            Self::InDoubt => true,
            Self::NoQuorum
            | Self::NotCounting(_)
            | Self::Busy { .. }
            | Self::DiskBehind
            | Self::TooLarge { .. }
            | Self::Full { .. }
            | Self::Unencodable
            | Self::Unreadable { .. }
            | Self::Stopped => false,
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::NotCounting(status) => *status != Status::Excluded,
            Self::InDoubt | Self::NoQuorum | Self::Busy { .. } | Self::DiskBehind | Self::Stopped => true,
            _ => false,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InDoubt => f.write_str("no write quorum has confirmed the write: it may still take effect"),
            Self::NoQuorum => f.write_str("too few members replied in time: check that they run, then retry"),
            Self::NotCounting(Status::Excluded) => {
                f.write_str("this store is excluded, because the node had another one before: rebuild it")
            }
            Self::NotCounting(Status::Rebuilding) => f.write_str(
                "this store is being rebuilt: wait, with all members running, and rebuild any that is excluded. If W of them do not count, it never ends",
            ),
            Self::NotCounting(status) => write!(
                f,
                "this store is {status:?}: it needs all members running, with the same cluster id and quorums"
            ),
            Self::Busy { limit } => write!(f, "max_operations is {limit}, and as many are open: retry later"),
            Self::DiskBehind => {
                f.write_str("max_backlog_bytes wait for the disk: retry later, or use another member")
            }
            Self::TooLarge { bytes, limit } => {
                write!(f, "the entry or its key has {bytes} bytes, but the limit is {limit}: raise max_entry_bytes, or allow longer messages")
            }
            Self::Full { keys, bytes } => write!(
                f,
                "the node has {keys} keys, deleted ones included, and {bytes} bytes: raise max_keys or max_stored_bytes"
            ),
            Self::Unencodable => {
                f.write_str("the key or the value does not read back: check its serde attributes")
            }
            Self::Unreadable { type_name } => write!(
                f,
                "the stored value does not fit the type `{type_name}`: read it with the writer's type. Add variants at the end, \
                 and keep old names with #[serde(rename)]"
            ),
            Self::Stopped => f.write_str("the node has stopped: use another member"),
        }
    }
}

impl core::error::Error for Error {}
