//! The interface of a durable store (write-ahead log and cells), and its errors.

mod blocking;
pub(super) mod directory;
pub(super) mod gauge;
pub(super) mod label;
pub(super) mod memory_store;
#[cfg(all(test, feature = "redb"))]
#[path = "../../tests/support/old_store.rs"]
mod old_store;
#[cfg(feature = "redb")]
pub(super) mod redb_store;
pub(super) mod wal_store;

use core::fmt;
use core::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::durable::{ApplyError, DurableState, Identity, Record, RecoverError};
use crate::id::LogId;
use crate::wire::{DecodeError, EncodeError};

/// A durable store of cells and logs. Recovery reads it, and the driver writes records to it.
///
/// One thread owns the store, and nothing else may write to it. An implementation must refuse to open a store that is
/// already open.
#[diagnostic::on_unimplemented(note = "to start a CRDT in a directory, call `start_in`")]
pub trait Store<V, E>: DurableState<V, E> + Send {
    /// Makes `records` durable, in order, and returns only when all of them are. Records that accumulate during one
    /// call are written by the next, so one sync serves many steps (group commit).
    ///
    /// # Errors
    /// [`StoreError`]. It is then unknown which of `records` are durable: it may be any prefix of them. The driver
    /// stops and does not call this again. An implementation must still refuse every later call, because a repeated
    /// sync may succeed without having written anything.
    fn write(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError>;

    /// Reads consecutive entries of `log`, from the start of `range`, and appends them to `entries`. Returns at least
    /// one entry if there is one at the start of `range`, and otherwise no more than `max_bytes` of encoded entries.
    ///
    /// # Errors
    /// [`StoreError`].
    fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError>;

    /// The directory of the store, if it has one to itself. A service records its `APPLICATION` there, in a
    /// small file. With `None`, the default, nothing keeps another program from starting on the store.
    fn directory(&self) -> Option<&Path> {
        None
    }

    /// The bytes that the store occupies on its volume, if known.
    fn used_bytes(&self) -> Option<u64> {
        None
    }

    /// The bytes that are still available on its volume, if known.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Reads the next piece of the store, of about a megabyte at most, to find damage before a load needs those bytes. The driver
    /// [paces](super::Limits::scrub_bytes_per_second) the calls. `None`, the default, if the store has no such check.
    ///
    /// # Errors
    /// [`StoreError`], if a repair has failed. The driver stops, as after a failed write.
    fn scrub(&mut self) -> Result<Option<ScrubStep>, StoreError> {
        Ok(None)
    }

    /// Looks for files that another program has deleted, replaced or truncated, without reading their
    /// content. Returns one step for each finding, and by default none. A call checks up to `limit` files, in
    /// round-robin order, and may check more once it has found a loss.
    ///
    /// The driver calls it about once a second, also if scrubs are off, and for all files at a stop.
    ///
    /// # Errors
    /// As [`scrub`](Self::scrub).
    fn check_files(&mut self, limit: usize) -> Result<Vec<ScrubStep>, StoreError> {
        let _ = limit;
        Ok(Vec::new())
    }
}

/// The result of one call of [`Store::scrub`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubStep {
    /// The bytes that were read.
    pub bytes: u64,
    /// The log and the index of an entry that did not read back. The driver loads it again before it believes that.
    pub unreadable: Option<(LogId, u64)>,
    /// A damaged file that the store has repaired by itself, and has read back.
    pub repaired: Option<PathBuf>,
    /// Whether the whole store is read. The next call begins anew.
    pub is_last: bool,
    /// A damaged file that the store has written again, but that still does not read back.
    pub unrepaired: Option<PathBuf>,
    /// The number of times that this step retried a read after an I/O error.
    pub(super) reads_repeated: usize,
}

impl ScrubStep {
    /// Records that the file at `path` was rewritten. It counts as repaired only if it then read back
    /// correctly.
    pub(super) fn note_repair(&mut self, path: PathBuf, reads_back: bool) {
        if reads_back {
            self.repaired = Some(path);
        } else {
            self.unrepaired = Some(path);
        }
    }
}

