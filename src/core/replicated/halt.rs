//! The reasons for which a replica stops, each with its remedy.

use serde::{Deserialize, Serialize};

use crate::id::no_nodes_inside;
use crate::raft::Index;

/// Why a replica has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Halt {
    /// The cluster has switched to this version, which this node does not support.
    #[error("the cluster runs version {0}: start a release that supports it, or raise max_version")]
    UnsupportedVersion(u32),
    /// The command at this index cannot be decoded, usually because its type has [changed](crate::wire::Encoding).
    #[error("the command at {0} does not fit the type `Command`: {UNDO_CHANGE}")]
    UnreadableCommand(Index),
    /// The snapshot up to this index cannot be decoded, usually because the type of its parts has changed.
    #[error("the snapshot up to {0} does not fit the type `Snapshot`: {UNDO_CHANGE}")]
    UnreadableSnapshot(Index),
    /// The cluster has switched to this [level](super::Rules::level), which this node does not support.
    #[error("the cluster runs level {0}: upgrade quorate, or raise max_level")]
    UnsupportedLevel(u32),
    /// The state machine has panicked in the entry at this index. The entry is never skipped: each start applies it again.
    #[error("the state machine panicked in the entry at {0}: start a corrected release")]
    Panicked(Index),
    /// The [archive](super#the-archive) has this many pages. They differ from those of the state or of the leader, or the snapshot
    /// covers more.
    #[error(
        "the archive of {0} pages is incomplete or differs: make take_page deterministic, and replace this \
         node"
    )]
    ArchiveMismatch(u64),
    /// The disk cannot read the entry at this index, or the snapshot up to it, and the state in memory lacks it.
    #[error("the store is damaged at {0}, which this node has not applied: replace the node")]
    Damaged(Index),
    /// A call of a state on disk has failed. Its data have the entries up to this index, and a restart continues there.
    #[error("the state on disk has failed after {0}: remove the cause, and start the node again")]
    StateFailed(Index),
    /// A state on disk lacks entries up to this index, which the log no longer has. It was deleted or replaced by an older one, or
    /// its `sync` does not make it durable.
    #[error(
        "the state on disk lacks entries up to {0}, which the log no longer has: replace this node, and \
         check that `sync` is durable"
    )]
    StateBehind(Index),
    /// A state on disk has the entry at this index, and the cluster's log does not. The stores were replaced by older ones.
    #[error(
        "the state on disk has the entry at {0}, which the cluster's log lacks: stop all nodes, and recover \
         from this one"
    )]
    StateAhead(Index),
    /// The stamp of a state on disk is damaged, or that of another cluster.
    #[error(
        "the stamp of the state on disk is damaged, or of another cluster: restore this node's own files, or \
         replace it"
    )]
    ForeignState,
    /// The log or the snapshot has this version, which is below [`MIN_VERSION`](super::StateMachine::MIN_VERSION).
    #[error(
        "the stored data have version {0}, which is below MIN_VERSION: run a release that implements it, \
         until a later version is active and this node has saved a snapshot"
    )]
    RetiredVersion(u32),
    /// The values of a shard that has moved into this group cannot be decoded, usually because their type has changed.
    #[error("a shard that has moved here does not fit the type `Keyed::Value`: {UNDO_CHANGE}")]
    UnreadableShard,
}

no_nodes_inside!(Halt);

/// The remedy for a stored value that cannot be decoded.
const UNDO_CHANGE: &str = "start the release that wrote it, or undo the change of the type. Add variants at the end, and keep \
                           old names with #[serde(rename)]";
