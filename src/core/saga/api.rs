//! The API of an orchestrator: requests from the application, notices to it, and timers.

use core::fmt;

use super::{Action, Answer, Call, Cause, DefinitionId, Epoch, SagaId, StepId, Version};
use crate::id::{NodeId, RequestId};

/// The timers of an orchestrator. Their number is bounded, as sagas and their steps are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// The attempt at a step timed out, or its next attempt is due.
    Step {
        /// The saga.
        saga: SagaId,
        /// The step.
        step: StepId,
    },
    /// The deadline of a saga passed.
    Deadline {
        /// The saga.
        saga: SagaId,
    },
}

/// A request from the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<D> {
    /// Begins a saga. The reply is one [`Notice::Accepted`] or [`Notice::Refused`] with the same `id`, as for all
    /// requests except [`Request::Answer`]. Idempotent: an identical request is accepted again and has no further
    /// effect.
    Begin {
        /// Correlates the reply.
        id: RequestId,
        /// The id of the saga. Never reused. Ids at or below a forgotten one are refused, so choose ascending ids.
        saga: SagaId,
        /// The definition to run.
        definition: DefinitionId,
        /// The version of the definition.
        version: Version,
        /// The input for every step.
        input: D,
    },
    /// Cancels a saga and compensates it, unless its pivot has begun.
    Cancel {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        saga: SagaId,
    },
    /// An operator's resolution for a stuck step.
    Resolve {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        saga: SagaId,
        /// The step.
        step: StepId,
        /// The resolution.
        resolution: Resolution,
    },
    /// Forgets a saga that has ended, once the application has processed its end.
    Forget {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        saga: SagaId,
    },
    /// The answer to a [`Notice::Call`], from the application as the service of the orchestrator's own node. Gets no
    /// reply.
    Answer(Answer),
}

impl<D> Request<D> {
    /// The id that correlates the reply, if there is one.
    #[must_use]
    pub const fn id(&self) -> Option<RequestId> {
        match self {
            Self::Begin { id, .. }
            | Self::Cancel { id, .. }
            | Self::Resolve { id, .. }
            | Self::Forget { id, .. } => Some(*id),
            Self::Answer(_) => None,
        }
    }
}

/// What an operator found out, or did, about a stuck step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Resolution {
    /// The obstacle is gone: try again, with the full number of attempts.
    Retry,
    /// The attempted action has happened, by hand or after all: the step is done or, if it was to be undone, undone.
    Succeeded,
    /// The step has no effect and never will have one; its service must know this too. Valid only for a pivot: the saga
    /// is compensated.
    WithoutEffect,
}

/// How a saga ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "completed or compensated: there is no third end")]
pub enum End {
    /// Every step is done.
    Completed,
    /// No step has an effect.
    Compensated {
        /// Why it was compensated.
        cause: Cause,
    },
}

/// A notice to the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<D> {
    /// The change that request `id` asked for is durable.
    Accepted {
        /// The request.
        id: RequestId,
    },
    /// The request `id` was refused; the state is unchanged.
    Refused {
        /// The request.
        id: RequestId,
        /// The reason, and the remedy.
        reason: RequestRefusal,
    },
    /// A call for a step whose service is the orchestrator's own node. The application carries it out as any service
    /// would, and replies with [`Request::Answer`].
    Call(Call<D>),
    /// The compensation of a saga began. A crash can lose this notice, and it is not repeated.
    CompensationStarted {
        /// The saga.
        saga: SagaId,
        /// The cause.
        cause: Cause,
    },
    /// A step is stuck and needs an operator: [`Request::Resolve`]. Repeated after a restart.
    Stuck {
        /// The saga.
        saga: SagaId,
        /// The step.
        step: StepId,
        /// The action that failed: doing or undoing the step.
        action: Action,
    },
    /// The saga has ended. Repeated after each restart until the application sends [`Request::Forget`].
    Ended {
        /// The saga.
        saga: SagaId,
        /// The result.
        end: End,
    },
    /// The definition of the saga is not configured, or its fingerprint has changed. The saga is paused, and continues
    /// after a restart with the original definition.
    DefinitionMissing {
        /// The saga.
        saga: SagaId,
        /// The missing definition.
        definition: DefinitionId,
        /// Its version.
        version: Version,
    },
    /// Another executor runs these sagas in a later epoch. This one stops.
    Superseded {
        /// The later epoch.
        epoch: Epoch,
    },
    /// A service (or the application as one) sent an invalid answer. It was dropped; the state is unchanged.
    Rejected {
        /// The service.
        from: NodeId,
        /// The reason.
        reason: Rejection,
    },
}

