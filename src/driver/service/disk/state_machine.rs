//! The trait that an application with a database implements.

use std::path::Path;

use crate::internal::versions::SERVICE_LEVEL;
use crate::raft::Index;
use crate::replicated::Data;
#[cfg(doc)]
use crate::replicated::StateMachine;
use crate::wire::Encoding;

/// The result of a call of a [`DiskStateMachine`]. The operator reads the text of its error.
pub type Fallible<T = ()> = Result<T, Box<dyn core::error::Error + Send + Sync>>;

/// The committed commands of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch<C> {
    /// The commands in order, each with its index in the log. There are at most 1,024, or about 1 MiB, and there may be none.
    ///
    /// Indices never repeat, also not after a restore. So derive ids from them.
    pub commands: Vec<(Index, C)>,
    /// Opaque bytes that name the last entry in the data. Store them in the same transaction, in place of the earlier stamp.
    pub stamp: Vec<u8>,
    /// The active [version](StateMachine::set_version) for these commands.
    pub version: u32,
    /// The active [level](crate::replicated::Rules::level) of this library for these commands. All replicas see the same one.
    pub level: u32,
}

impl<C> Batch<C> {
    /// A batch at the highest level, for a test of your own.
    #[must_use]
    pub const fn new(commands: Vec<(Index, C)>, stamp: Vec<u8>, version: u32) -> Self {
        Self { commands, stamp, version, level: SERVICE_LEVEL }
    }
}

/// The state of a replicated service, as a database in a directory. A [`DiskService`](super::DiskService) runs it, or a
/// [`DiskReplica`](super::DiskReplica) in your own event loop.
///
/// Calls may do I/O, and may take time. But all replicas must reach the same data:
///
/// - **An error that follows from the data is a response**: a violated constraint, an overflow, a wrong type. Return `Err` only for
///   what concerns this node alone, such as a failed or full disk. An `Err` or a panic stops the node, and its next start repeats
///   the batch. So a command that fails everywhere stops every node, until you start a corrected release.
/// - **Results must not depend on how commands are batched.** One node may apply three commands in one
///   transaction, and another node in three. A deferred foreign key is checked at commit, so it could pass at
///   the first node and fail at the second. Likewise, `OR ROLLBACK` would undo the other commands in the batch.
/// - **Commands must be deterministic.** Use no clock, no random number, and no order that the data do not
///   define, such as that of a `LIMIT` without `ORDER BY`. Put times and random values into the command.
/// - **Keep all state in the database files.** Temporary tables and connection settings, such as `PRAGMA
///   foreign_keys`, are lost at a restart, and are missing from a copy. So make such settings in `open`,
///   identically on all nodes, and store a counter or a running hash in the database, not in your type.
/// - **Only `apply` changes the data.** Any other write exists at one node only, so open the connections for
///   queries read-only.
/// - **A change of the schema is a command**, with a new [version](Self::version_of). If `open` ran
///   migrations, each node would migrate at a different log entry, and a copy could bring the new schema to
///   an old release. So let `open` create only the initial schema, and only if there is no stamp. That can
///   happen twice before the first batch.
/// - **Deletions must shrink the files, or raise [`reusable_bytes`](Self::reusable_bytes).** The [quota](crate::replicated#the-quota)
///   counts their size.
///
/// [`docs/guides/disk.md`] replicates SQLite. `testing::check_disk_state` tests an implementation.
///
#[cfg_attr(feature = "manual", doc = "[`docs/guides/disk.md`]: crate::manual::disk")]
pub trait DiskStateMachine: Sized + Send + 'static {
    /// A change of the data.
    type Command: Data;
    /// The result of a command. Sessions retain it for retries.
    type Response: Data + 'static;
    /// What queries and checkpoints need to read the data, beside the writes: a path, a pool, or a shared handle. It must see
    /// each batch from the moment that `apply` returns.
    type Reader: Send + Sync + 'static;
    /// Arguments of [`open`](Self::open). They may differ between nodes, so they must not change what `apply` does.
    type Options: Send + Sync + 'static;

    /// As [`StateMachine::VERSION`]. The active one is [`Batch::version`].
    const VERSION: u32 = 0;
    /// As [`StateMachine::MIN_VERSION`]. No batch has a command of an older version. The database itself may be older.
    const MIN_VERSION: u32 = 0;
    /// The format of new commands and responses. Stored values are read in the format that they have.
    ///
    /// [`Encoding`] lists the types that each format can read. The default cannot read a `serde_json::Value`.
    const ENCODING: Encoding = Encoding::Checked;
    /// The name of your application, which keeps another one from opening its data. See [`StateMachine::APPLICATION`].
    const APPLICATION: &'static str = "";

    /// Opens the database in `directory`, or creates it if that is empty. Returns it with a reader, and with the stamp of its last
    /// batch. A new database has none.
    ///
    /// Keep all files inside `directory`, as plain files and directories. The library also opens copies, while the current database
    /// is open. Dropping both values must close the database.
    ///
    /// # Errors
    /// The node does not start, or stops.
    fn open(directory: &Path, options: &Self::Options) -> Fallible<(Self, Self::Reader, Option<Vec<u8>>)>;

    /// Applies the commands, and stores the stamp, **in one transaction**. Returns one response for each command.
    ///
    /// The transaction need not be durable yet. After a crash, the data must be those of some earlier batch, with its stamp.
    ///
    /// # Errors
    /// The node stops. The transaction may or may not have committed: the stamp will tell.
    fn apply(&mut self, batch: Batch<Self::Command>) -> Fallible<Vec<Self::Response>>;

    /// Makes all batches durable, also across a power cut. The node then discards their entries from its log.
    ///
    /// A node without room also calls it about every 16 s. So this is the place to return free space to the file system.
    ///
    /// # Errors
    /// The node stops.
    fn sync(&mut self) -> Fallible;

    /// Writes a copy of the data, with their stamp, into the empty `directory`, so that [`open`](Self::open) accepts it.
    ///
    /// It runs on another thread, while batches are applied. So read everything in one transaction. The copy need not be durable.
    /// A node makes one only for a backup, or for a follower that needs entries which the log no longer has. One of each may run
    /// at the same time: a follower waits for no backup, whose reader could stall.
    ///
    /// # Errors
    /// The backup fails, or the node tries again later. It does not stop.
    fn checkpoint(reader: &Self::Reader, directory: &Path) -> Fallible;

    /// As [`StateMachine::version_of`].
    fn version_of(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// As [`StateMachine::may_grow`].
    fn may_grow(command: &Self::Command) -> bool {
        let _ = command;
        true
    }

    /// As [`StateMachine::digest`]. It is called about once a second while there are writes, and the next batch waits for it. So
    /// for large data, update a hash in each transaction.
    ///
    /// With the default, the replicas compare the responses since their previous comparison. A node skips the
    /// comparison that its restart interrupts. One that a majority has contradicted must be replaced, because later responses prove nothing about its data.
    ///
    /// # Errors
    /// The node stops.
    fn digest(&mut self) -> Fallible<Option<u64>> {
        Ok(None)
    }

    /// The bytes of the files that later batches will reuse, and that a [`checkpoint`](Self::checkpoint) omits, such as free pages.
    /// The quota counts them once, and all others three times. So deletions make room even if the files never shrink.
    ///
    /// It is called up to ten times a second, between batches. If the number is costly, compute it in `open` and in
    /// [`sync`](Self::sync).
    ///
    /// # Errors
    /// The node continues, and counts no byte as reusable.
    fn reusable_bytes(&self) -> Fallible<u64> {
        Ok(0)
    }
}
