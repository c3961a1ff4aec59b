//! The messages between replicas, and the operations in their log.

use serde::{Deserialize, Serialize};

use super::{CommandNumber, Encoded, SessionId};
use crate::id::{NodeId, no_nodes_inside};
use crate::{Payload, raft};

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Message {
    /// A message of Raft.
    Raft(raft::Message<Operation>),
    /// Asks the leader to append an operation. There is no reply: the sender finds the result in the log, or repeats the
    /// message.
    Forward(Operation),
    /// The leader supports a higher version than the active one, and asks for that of the receiver.
    AskVersion,
    /// The reply: the highest version that the sender supports.
    Supports(u32),
    /// From a node to itself: a chunk of a snapshot is durable, so the next one may be encoded.
    ChunkSaved,
}

/// The content of an entry in the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Operation {
    /// A command of the application.
    Write {
        /// The command.
        command: Encoded,
        /// Without a number, the command was requested at the leader, and this is its only entry.
        number: Option<CommandNumber>,
    },
    /// Opens a session.
    Open {
        /// The node that receives the session.
        node: NodeId,
        /// The limits are in the log, so that replicas with different configurations decide alike.
        limits: SessionLimits,
    },
    /// Ends a session.
    Close(SessionId),
    /// Advances log time.
    Advance {
        /// The time that has passed on the leader's clock since its last such entry, or since its election.
        elapsed_ms: u32,
    },
    /// Raises the version of the state machine.
    SetVersion(u32),
}

impl Operation {
    /// Whether a follower may forward this operation: a duplicate of it does no harm.
    pub(super) const fn is_repeatable(&self) -> bool {
        matches!(self, Self::Write { number: Some(_), .. } | Self::Open { .. } | Self::Close(_))
    }
}

impl Payload for Operation {
    fn size_bytes(&self) -> usize {
        match self {
            Self::Write { command, .. } => command.size_bytes(),
            _ => 0,
        }
    }
}

/// The limits of sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk and on the wire")]
pub struct SessionLimits {
    /// A session expires after this much log time without a write. Log time stands still while there is no leader.
    pub timeout_ms: u32,
    /// The most responses that a session retains. A command runs only if its number is less than this far above the
    /// acknowledged one. So later commands cannot take the place of the oldest.
    pub max_responses: u32,
    /// No client can open a session while this many are open. Nodes have 1,024 more for forwarding, so use the same
    /// limit on all nodes.
    pub max_sessions: u32,
}

no_nodes_inside!(SessionLimits, Encoded);
