//! The interface between a replica and its application: requests, notices, errors and timers.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Operation;
use crate::id::{NodeId, RequestId, id, no_nodes_inside};
use crate::raft::{self, Index, MemberChange, Position, Term};

id!(
    /// A client session: the index of the entry that opened it.
    SessionId(u64), "session-"
);
no_nodes_inside!(SessionId, CommandNumber, Halt);

/// Identifies a command in a session. All attempts of a command have the same session and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "made by the client")]
pub struct CommandNumber {
    /// The session.
    pub session: SessionId,
    /// The number of the command, counted from 0. Commands may arrive in any order.
    pub number: u64,
    /// The lowest number whose response the client still needs. Commands below it no longer run, and their responses are
    /// forgotten.
    pub acknowledged: u64,
}

/// A request of the application, with commands `C` and queries `Q`. Each request with an `id` is answered once under this
/// id: as its variant says, or by [`Notice::Failed`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<C, Q> {
    /// Applies a command, through any node. Answered by [`Notice::Applied`].
    Write {
        /// Correlates the answer.
        id: RequestId,
        /// The command.
        command: C,
        /// With a number, the client may repeat the command. Such a write never fails as [`Error::NotApplied`], since this
        /// node does not know the other attempts.
        number: Option<CommandNumber>,
    },
    /// A linearizable read, through any node: it sees every write that was applied anywhere before the request. It writes
    /// nothing to the log. Answered by [`Notice::Answered`].
    Read {
        /// Correlates the answer.
        id: RequestId,
        /// The query.
        query: Q,
    },
    /// A stale read of this node's state, which may be of any age. Answered at once by [`Notice::Answered`].
    ReadLocal {
        /// Correlates the answer.
        id: RequestId,
        /// The query.
        query: Q,
    },
    /// Opens a session, through any node. Answered by [`Notice::SessionOpened`].
    OpenSession {
        /// Correlates the answer.
        id: RequestId,
    },
    /// Ends a session early. There is no answer: if the request is lost, the session expires later.
    CloseSession(SessionId),
    /// As [`raft::Request::ChangeMembers`], at the leader. Answered by [`Notice::Done`] once its first entry is committed.
    ChangeMembers {
        /// Correlates the answer.
        id: RequestId,
        /// The changes.
        changes: Vec<MemberChange>,
    },
    /// As [`raft::Request::TransferLeadership`], at the leader. Answered by [`Notice::Done`].
    TransferLeadership {
        /// Correlates the answer.
        id: RequestId,
        /// The next leader.
        to: NodeId,
    },
    /// Answered at once by [`Notice::Status`].
    Status {
        /// Correlates the answer.
        id: RequestId,
    },
}

/// A notice to the application, with responses `R` and answers `A`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<R, A> {
    /// The command of a write has run once.
    Applied {
        /// The request.
        id: RequestId,
        /// The response of the state machine.
        response: R,
    },
    /// The result of a read.
    Answered {
        /// The request.
        id: RequestId,
        /// The answer of the state machine.
        answer: A,
    },
    /// A session is open. No other request receives it.
    SessionOpened {
        /// The request.
        id: RequestId,
        /// The session. It is valid at every node.
        session: SessionId,
    },
    /// A change of the members is committed, or leadership was transferred.
    Done {
        /// The request.
        id: RequestId,
    },
    /// The answer to [`Request::Status`].
    Status {
        /// The request.
        id: RequestId,
        /// The status.
        status: Status,
    },
    /// A request has failed.
    Failed {
        /// The request.
        id: RequestId,
        /// Whether the request may have taken effect, and the cause.
        error: Error,
    },
    /// A notice of Raft for operators and for the transport: another leader, other members, a rejected message.
    Raft(raft::Notice<Operation>),
    /// A part of a snapshot, or a retained response, cannot be encoded and decoded again: see [`Data`](super::Data). Nothing
    /// is lost, but the log grows until the type is corrected.
    SnapshotFailed,
    /// This replica cannot follow the log, and has stopped as if it had crashed. Its disk is intact.
    Halted(Halt),
}

impl<R, A> Notice<R, A> {
    /// The request that this notice answers.
    pub const fn request(&self) -> Option<RequestId> {
        match self {
            Self::Applied { id, .. }
            | Self::Answered { id, .. }
            | Self::SessionOpened { id, .. }
            | Self::Done { id }
            | Self::Status { id, .. }
            | Self::Failed { id, .. } => Some(*id),
            Self::Raft(_) | Self::SnapshotFailed | Self::Halted(_) => None,
        }
    }
}

