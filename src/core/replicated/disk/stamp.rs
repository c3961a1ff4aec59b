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

/// Names the log whose prefix is in the data. Its bytes are stored, with a checksum.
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
        // Numbers always encode, and no start would accept a part of a stamp.
        let _ = wire::encode_with_checksum(self, PLACE, usize::MAX, &mut bytes);
        bytes
    }

    /// # Errors
    /// The bytes are damaged, or no stamp.
    pub fn decode(bytes: &[u8]) -> Result<Self, Halt> {
        wire::decode_with_checksum(bytes, PLACE).map_err(|_| Halt::ForeignState)
    }

    /// Checks that `replica` may use the data.
    pub(super) fn check_for<S: Application>(&self, replica: &Replica<S>) -> Result<(), Halt> {
        let raft = replica.raft();
        self.check(raft.config().cluster, raft.cluster_identity(), replica.supported_version())
    }

    /// Checks the data against a store and a release.
    ///
    /// An identity is durable in the store before it is in a stamp. So a store without it is not the one of these data.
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

/// Whether a database with `stamp` must be replaced by the snapshot up to `snapshot`.
///
/// | the stamp is | the node |
/// |---|---|
/// | at or after the snapshot, even beyond the log | continues, and reads no files |
/// | at the index of the snapshot, with another term | halts |
/// | before a copy | installs it |
/// | before a marker | halts |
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
