//! Why a backup, a restore or a recovery has failed.

use alloc::string::String;
use core::fmt;

use crate::config::ConfigError;
use crate::durable::RecoverError;
use crate::raft::Index;
use crate::replicated::Halt;

/// Why a backup, a restore or a recovery has failed. Its source is unchanged, and each further step returns the same error.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupFault {
    /// The replica has applied nothing since its start, so its state is not that of the cluster.
    NothingApplied,
    /// The replica has stopped, and its state may be half changed.
    Halted(Halt),
    /// The state of the replica has [differed](crate::replicated::Status::diverged) from that of others since this entry, so it may
    /// be wrong.
    Diverged(Index),
    /// A part of the snapshot does not read back as written: see [`Data`](crate::replicated::Data).
    NotEncodable,
    /// The file does not begin like a backup.
    NotABackup,
    /// A newer release has written the file, in this format.
    UnknownFormat(u32),
    /// The file ends early.
    Truncated,
    /// A checksum is wrong, or bytes follow the end. The bytes before this offset are intact.
    Damaged(u64),
    /// The backup has this [name](crate::replicated::StateMachine::APPLICATION), and the state machine has another.
    OtherApplication(String),
    /// This release cannot read or apply the state, or the pages are not those of the state.
    Incompatible(Halt),
    /// The store is not that of a [`Replica`](crate::replicated::Replica), or a read has failed. A store reports both as
    /// [`Unreadable`](crate::durable::RecoverError::Unreadable).
    ///
    /// Coordinators, orchestrators and participants are never restored, whether [on Raft](crate::on_raft) or alone. They would
    /// reuse ids, and presume outcomes that contradict the decisions they have lost.
    NotAService,
    /// The surviving node never received an entry.
    Empty,
    /// The indices cannot jump any further.
    IndexExhausted,
    /// The configuration is invalid, or does not describe a new cluster of one node.
    Setup(ConfigError),
    /// The records of the surviving store contradict each other.
    Recover(RecoverError),
    /// The [permit](super::BackupPermit) is that of another cluster, or of a replica that had applied more. This one may have
    /// restarted since.
    OtherPermit,
}

impl fmt::Display for BackupFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NothingApplied => f.write_str("this node has applied no entry yet: request the backup again"),
            Self::OtherPermit => f.write_str("the permit is that of another replica, or from before a restart: request the backup again"),
            Self::Halted(halt) => write!(f, "this node has halted, so back up another one: {halt}"),
            Self::Diverged(since) => write!(
                f,
                "the state of this node has differed from that of others since {since}: back up another node. If all \
                 refuse, stop the right one and recover from its directory"
            ),
            Self::NotEncodable => f.write_str("a part of the snapshot does not read back as written: correct its type"),
            Self::NotABackup => f.write_str("the file is not a backup, or its first bytes are damaged"),
            Self::UnknownFormat(found) => write!(f, "the backup has format {found}: use a newer release"),
            Self::Truncated => f.write_str("the backup ends early: copy it again, or use another one"),
            Self::Damaged(offset) => {
                write!(f, "the backup is damaged after byte {offset}: copy it again, or use another one")
            }
            Self::OtherApplication(found) => {
                write!(f, "the backup belongs to the application {found:?}: restore it with that one")
            }
            Self::Incompatible(halt) => write!(f, "the state is of another application or release: {halt}"),
            Self::NotAService => f.write_str(
                "the store cannot be read, or does not belong to a replicated service. If it does, check its device and \
                 try again. A coordinator, an orchestrator or a participant \
                 cannot be restored, since it could contradict its lost decisions: replace lost members instead",
            ),
            Self::Empty => f.write_str("this node never received an entry: use the disk of another one"),
            Self::IndexExhausted => f.write_str("the last index is too high to jump beyond it"),
            Self::Setup(error) => write!(f, "invalid setup: {error}"),
            Self::Recover(error) => write!(f, "the surviving store is unusable: {error}"),
        }
    }
}

impl core::error::Error for BackupFault {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Halted(halt) | Self::Incompatible(halt) => Some(halt),
            Self::Setup(error) => Some(error),
            Self::Recover(error) => Some(error),
            _ => None,
        }
    }
}
