//! The stamp that a database stores with each batch, and what it says about the data.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::contents::Content;
use crate::id::ClusterId;
use crate::raft::Position;
use crate::replicated::application::Application;
use crate::replicated::{Halt, Replica};
use crate::wire;

/// Part of the checksum, so that no other stored value passes for a stamp.
const PLACE: &[u8] = b"stamp";

/// Identifies the last log entry that a database has applied, and the cluster that it came from. The database
/// stores the encoded stamp, with a checksum, in the same transaction as each batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Stamp {
    pub cluster: ClusterId,
    /// The [random identity](crate::raft::Raft::cluster_identity) of the cluster, if it has one.
    pub identity: Option<u64>,
    /// The last entry in the data.
    pub last: Position,
    /// The active version after that entry.
    pub version: u32,
}

impl Stamp {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        // Ignore the result: a struct of numbers always encodes, and an incomplete stamp would fail its
        // checksum at the next start anyway.
        let _ = wire::encode_with_checksum(self, PLACE, usize::MAX, &mut bytes);
        bytes
    }

    /// # Errors
    /// The bytes are damaged, or no stamp.
    pub fn decode(bytes: &[u8]) -> Result<Self, Halt> {
        wire::decode_with_checksum(bytes, PLACE).map_err(|_| Halt::ForeignState)
    }

    /// Checks that the database with this stamp belongs to the cluster of `replica`, and has a version that
    /// it supports.
    pub(super) fn check_for<S: Application>(&self, replica: &Replica<S>) -> Result<(), Halt> {
        let raft = replica.raft();
        self.check(raft.config().cluster, raft.cluster_identity(), replica.supported_version())
    }

    /// Checks this stamp against the cluster id and identity in a store, and against the highest supported
    /// version.
    ///
    /// We make the cluster's identity durable in the store before we put it into a stamp. So if the stamp has
    /// an identity that the store lacks, the two do not belong together.
    pub(in crate::replicated) fn check(
        &self,
        cluster: ClusterId,
        identity: Option<u64>,
        supported_version: u32,
    ) -> Result<(), Halt> {
        if self.cluster != cluster || (self.identity.is_some() && self.identity != identity) {
            Err(Halt::ForeignState)
        } else if self.version > supported_version {
            Err(Halt::UnsupportedVersion(self.version))
        } else {
            Ok(())
        }
    }
}

/// Whether a database with `stamp` must be replaced by the files of the snapshot that ends at `snapshot`.
///
/// A database at or after the snapshot is kept, even if it is ahead of the log. An older one is replaced if
/// the snapshot is a copy, which has the database's files. If the snapshot is only a marker (see `disk.rs`),
/// there is nothing to replace it with, so we halt. We also halt if the stamp has the snapshot's index but
/// another term.
pub(in crate::replicated) fn needs_installation(
    stamp: Option<Stamp>,
    snapshot: Position,
    content: Content,
) -> Result<bool, Halt> {
    let last = stamp.map_or(Position::default(), |stamp| stamp.last);
    match content {
        _ if last.index == snapshot.index && last.term != snapshot.term => Err(Halt::StateAhead(last.index)),
        _ if last.index >= snapshot.index => Ok(false),
        Content::Copy(_) => Ok(true),
        Content::Marker => Err(Halt::StateBehind(snapshot.index)),
    }
}