/// One replica's view of the cluster, for operators. It may be out of date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub struct Status {
    /// The current term.
    pub term: Term,
    /// Its leader, if known.
    pub leader: Option<NodeId>,
    /// The last applied entry.
    pub applied: Position,
    /// The last index of the latest snapshot; 0 without one.
    pub snapshot: Index,
    /// The number of snapshots that were saved since the start.
    pub snapshots_saved: u64,
    /// The number of snapshots that were restored since the start.
    pub snapshots_restored: u64,
    /// The [version](super::StateMachine::set_version) of the state machine.
    pub version: u32,
    /// The number of open sessions.
    pub sessions: usize,
    /// The number of unanswered requests at this node.
    pub pending: usize,
}

/// How a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "a client must handle both")]
pub enum Error {
    /// The request has not changed the state machine, and never will. It may be repeated.
    NotApplied(Cause),
    /// The request may have taken effect, or may still do so. Repeat a write only under the same [`CommandNumber`].
    Unknown(Cause),
}

/// Why a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Cause {
    /// There was no result within [`request_timeout`](super::Config::request_timeout).
    TimedOut,
    /// Backpressure: too many requests or bytes are pending at this node.
    Full,
    /// Raft has refused the request.
    Refused(raft::Refusal),
    /// Another leader's entry was committed in place of the request's only entry.
    Replaced,
    /// The command cannot be encoded and decoded again: see [`Data`](super::Data).
    NotEncodable,
    /// The command needs this [version](super::StateMachine::version_of), which is not active yet.
    NeedsVersion(u32),
    /// The session has expired, was closed, or never existed.
    SessionExpired,
    /// The session retains [`max_responses`](super::SessionLimits::max_responses). This attempt did not run.
    SessionFull,
    /// The client has acknowledged this number before.
    Acknowledged,
    /// [`max_sessions`](super::SessionLimits::max_sessions) are open.
    TooManySessions,
    /// The node has stopped.
    Stopped,
}

/// Why a replica has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Halt {
    /// The cluster has switched to this version, which this node does not support.
    UnsupportedVersion(u32),
    /// The command at this index cannot be decoded.
    UnreadableCommand(Index),
    /// The snapshot up to this index cannot be decoded.
    UnreadableSnapshot(Index),
}

/// The timers of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// A timer of Raft.
    Raft(raft::Timer),
    /// Pending requests are repeated, or time out.
    Retry,
    /// The leader advances log time, and asks the members for their versions.
    Clock,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotApplied(cause) => write!(f, "not applied: {cause}"),
            Self::Unknown(cause) => write!(f, "outcome unknown: {cause}"),
        }
    }
}

impl core::error::Error for Error {}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TimedOut => "no result within request_timeout: check that this node reaches a majority",
            Self::Full => "max_pending_requests or max_pending_bytes is reached: try again later",
            Self::Refused(refusal) => return refusal.fmt(f),
            Self::Replaced => "the leader changed, and another entry was committed instead: try again",
            Self::NotEncodable => {
                "the command cannot be encoded and decoded: avoid serde's untagged, flatten and skip_serializing_if"
            }
            Self::NeedsVersion(version) => {
                return write!(f, "the command needs version {version}: upgrade all members first");
            }
            Self::SessionExpired => {
                "the session has expired or is unknown, and an earlier attempt may have run: open a new session"
            }
            Self::SessionFull => {
                "the session has reached max_responses: acknowledge some, and send the same number again"
            }
            Self::Acknowledged => "this number was acknowledged, so its response is gone: use a new number",
            Self::TooManySessions => "max_sessions are open: close some, or wait until they expire",
            Self::Stopped => "the node has stopped: use another node",
        })
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnsupportedVersion(version) => {
                write!(
                    f,
                    "the cluster runs version {version}: start a release that supports it, or raise max_version"
                )
            }
            Self::UnreadableCommand(index) => {
                write!(f, "the command at {index} cannot be decoded: start the release that wrote it")
            }
            Self::UnreadableSnapshot(index) => {
                write!(f, "the snapshot up to {index} cannot be decoded: start the release that wrote it")
            }
        }
    }
}

impl core::error::Error for Halt {}
