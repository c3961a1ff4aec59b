//! Why a backup, a restore or a recovery has failed.

use core::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::config::ConfigError;
use crate::driver::adapter::unknown_variant;
use crate::driver::store::StoreError;
use crate::durable::RecoverError;
use crate::raft::Index;
use crate::replicated::backup::BackupFault;
use crate::replicated::{Cause, Error, Halt};

/// Why a backup, a restore or a recovery has failed. Its source is unchanged.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum BackupError {
    /// The node cannot prove that its state is current.
    Request(Error),
    /// This node is writing another backup.
    InProgress,
    /// The file for a new backup exists.
    #[non_exhaustive]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// A part of the snapshot does not read back as written: see [`Data`](crate::replicated::Data).
    NotEncodable,
    /// The file does not begin like a backup.
    NotABackup,
    /// A newer release has written the file.
    #[non_exhaustive]
    UnknownFormat {
        /// Its format.
        found: u32,
    },
    /// The file ends early.
    Truncated,
    /// A checksum is wrong, or bytes follow the end.
    #[non_exhaustive]
    Damaged {
        /// The bytes before this offset are intact.
        offset: u64,
    },
    /// The backup has another [name](crate::replicated::StateMachine::APPLICATION) than this state machine.
    #[non_exhaustive]
    OtherApplication {
        /// Its name.
        found: String,
    },
    /// This release cannot read or apply the state.
    Incompatible(Halt),
    /// The store is not that of a [`Service`](crate::driver::service::Service).
    ///
    /// Coordinators, orchestrators and participants are never restored, whether [on Raft](crate::on_raft) or alone. They would
    /// reuse ids, and presume outcomes that contradict the decisions they have lost.
    NotAService,
    /// The node never received an entry.
    Empty,
    /// The indices cannot jump any further.
    IndexExhausted,
    /// The setup is invalid, or does not describe a new cluster of one node.
    Setup(ConfigError),
    /// The records of the surviving store contradict each other.
    Recover(RecoverError),
    /// A store could not be read, created or written.
    Store(StoreError),
    /// The backup could not be read or written.
    Io(Arc<io::Error>),
    /// The state of this replica has [differed](crate::replicated::Status::diverged) from that of others, so it may be wrong.
    #[non_exhaustive]
    Diverged {
        /// The first entry at which it differed.
        since: Index,
    },
    /// A call of a [state on disk](crate::driver::service::DiskStateMachine) has failed, or its files could not be read or written.
    State(Arc<dyn core::error::Error + Send + Sync>),
}

impl BackupError {
    /// Adds `path` to the message of an I/O error.
    pub(in crate::driver) fn at(self, path: &Path) -> Self {
        match self {
            Self::Io(error) => io::Error::new(error.kind(), format!("{}: {error}", path.display())).into(),
            other => other,
        }
    }
}

impl fmt::Display for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = match self.clone() {
            Self::Request(Error::NotApplied(cause @ Cause::DamagedPage(_))) => return cause.fmt(f),
            Self::Request(Error::NotApplied(cause) | Error::Unknown(cause)) => {
                return write!(f, "the node cannot confirm that its state is current: {cause}");
            }
            Self::InProgress => {
                return f.write_str("this node is writing another backup: wait, or use another node");
            }
            Self::Exists { path } => return write!(f, "{} exists: choose a new name", path.display()),
            // Override the store's usual advice, which is to replace the node. During a disaster recovery
            // there is no cluster left to join.
            Self::Store(error) => {
                f.write_str("store: ")?;
                return error.describe(
                    f,
                    "use the disk of another node, or restore a backup. The damaged log of a service can also be salvaged",
                );
            }
            Self::Io(error) => return error.fmt(f),
            Self::State(error) => return error.fmt(f),
            Self::NotEncodable => BackupFault::NotEncodable,
            Self::NotABackup => BackupFault::NotABackup,
            Self::UnknownFormat { found } => BackupFault::UnknownFormat(found),
            Self::Truncated => BackupFault::Truncated,
            Self::Damaged { offset } => BackupFault::Damaged(offset),
            Self::OtherApplication { found } => BackupFault::OtherApplication(found),
            Self::Incompatible(halt) => BackupFault::Incompatible(halt),
            Self::NotAService => BackupFault::NotAService,
            Self::Empty => BackupFault::Empty,
            Self::IndexExhausted => BackupFault::IndexExhausted,
            Self::Setup(error) => BackupFault::Setup(error),
            Self::Recover(error) => BackupFault::Recover(error),
            Self::Diverged { since } => BackupFault::Diverged(since),
        };
        fault.fmt(f)
    }
}

impl From<BackupFault> for BackupError {
    #[warn(clippy::wildcard_enum_match_arm)]
    fn from(fault: BackupFault) -> Self {
        match fault {
            // These should not occur, because the linearizable read before a backup fails at such a node.
            // Report them as that failure.
            BackupFault::NothingApplied | BackupFault::Halted(_) | BackupFault::OtherPermit => {
                Self::Request(Error::NotApplied(Cause::Stopped))
            }
            BackupFault::NotEncodable => Self::NotEncodable,
            BackupFault::NotABackup => Self::NotABackup,
            BackupFault::UnknownFormat(found) => Self::UnknownFormat { found },
            BackupFault::Truncated => Self::Truncated,
            BackupFault::Damaged(offset) => Self::Damaged { offset },
            BackupFault::OtherApplication(found) => Self::OtherApplication { found },
            BackupFault::Incompatible(halt) => Self::Incompatible(halt),
            BackupFault::NotAService => Self::NotAService,
            BackupFault::Empty => Self::Empty,
            BackupFault::IndexExhausted => Self::IndexExhausted,
            BackupFault::Setup(error) => Self::Setup(error),
            BackupFault::Recover(error) => Self::Recover(error),
            BackupFault::Diverged(since) => Self::Diverged { since },
            _ => unknown_variant(),
        }
    }
}

impl core::error::Error for BackupError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Request(error) => Some(error),
            Self::Incompatible(halt) => Some(halt),
            Self::Setup(error) => Some(error),
            Self::Recover(error) => Some(error),
            Self::Store(error) => Some(error),
            Self::Io(error) => error.source(),
            Self::State(error) => error.source(),
            _ => None,
        }
    }
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        Self::Io(Arc::new(error))
    }
}