/// Why a store could not be created, opened, read or written.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum StoreError {
    /// The directory for a new store is not empty. It is unchanged.
    Exists {
        /// The existing file.
        path: PathBuf,
    },
    /// There is no store. Either it was never created, or it is lost.
    Missing {
        /// The file that is missing.
        path: PathBuf,
    },
    /// The file exists but is empty: the content of the store is lost.
    Emptied {
        /// The file.
        path: PathBuf,
    },
    /// A file of the store is missing or too short: perhaps the directory was copied only in part.
    Incomplete {
        /// The file.
        path: PathBuf,
    },
    /// Acknowledged batches are missing: the newest state is damaged, or this is an older copy.
    LostBatch {
        /// The file.
        path: PathBuf,
        /// The number of the last batch in the store.
        found: u64,
        /// The number of the last acknowledged batch.
        acknowledged: u64,
    },
    /// The file is damaged.
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of the damage.
        found: String,
    },
    /// The store is already open, in this or another process.
    Locked {
        /// The file.
        path: PathBuf,
    },
    /// The file is not a store, or its first bytes are damaged.
    NotAStore {
        /// The file.
        path: PathBuf,
    },
    /// The store has an unknown format version: most likely, a newer release wrote it.
    UnknownFormat {
        /// The version found.
        found: u64,
    },
    /// The store belongs to another node or cluster: check the directory.
    Foreign {
        /// The owner of the store.
        found: Identity,
    },
    /// A record cannot be applied to the stored state. Nothing of its batch was written.
    Apply {
        /// The log.
        log: LogId,
        /// The reason.
        error: ApplyError,
    },
    /// An entry is missing in the middle or at the end of a log.
    Gap {
        /// The log.
        log: LogId,
        /// The index that should follow.
        expected: u64,
        /// The index that was found instead; `None` if no entry follows.
        found: Option<u64>,
    },
    /// A cell or entry could not be encoded. Nothing of its batch was written.
    Encode(EncodeError),
    /// A cell or entry is damaged, or has an unknown format.
    Decode(DecodeError),
    /// The disk or the database failed.
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The cause.
        cause: Arc<dyn core::error::Error + Send + Sync>,
    },
    /// An earlier write failed, so the content of the disk is unknown. Open the store again and recover.
    PreviousWriteFailed,
    /// A test injected this failure.
    Injected,
    /// A store of format 1 cannot be migrated. Its content is unchanged.
    #[non_exhaustive]
    Migration {
        /// The cause, and its remedy.
        reason: String,
    },
    /// A database lies beside the write-ahead log that has superseded it: an old copy was put back.
    #[non_exhaustive]
    Superseded {
        /// The database.
        path: PathBuf,
    },
    /// The directory belongs to a host of many groups, and was opened as that of a single node. It is unchanged.
    #[non_exhaustive]
    OfHost {
        /// The directory.
        path: PathBuf,
    },
    /// The directory belongs to a single node, and was opened as that of a host of many groups. It is unchanged.
    #[non_exhaustive]
    NotAHost {
        /// The directory.
        path: PathBuf,
    },
    /// The store has format 1 or 2, and this program was built without the feature `redb`. The store is unchanged.
    #[non_exhaustive]
    NeedsRedb {
        /// The database.
        path: PathBuf,
    },
    /// The directory of an open store was moved, deleted or replaced. The batch is not acknowledged.
    #[non_exhaustive]
    LostDirectory {
        /// The place where the store had one of its files.
        path: PathBuf,
    },
    /// The store was last used with another secret, so it may belong to another cluster. It is unchanged.
    #[non_exhaustive]
    OtherSecret {
        /// The file with the fingerprint of that secret. Deleting it adopts the store.
        path: PathBuf,
    },
    /// The data belongs to a state machine with another `APPLICATION`. It is unchanged.
    #[non_exhaustive]
    OtherApplication {
        /// The file that records the name.
        path: PathBuf,
        /// The recorded name.
        found: String,
        /// The name of this program's state machine.
        expected: &'static str,
    },
}

/// The advice that ends an error message if the node may have lost records that it acknowledged.
const LOST: &str = "do not create a new one for this node. Replace the node by one with a new id; if a majority is lost, \
                    recover the cluster from another disk or a backup";

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { .. }
            | Self::Emptied { .. }
            | Self::Incomplete { .. }
            | Self::LostBatch { .. }
            | Self::Damaged { .. } => self.describe(f, LOST),
            Self::Exists { path } => {
                write!(f, "{} exists: a store is created once, and in an empty directory", path.display())
            }
            Self::Locked { path } => {
                write!(f, "{} is open in another process, or still in use in this one", path.display())
            }
            Self::NotAStore { path } => {
                write!(f, "{} is not a store of this crate, or its first bytes are damaged", path.display())
            }
            Self::UnknownFormat { found } => {
                write!(f, "the store has format {found}, which this release does not know")
            }
            Self::Foreign { found: Identity { cluster, node } } => {
                write!(f, "the store belongs to {node} of {cluster}: is this the right directory?")
            }
            Self::Apply { log, error } => write!(f, "a record does not fit {log}: {error}"),
            Self::Gap { log, expected, found: Some(found) } => {
                write!(f, "{log} has a gap: index {expected} should follow, {found} was found")
            }
            Self::Gap { log, expected, found: None } => write!(f, "{log} ends before index {expected}"),
            Self::Encode(error) => write!(f, "a record could not be encoded: {error}"),
            Self::Decode(error) => write!(f, "a stored value could not be read: {error}"),
            Self::Io { doing, cause } => write!(f, "{doing}: {cause}"),
            Self::PreviousWriteFailed => f.write_str("a write failed before; the store must be opened anew"),
            Self::Injected => f.write_str("a failure that a test asked for"),
            Self::Migration { reason } => write!(f, "the store was not migrated from format 1: {reason}"),
            Self::Superseded { path } => write!(
                f,
                "{} is an old copy: the write-ahead log beside it has superseded it. Remove this file, and never \
                 start a node on it",
                path.display()
            ),
            Self::OfHost { path } => {
                write!(f, "{} is the store of a host with many groups: start it as a host", path.display())
            }
            Self::NotAHost { path } => write!(
                f,
                "{} is the store of a single node: start it as before, or create the host in an empty directory",
                path.display()
            ),
            Self::NeedsRedb { path } => write!(
                f,
                "{} is a store of format 1 or 2, which this program cannot read: build it with the feature `redb` of \
                 quorate, and start it once to migrate the store. Do not remove the file",
                path.display()
            ),
            Self::LostDirectory { path } => write!(
                f,
                "{} was moved, deleted or replaced while its store was open. A store that was moved is intact: start \
                 the node on its new path. Stop a node before you move its directory",
                path.display()
            ),
            Self::OtherSecret { path } => write!(
                f,
                "the store was last used with a secret that this node does not have, so it may belong to another \
                 cluster: check the directory and the secret file. If it is this cluster's, from before a change of \
                 the secret, adopt it by deleting {}",
                path.display()
            ),
            Self::OtherApplication { path, found, expected } => write!(
                f,
                "the data belongs to the application {found:?}, but APPLICATION is {expected:?}: is this the right \
                 directory? If you have renamed the application, delete {}",
                path.display()
            ),
        }
    }
}

