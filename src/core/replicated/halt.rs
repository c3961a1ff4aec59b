//! The reasons for which a replica stops, each with its remedy.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::id::no_nodes_inside;
use crate::raft::Index;

/// Why a replica has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Halt {
    /// The cluster has switched to this version, which this node does not support.
    UnsupportedVersion(u32),
    /// The command at this index cannot be decoded, usually because its type has [changed](crate::wire::Encoding).
    UnreadableCommand(Index),
    /// The snapshot up to this index cannot be decoded, usually because the type of its parts has changed.
    UnreadableSnapshot(Index),
    /// The cluster has switched to this [level](super::Rules::level), which this node does not support.
    UnsupportedLevel(u32),
    /// The state machine has panicked in the entry at this index. The entry is never skipped: each start applies it again.
    Panicked(Index),
    /// The [archive](super#the-archive) has this many pages. They differ from those of the state or of the leader, or the snapshot
    /// covers more.
    ArchiveMismatch(u64),
    /// The disk cannot read the entry at this index, or the snapshot up to it, and the state in memory lacks it.
    Damaged(Index),
    /// A call of a state on disk has failed. Its data have the entries up to this index, and a restart continues there.
    StateFailed(Index),
    /// A state on disk lacks entries up to this index, which the log no longer has. It was deleted or replaced by an older one, or
    /// its `sync` does not make it durable.
    StateBehind(Index),
    /// A state on disk has the entry at this index, and the cluster's log does not. The stores were replaced by older ones.
    StateAhead(Index),
    /// The stamp of a state on disk is damaged, or that of another cluster.
    ForeignState,
    /// The log or the snapshot has this version, which is below [`MIN_VERSION`](super::StateMachine::MIN_VERSION).
    RetiredVersion(u32),
    /// The values of a shard that has moved into this group cannot be decoded, usually because their type has changed.
    UnreadableShard,
}

no_nodes_inside!(Halt);

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnsupportedVersion(version) => {
                write!(
                    f,
                    "the cluster runs version {version}: start a release that supports it, or raise max_version"
                )
            }
            Self::UnsupportedLevel(level) => {
                write!(f, "the cluster runs level {level}: upgrade quorate, or raise max_level")
            }
            Self::Panicked(index) => {
                write!(f, "the state machine panicked in the entry at {index}: start a corrected release")
            }
            Self::ArchiveMismatch(pages) => write!(
                f,
                "the archive of {pages} pages is incomplete or differs: make take_page deterministic, and replace this node"
            ),
            Self::Damaged(index) => {
                write!(
                    f,
                    "the store is damaged at {index}, which this node has not applied: replace the node"
                )
            }
            Self::StateFailed(index) => {
                write!(f, "the state on disk has failed after {index}: remove the cause, and start the node again")
            }
            Self::StateBehind(index) => write!(
                f,
                "the state on disk lacks entries up to {index}, which the log no longer has: replace this node, and check that `sync` is durable"
            ),
            Self::StateAhead(index) => write!(
                f,
                "the state on disk has the entry at {index}, which the cluster's log lacks: stop all nodes, and recover from this one"
            ),
            Self::ForeignState => f.write_str(
                "the stamp of the state on disk is damaged, or of another cluster: restore this node's own files, or replace it",
            ),
            Self::UnreadableCommand(index) => write!(f, "the command at {index} does not fit the type `Command`: {UNDO_CHANGE}"),
            Self::UnreadableSnapshot(index) => {
                write!(f, "the snapshot up to {index} does not fit the type `Snapshot`: {UNDO_CHANGE}")
            }
            Self::UnreadableShard => {
                write!(f, "a shard that has moved here does not fit the type `Keyed::Value`: {UNDO_CHANGE}")
            }
            Self::RetiredVersion(version) => write!(
                f,
                "the stored data have version {version}, which is below MIN_VERSION: run a release that implements it, until \
                 a later version is active and this node has saved a snapshot"
            ),
        }
    }
}

/// The remedy for a stored value that cannot be decoded.
const UNDO_CHANGE: &str = "start the release that wrote it, or undo the change of the type. Add variants at the end, and keep \
                           old names with #[serde(rename)]";

impl core::error::Error for Halt {}
