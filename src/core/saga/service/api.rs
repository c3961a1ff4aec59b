//! The API between a service and its application: reports from the application and notices to it.

use core::fmt;

use crate::id::NodeId;
use crate::saga::{IdempotencyKey, TaskId};

/// A report from the application about one key. The reply is one [`Notice::Accepted`] or [`Notice::Refused`].
///
/// The application may report done, refused and undone without being asked, for example when an operator acted by hand.
/// It may not while it works on the opposite action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request {
    /// The key has its effect. Final until an undo.
    Done {
        /// The key.
        key: IdempotencyKey,
    },
    /// The key has no effect and never will have one.
    Refused {
        /// The key.
        key: IdempotencyKey,
    },
    /// The key has no effect any more and never will have one.
    Undone {
        /// The key.
        key: IdempotencyKey,
    },
    /// The attempt to do or undo the key failed, or its result is unknown. The orchestrator is told to try again later.
    Failed {
        /// The key.
        key: IdempotencyKey,
    },
}

impl Request {
    /// The key.
    #[must_use]
    pub const fn key(&self) -> IdempotencyKey {
        match self {
            Self::Done { key } | Self::Refused { key } | Self::Undone { key } | Self::Failed { key } => *key,
        }
    }
}

/// A notice to the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<D> {
    /// Do this task, unless it is already done. Report [`Request::Done`], [`Request::Refused`] or [`Request::Failed`].
    /// May be repeated after a crash, if no result was reported.
    Do {
        /// The idempotency key: do the task once for each key.
        key: IdempotencyKey,
        /// The task.
        task: TaskId,
        /// The input of the saga.
        input: D,
    },
    /// Undo this task, if it was done, and never do it again. Report [`Request::Undone`] or [`Request::Failed`]. May be
    /// repeated after a crash, if no result was reported.
    Undo {
        /// The key.
        key: IdempotencyKey,
        /// The task to undo.
        task: TaskId,
        /// The input of the saga.
        input: D,
    },
    /// The report about the key was accepted and is durable.
    Accepted {
        /// The key.
        key: IdempotencyKey,
    },
    /// The report about the key was refused; the state is unchanged.
    Refused {
        /// The key.
        key: IdempotencyKey,
        /// The reason.
        reason: Refusal,
    },
    /// A peer sent an invalid or outdated message. It was dropped, and no key has changed. The state is
    /// unchanged, with one exception: if a call that is rejected with `Rejection::Forgotten` has a later
    /// epoch, the service still records that epoch for its orchestrator.
    Rejected {
        /// The peer.
        from: NodeId,
        /// The reason.
        reason: Rejection,
    },
}

/// Why a report was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Refusal {
    /// The application still works on the opposite action for this key.
    InProgress,
    /// It contradicts an earlier report about the key.
    Contradiction,
    /// The application is not working on the key, so it cannot have failed.
    NotInProgress,
    /// The orchestrator has forgotten the saga.
    Forgotten,
    /// `max_keys` keys, or `max_owners` orchestrators, are retained.
    Full,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InProgress => {
                "the application still works on the opposite action for this key: report its result first"
            }
            Self::Contradiction => "contradicts an earlier report about the key",
            Self::NotInProgress => "the application is not working on this key",
            Self::Forgotten => "the orchestrator has forgotten the saga",
            Self::Full => "max_keys or max_owners is reached: raise it, or try again later",
        })
    }
}

impl core::error::Error for Refusal {}

/// Why a message was rejected: no correct peer sends it, or it is outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Rejection {
    /// Not a call.
    Misdirected,
    /// The sender does not own the key of the call, or is this node itself.
    NotTheOwner,
    /// The call names a saga below its own low watermark.
    Malformed,
    /// The call names a saga that its orchestrator has forgotten since.
    Forgotten,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Misdirected => "not a call",
            Self::NotTheOwner => "a call for a key that the sender does not own",
            Self::Malformed => "a call for a saga below its own low watermark",
            Self::Forgotten => "a call for a forgotten saga",
        })
    }
}

impl core::error::Error for Rejection {}
