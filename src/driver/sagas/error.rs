//! Why a request about a saga failed.

use core::fmt;

use super::{Refusal, Report};
use crate::id::NodeId;
use crate::retryable::Retryable;
use crate::wire::{DecodeError, EncodeError};

/// Why a request failed. It has changed nothing, except after [`Unknown`](Self::Unknown) and
/// [`NeedsOperator`](Self::NeedsOperator).
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request is not possible.
    #[error(transparent)]
    Refused(Refusal),
    /// The key names this saga, which has another name or input.
    #[error("the key {:?} names a different saga: use a new key", .0.key())]
    KeyInUse(Report),
    /// The awaited saga is stuck or paused. Resolve that, and wait again.
    #[error("an operator is needed: {0}")]
    NeedsOperator(Report),
    /// No leader of the replicated store was reached within `Setup::request_timeout`. Or this node does not lead, and does not
    /// forward requests, because the cluster runs below level 2.
    #[error(fmt = describe_not_leader)]
    NotLeader {
        /// The leader. If none is known, try again later.
        leader: Option<NodeId>,
    },
    /// Another replica has rejected this one, which takes no part. Most likely its store was lost and created again.
    #[error(
        "{peer} rejects this replica ({reason:?}): ask another node; a replica needs its first store and the \
         same nodes as the others, so replace a lost one by a joining node with a new id"
    )]
    NotRegistered {
        /// The other replica.
        peer: NodeId,
        /// Its reason.
        reason: crate::raft::Rejection,
    },
    /// [`Limits::requests`](crate::driver::Limits::requests) requests wait for their replies, or too many bytes wait for
    /// their replication, or the leader lacks a definition that this node has. Try again later.
    #[error("too many requests are waiting, or the leader lacks this definition: try again later")]
    Busy,
    /// The node has stopped. [`Sagas::join`](super::Sagas::join) returns the reason.
    #[error("the node has stopped")]
    Stopped,
    /// The node stopped, or the leader changed or was silent, before the reply. The request may have taken effect: repeat it.
    #[error("the node stopped, or the leader changed or was silent, before the reply: repeat the request")]
    Unknown,
    /// The step has no result, or none that the asking step may use.
    #[error("{step:?} has no result here: name a step that is done before")]
    NoResult {
        /// The name that was asked for.
        step: String,
    },
    /// The definition has another type for this value.
    #[error("{name:?} is not defined with {found}: use its own type")]
    WrongType {
        /// The step, or the saga for its input.
        name: String,
        /// The type that was used.
        found: &'static str,
    },
    /// A value does not read back as written.
    #[error(fmt = describe_encode)]
    Encode {
        /// Its type.
        found: &'static str,
        /// The cause.
        cause: EncodeError,
    },
    /// A stored value cannot be read: its type has changed.
    #[error("{name:?} is not stored as {found}: {cause}; give a changed type a new version of the saga")]
    Decode {
        /// The step, or the saga for its input.
        name: String,
        /// The type that was used.
        found: &'static str,
        /// The cause.
        cause: DecodeError,
    },
    /// The JSON for a result does not fit the type of its step.
    #[cfg(feature = "saga-json")]
    #[non_exhaustive]
    #[error("{step:?} returns {expected}: {problem}; give its result as the JSON of that type")]
    Json {
        /// The step.
        step: String,
        /// Its type.
        expected: &'static str,
        /// The error of the parser.
        problem: String,
    },
}

impl Retryable for Error {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Unknown | Self::NeedsOperator(_) => true,
            // These errors also come from reading a value in a `Report`, whose saga has run.
            Self::NoResult { .. } | Self::WrongType { .. } | Self::Decode { .. } => true,
            Self::NotRegistered { .. } => false,
            #[cfg(feature = "saga-json")]
            Self::Json { .. } => false,
            Self::Refused(_)
            | Self::KeyInUse(_)
            | Self::NotLeader { .. }
            | Self::Busy
            | Self::Stopped
            | Self::Encode { .. } => false,
        }
    }

    fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Refused(Refusal::Full { .. } | Refusal::Held)
                | Self::NotLeader { .. }
                | Self::Busy
                | Self::Stopped
                | Self::Unknown
        )
    }
}

fn describe_not_leader(leader: &Option<NodeId>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match leader {
        Some(leader) => write!(f, "this node does not lead: ask {leader}"),
        None => f.write_str("no leader is known: try again later"),
    }
}

fn describe_encode(found: &str, cause: &EncodeError, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match cause {
        EncodeError::Unreadable => write!(
            f,
            "{found} cannot be stored: it does not read back, or is nested too deeply; under serde's tag, \
             untagged or flatten, store an IpAddr or Uuid as a String; check other attributes and \
             Setup::encoding; in a group, upgrade all nodes"
        ),
        _ => write!(
            f,
            "{found} cannot be stored: {cause}; check its serde attributes and Setup::encoding; in a group, \
             upgrade all nodes"
        ),
    }
}
