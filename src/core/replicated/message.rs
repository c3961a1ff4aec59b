//! The messages between replicas, and the operations in their log.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{CommandNumber, Encoded, SessionId};
use crate::Payload;
use crate::id::{NodeId, no_nodes_inside};
use crate::raft::{self, Index};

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
    /// What release 0.1.4 sends for [`SupportsVersion`](Self::SupportsVersion) if it does not know our capabilities.
    Supports(u32),
    /// From a node to itself: a chunk of a snapshot is durable, so the next one may be encoded.
    ChunkSaved,
    /// The highest [level](Rules::level) that the sender supports. Only a leader that has asked for it receives it.
    SupportsLevel(u32),
    /// A message of Raft with a snapshot that a node of level 0 could store, but not restore.
    Snapshot(raft::Message<Operation>),
    /// From a node to itself: entries or reads have exceeded the budget of a step.
    Continue,
    /// The bytes of commands for which the sender's disk has room: see the [quota](super#the-quota). Nodes send it only while one of
    /// them has little room.
    Room(u64),
    /// A message of Raft with a snapshot that covers pages of the [archive](super#the-archive).
    CoveringSnapshot {
        /// The number of pages that the receiver needs first.
        pages: u64,
        /// The message.
        message: raft::Message<Operation>,
    },
    /// Asks for the pages from this byte on.
    FetchPages(PageOffset),
    /// The reply.
    Pages {
        /// The first byte.
        start: PageOffset,
        /// Consecutive pages. Each hash covers the whole page, and all before it.
        #[cfg_attr(feature = "check", permute(skip))]
        pages: Vec<raft::Chunk>,
        /// Whether the last page continues in the next message.
        is_cut: bool,
    },
    /// The reply to [`AskVersion`](Self::AskVersion): the highest version that the sender supports.
    SupportsVersion(u32),
    /// A message of Raft with a snapshot that a node below [level](Rules::level) 2 could store, but not restore.
    LeveledSnapshot {
        /// The active level at the sender.
        level: u32,
        /// The number of pages of the [archive](super#the-archive) that the receiver needs first.
        pages: u64,
        /// The message.
        message: raft::Message<Operation>,
    },
    /// The [digests](super::StateMachine::digest) of two replicas differ, so the sender asks for that of the receiver.
    DisputeDigest {
        /// The index of the [`TakeDigest`](Operation::TakeDigest).
        index: Index,
        /// The sender's digest there.
        digest: u64,
    },
    /// The reply, if the sender has a digest for that entry.
    ReportDigest {
        /// The index of the [`TakeDigest`](Operation::TakeDigest).
        index: Index,
        /// The sender's digest there.
        digest: u64,
    },
    /// The sender has no digest for a disputed entry, so it asks the leader for another [`TakeDigest`](Operation::TakeDigest).
    AskComparison,
}

impl Message {
    /// The message of Raft inside, if there is one.
    pub(crate) const fn of_raft(&self) -> Option<&raft::Message<Operation>> {
        match self {
            Self::Raft(message)
            | Self::Snapshot(message)
            | Self::CoveringSnapshot { message, .. }
            | Self::LeveledSnapshot { message, .. } => Some(message),
            _ => None,
        }
    }
}

/// A byte of the [archive](super#the-archive).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct PageOffset {
    /// The number of its page.
    pub page: u64,
    /// Its offset in that page.
    pub byte: u64,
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
    /// Raises the level, or changes the limits of responses. This operation and the following ones need level 1.
    SetRules(Rules),
    /// See [`Request::ReleaseSession`](super::Request::ReleaseSession).
    Release(SessionId),
    /// Each replica computes the [digest](super::StateMachine::digest) of its state.
    TakeDigest,
    /// Each replica compares its digest with that of the leader.
    CompareDigest {
        /// The leader.
        node: NodeId,
        /// The index of the [`TakeDigest`](Self::TakeDigest).
        index: Index,
        /// The leader's digest there.
        digest: u64,
    },
    /// Raises the level from below 2 to 2 or more. This operation needs level 2.
    Upgrade {
        /// The new rules.
        rules: Rules,
        /// The cluster's [id offset](super::ActiveLevel::id_offset). Only the first such entry sets it.
        id_offset: u64,
    },
}

impl Operation {
    /// Whether a duplicate of this operation in the log does no harm. Followers may forward only such
    /// operations, because the network can duplicate a message.
    pub(super) const fn is_repeatable(&self) -> bool {
        matches!(
            self,
            Self::Write { number: Some(_), .. } | Self::Open { .. } | Self::Close(_) | Self::Release(_)
        )
    }

    /// The level that introduced this operation.
    pub(super) const fn level(&self) -> u32 {
        match self {
            Self::Write { .. }
            | Self::Open { .. }
            | Self::Close(_)
            | Self::Advance { .. }
            | Self::SetVersion(_) => 0,
            Self::SetRules(rules) if rules.level > 1 => rules.level,
            Self::SetRules(_) | Self::Release(_) | Self::TakeDigest | Self::CompareDigest { .. } => 1,
            Self::Upgrade { .. } => 2,
        }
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

/// The rules by which this library applies the log. They are in the log, so all replicas change them at the same entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Rules {
    /// The version of this library's own operations and snapshots. A cluster begins at level 0, and the leader raises the
    /// level once all members support it. Level 1 adds limits of responses, released sessions, digests and other encodings.
    /// Level 2 adds the [id offset](super::ActiveLevel::id_offset), and [notifies](super::StateMachine::set_level) the state machine.
    /// Level 3 adds the [checksums](crate::wire::Encoding::Checked) of values, and the [comparison](super#divergence) of responses.
    pub level: u32,
    /// The leader's [`max_response_bytes`](super::Config::max_response_bytes).
    pub max_response_bytes: u64,
    /// The leader's [`max_session_bytes`](super::Config::max_session_bytes).
    pub max_session_bytes: u64,
}

no_nodes_inside!(PageOffset, Rules, SessionLimits, Encoded);