impl StoreError {
    /// Whether the node may have lost records that it acknowledged.
    #[cfg(feature = "leaderless")]
    pub(super) const fn is_lost(&self) -> bool {
        use StoreError::{Damaged, Emptied, Incomplete, LostBatch, Missing};
        matches!(
            self,
            Missing { .. } | Emptied { .. } | Incomplete { .. } | LostBatch { .. } | Damaged { .. }
        )
    }

    /// Whether this error of a read indicates corruption. `Decode` does not: the checksum was valid, so the
    /// bytes are intact and the program is reading them with the wrong types.
    pub(super) const fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::Incomplete { .. } | Self::Io { .. })
    }

    /// Whether a file could not be opened because the process or the system has run out of file descriptors.
    pub(super) fn lacks_descriptor(&self) -> bool {
        let Self::Io { cause, .. } = self else { return false };
        cause.downcast_ref().is_some_and(wal_store::is_out_of_descriptors)
    }

    /// Whether we timed out waiting for another program to release a file. This only happens on Windows.
    #[cfg(feature = "sharding")]
    pub(super) fn is_still_in_use(&self) -> bool {
        let Self::Io { cause, .. } = self else { return false };
        cause.downcast_ref().is_some_and(super::runtime::sharing::is_still_in_use)
    }

    /// Describes the corruption as `Display` does, but without the advice on what to do about it.
    pub(super) fn finding(&self) -> String {
        match self {
            Self::Damaged { path, found } => format!("{} is damaged ({found})", path.display()),
            Self::Incomplete { path } => format!("{} is missing or too short", path.display()),
            other => other.to_string(),
        }
    }

    /// Writes the error message. If the error means that the store has lost data, the message ends with
    /// `remedy`.
    pub(super) fn describe(&self, f: &mut fmt::Formatter<'_>, remedy: &str) -> fmt::Result {
        match self {
            Self::Missing { path } => write!(
                f,
                "{} does not exist. In a new cluster, create the store first. If there was a store, mount its \
                 volume. If it is lost: {remedy}",
                path.display()
            ),
            Self::Emptied { path } => {
                write!(f, "{} is empty, what it held is lost: {remedy}", path.display())
            }
            Self::Incomplete { path } => write!(
                f,
                "{} is missing or too short: was the directory copied in part? Start the node on the original \
                 directory. If that is gone, {remedy}",
                path.display()
            ),
            Self::LostBatch { path, found, acknowledged } => write!(
                f,
                "{} ends with batch {found}, but batch {acknowledged} was acknowledged. The file is damaged or an \
                 older copy: {remedy}",
                path.display()
            ),
            Self::Damaged { path, found } => {
                write!(f, "{} is damaged ({found}): {remedy}", path.display())
            }
            _ => fmt::Display::fmt(self, f),
        }
    }
}

impl core::error::Error for StoreError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Apply { error, .. } => Some(error),
            Self::Encode(error) => Some(error),
            Self::Decode(error) => Some(error),
            Self::Io { cause, .. } => Some(cause.as_ref()),
            _ => None,
        }
    }
}

impl From<EncodeError> for StoreError {
    fn from(error: EncodeError) -> Self {
        Self::Encode(error)
    }
}

impl From<DecodeError> for StoreError {
    fn from(error: DecodeError) -> Self {
        Self::Decode(error)
    }
}

impl From<StoreError> for RecoverError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Gap { log, expected, found: Some(found) } => Self::Gap { log, expected, found },
            StoreError::Gap { found: None, .. } => {
                Self::Inconsistent("a log ends before its recorded length")
            }
            StoreError::Foreign { found } => Self::Foreign { found },
            _ => Self::Unreadable,
        }
    }
}
