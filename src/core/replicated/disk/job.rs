//! The work that a replica asks of its database, and the results.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Response, Stamp};
use crate::raft::Index;
use crate::replicated::Encoded;
use crate::replicated::digest::ResponseHash;

/// Work for the database. Each job except `ReportNoRoom` has exactly one [`JobResult`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "a driver must carry out every job")]
pub enum Job {
    /// Applies the commands, and stores the stamp, in one transaction.
    Apply(EncodedBatch),
    /// Makes all batches durable.
    Sync,
    /// Appends to the files of a copy, in a temporary directory. The first job of a copy empties that directory.
    Unpack { is_first: bool, parts: Vec<FilePart> },
    /// Makes that directory durable, makes it the current one in one atomic step, and opens it.
    Install,
    /// Copies the database while writes continue, and reads the stamp of the copy.
    Checkpoint,
    /// Reads the next part of that copy.
    ReadCopy,
    /// Deletes that copy, or what a failure has left of it.
    DeleteCopy,
    /// Informs the operator that a follower waits for a copy, which does not fit on this disk.
    ReportNoRoom { needed_bytes: u64, free_bytes: u64 },
    /// Measures the database. It changes nothing, so another job may be handed out before it has finished.
    Measure,
}

impl Job {
    /// Whether the job is for the worker that copies, which runs beside the one that changes the database.
    #[must_use]
    pub const fn is_copying(&self) -> bool {
        matches!(self, Self::Checkpoint | Self::ReadCopy | Self::DeleteCopy)
    }
}

/// The result of a [`Job`]. Stamps are the raw bytes that the database has returned.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "no part of the interface")]
pub enum JobResult {
    /// One response with its hash for each command, and the digest if the batch has asked for it.
    Applied {
        responses: Vec<(Response, ResponseHash)>,
        digest: Option<u64>,
    },
    Synced,
    Unpacked,
    Installed(Option<Vec<u8>>),
    /// An `Apply`, `Sync`, `Unpack` or `Install` has failed. The node stops.
    Failed,
    Copied(Option<Vec<u8>>),
    /// `None` after the last part.
    CopyPart(Option<FilePart>),
    /// Reported even if the deletion failed, because the next copy or restart tries again.
    CopyDeleted,
    /// A checkpoint or a read has failed. The node continues.
    CopyFailed,
    Measured,
}

/// The commands of one database transaction. There may be none, because entries without a command must
/// advance the stamp too.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "no part of the interface")]
pub struct EncodedBatch {
    pub commands: Vec<(Index, Encoded)>,
    /// The active version and level for all of these commands.
    pub version: u32,
    pub level: u32,
    pub stamp: Stamp,
    /// Whether the digest of the state after this batch is needed.
    pub wants_digest: bool,
}

/// A part of the files of a copy. A path is relative, with `/` between its names.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "its bytes are versioned on disk and on the wire")]
pub enum FilePart {
    /// A directory. It precedes its content.
    Directory(String),
    /// The next bytes of a file. All parts of one file follow each other.
    File {
        path: String,
        #[serde(with = "crate::serial::bytes")]
        data: alloc::sync::Arc<[u8]>,
    },
}

impl FilePart {
    /// The most bytes of a file in one part.
    pub const MAX_BYTES: usize = 1 << 20;

    #[must_use]
    pub fn path(&self) -> &str {
        let (Self::Directory(path) | Self::File { path, .. }) = self;
        path
    }

    /// Whether the path stays inside the directory of the copy, on every system.
    #[must_use]
    pub fn is_inside(&self) -> bool {
        self.path()
            .split('/')
            .all(|name| !matches!(name, "" | "." | "..") && !name.contains(['\\', ':', '\0']))
    }
}