/// Why an orchestrator, or a participant of a choreography, refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum RequestRefusal {
    /// `max_sagas` sagas are retained: forget ended ones, or try again later. A participant counts from the oldest saga
    /// that it began and that is not forgotten.
    Full,
    /// The input is too large.
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// The definition is not configured in that version, or not with the fingerprint with which the saga began.
    UnknownDefinition,
    /// A saga with this id was begun with another definition or input.
    Exists,
    /// The id is at or below a forgotten one; for a participant, at or below any that it began. Choose a higher id.
    IdTooLow,
    /// No saga has this id.
    UnknownSaga,
    /// The saga's pivot has begun (for a participant: is done), or the saga is completed: it can no longer be
    /// compensated.
    TooLate,
    /// The step is not stuck, or not at this participant.
    NotStuck,
    /// The resolution is not possible for this step. Only a pivot that is being done can be resolved as without effect.
    InvalidResolution,
    /// The saga has not ended.
    Running,
    /// Another orchestrator runs these sagas in a later epoch: send the request to that one.
    Superseded {
        /// The later epoch.
        epoch: Epoch,
    },
    /// The input does not [read back as written](crate::machine::Context::can_encode).
    Unreadable,
}

impl fmt::Display for RequestRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooLarge { limit } => return write!(f, "too large: the limit is {limit} bytes"),
            Self::Superseded { epoch } => {
                return write!(f, "superseded by an executor of {epoch}: send the request there");
            }
            Self::Full => "max_sagas is reached: forget ended sagas, or try again later",
            Self::UnknownDefinition => {
                "the saga's definition is not configured with that version and fingerprint"
            }
            Self::Exists => "a saga with this id was begun with another definition or input",
            Self::IdTooLow => "the saga's id is at or below an earlier one: choose a higher id",
            Self::UnknownSaga => "no saga has this id",
            Self::TooLate => "the saga's pivot has begun, or the saga is completed: too late to cancel it",
            Self::NotStuck => "the step is not stuck here",
            Self::InvalidResolution => "only a pivot that is being done can be resolved as without effect",
            Self::Running => "the saga has not ended",
            Self::Unreadable => {
                "the input does not read back as written: check its serde attributes, or use SelfDescribing"
            }
        })
    }
}

impl core::error::Error for RequestRefusal {}

/// Why an answer was rejected: no correct service sends it, or it is outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Rejection {
    /// Not an answer, or the answer to another orchestrator.
    Misdirected,
    /// It answers a call of an earlier epoch. The current epoch has repeated that call.
    OldEpoch,
    /// It answers a call of a future epoch.
    FutureEpoch,
    /// It names a saga or a step that never existed.
    UnknownStep,
    /// The sender is not the service of the step.
    NotTheService,
    /// It answers a call that was not made.
    UnexpectedAnswer,
    /// It contradicts an earlier answer.
    Contradiction,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Misdirected => "not an answer to this orchestrator",
            Self::OldEpoch => "answers a call of an earlier epoch",
            Self::FutureEpoch => "answers a call of a future epoch",
            Self::UnknownStep => "names a saga or a step that never existed",
            Self::NotTheService => "not the service of the step",
            Self::UnexpectedAnswer => "answers a call that was not made",
            Self::Contradiction => "contradicts an earlier answer",
        })
    }
}

impl core::error::Error for Rejection {}
