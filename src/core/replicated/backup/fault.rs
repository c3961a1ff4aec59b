//! Why a backup, a restore or a recovery has failed.

use alloc::string::String;

use crate::config::ConfigError;
use crate::durable::RecoverError;
use crate::raft::Index;
use crate::replicated::Halt;

/// Why a backup, a restore or a recovery has failed. Its source is unchanged, and each further step returns the same error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackupFault {
    /// The replica has applied nothing since its start, so its state is not that of the cluster.
    #[error("this node has applied no entry yet: request the backup again")]
    NothingApplied,
    /// The replica has stopped, and its state may be half changed.
    #[error("this node has halted, so back up another one: {0}")]
    Halted(#[source] Halt),
    /// The state of the replica has [differed](crate::replicated::Status::diverged) from that of others since this entry, so it may
    /// be wrong.
    #[error(
        "the state of this node has differed from that of others since {0}: back up another node. If all \
         refuse, stop the right one and recover from its directory"
    )]
    Diverged(Index),
    /// A part of the snapshot does not read back as written: see [`Data`](crate::replicated::Data).
    #[error("a part of the snapshot does not read back as written: correct its type")]
    NotEncodable,
    /// The file does not begin like a backup.
    #[error("the file is not a backup, or its first bytes are damaged")]
    NotABackup,
    /// A newer release has written the file, in this format.
    #[error("the backup has format {0}: use a newer release")]
    UnknownFormat(u32),
    /// The file ends early.
    #[error("the backup ends early: copy it again, or use another one")]
    Truncated,
    /// A checksum is wrong, or bytes follow the end. The bytes before this offset are intact.
    #[error("the backup is damaged after byte {0}: copy it again, or use another one")]
    Damaged(u64),
    /// The backup has this [name](crate::replicated::StateMachine::APPLICATION), and the state machine has another.
    #[error("the backup belongs to the application {0:?}: restore it with that one")]
    OtherApplication(String),
    /// This release cannot read or apply the state, or the pages are not those of the state.
    #[error("the state is of another application or release: {0}")]
    Incompatible(#[source] Halt),
    /// The store is not that of a [`Replica`](crate::replicated::Replica), or a read has failed. A store reports both as
    /// [`Unreadable`](crate::durable::RecoverError::Unreadable).
    ///
    /// Coordinators, orchestrators and participants are never restored, whether [on Raft](crate::on_raft) or alone. They would
    /// reuse ids, and presume outcomes that contradict the decisions they have lost.
    #[error(
        "the store cannot be read, or does not belong to a replicated service. If it does, check its device \
         and try again. A coordinator, an orchestrator or a participant cannot be restored, since it could \
         contradict its lost decisions: replace lost members instead"
    )]
    NotAService,
    /// The surviving node never received an entry.
    #[error("this node never received an entry: use the disk of another one")]
    Empty,
    /// The indices cannot jump any further.
    #[error("the last index is too high to jump beyond it")]
    IndexExhausted,
    /// The configuration is invalid, or does not describe a new cluster of one node.
    #[error("invalid setup: {0}")]
    Setup(#[source] ConfigError),
    /// The records of the surviving store contradict each other.
    #[error("the surviving store is unusable: {0}")]
    Recover(#[source] RecoverError),
    /// The [permit](super::BackupPermit) is that of another cluster, or of a replica that had applied more. This one may have
    /// restarted since.
    #[error("the permit is that of another replica, or from before a restart: request the backup again")]
    OtherPermit,
}
