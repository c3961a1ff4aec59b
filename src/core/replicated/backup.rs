//! Backup and restore of a replicated service, and disaster recovery from one surviving disk, over any store.
//!
//! Each task is a machine without I/O. Call its `next_step` in a loop, and carry out what it returns.
//!
//! | task | machine | reads | writes |
//! |---|---|---|---|
//! | back up | [`BackupWriter`] | a running [`Replica`](super::Replica) | the bytes of a file |
//! | verify | [`BackupVerifier`] | those bytes | |
//! | restore | [`Restoration::from_backup`] | those bytes | the records of a new store |
//! | recover | [`Restoration::from_survivor`] | the store of a stopped node | the records of a new store |
//!
//! A restore and a recovery found a [new cluster](NewCluster). [`docs/embed/backups.md`] has the whole program. `driver::service` runs
//! the same machines, so each side reads the backups of the other.
//!
//! [`docs/embed/backups.md`]: ../../../quorate/manual/backups/index.html

// | file | concern |
// |---|---|
// | `backup/format.rs` | the bytes of a backup |
// | `backup/writer.rs` | a replica writes a backup |
// | `backup/survivor.rs` | the state on the disk of a stopped node |
// | `backup/sources.rs` | which source is the newest |
// | `backup/restoration.rs` | a state is rebuilt from either source |
// | `backup/founder.rs` | that state founds a new cluster |
// | `backup/loading.rs` | a state is rebuilt in memory alone, for a group of shards |
// | `backup/disk.rs` | the same tasks for a state on disk |
// | `backup/fault.rs` | errors |

pub(crate) mod disk;
mod fault;
mod format;
pub(crate) mod founder;
#[cfg(feature = "sharding")]
pub(crate) mod loading;
mod restoration;
pub(crate) mod sources;
mod survivor;
mod writer;

use alloc::string::String;
use core::fmt;

use super::Operation;
use crate::Run;
use crate::durable::{Identity, Record};
use crate::raft::{Cell, Entry, Index, Position};

pub use super::health::Progress;
pub use fault::BackupFault;
pub use format::BackupVerifier;
pub use founder::{NewCluster, Restored};
pub use restoration::{Restoration, RestorationStep};
pub use sources::{NewerSource, RecoveryPlan, RecoverySource, SourceVerdict};
pub use writer::{BackupStep, BackupWriter};

type StoreRecord = Record<Cell, Entry<Operation>>;

/// The description of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The node that wrote it.
    pub source: Identity,
    /// The [name](super::StateMachine::APPLICATION) of its state machine.
    pub application: String,
    /// The last entry that it contains.
    pub last: Position,
    /// The active [version](super::StateMachine::set_version) of the state machine.
    pub version: u32,
    /// When it began, by the clock of its node.
    pub unix_seconds: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The checksum of the file. It detects damage, not attacks.
    pub checksum: u64,
}

/// What a backup, a restore or a recovery is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// It reads a backup or a snapshot. Progress is in bytes.
    Reading,
    /// It applies the log of a surviving disk. Progress is in entries.
    Replaying,
    /// It writes a backup or a new store. Progress is in bytes.
    Writing,
}

/// What a backup or a surviving disk contains, in this order.
enum Item {
    Header(format::Header),
    Chunk(Run<u8>),
    SnapshotEnd,
    Entry(Index, Entry<Operation>),
    StateEnd,
    Page(Run<u8>),
    End,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reading => "bytes read",
            Self::Replaying => "entries applied",
            Self::Writing => "bytes written",
        })
    }
}
