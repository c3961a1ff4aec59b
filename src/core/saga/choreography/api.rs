//! The API of a participant: requests from the application, notices to it, and timers.

use core::fmt;

use super::{Answer, Call, GlobalSagaId};
use crate::id::{NodeId, RequestId};
use crate::saga::{Action, Cause, DefinitionId, End, RequestRefusal, Resolution, SagaId, StepId, Version};

/// The timers of a participant. Their number is bounded, as sagas and their steps are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// The attempt at a step timed out, or its next attempt is due.
    Step {
        /// The saga.
        saga: GlobalSagaId,
        /// The step.
        step: StepId,
    },
    /// A peer has not acknowledged facts about a saga: publish them again.
    Resend {
        /// The saga.
        saga: GlobalSagaId,
    },
    /// The deadline of a saga that was begun here passed.
    Deadline {
        /// The saga.
        saga: GlobalSagaId,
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
        /// The id of the saga. Must be higher than all ids that this participant has begun before.
        saga: SagaId,
        /// The definition to run.
        definition: DefinitionId,
        /// The version of the definition.
        version: Version,
        /// The input for every step.
        input: D,
    },
    /// Requests the cancellation of a saga. Send it to the participant that began the saga. Accepted means that the
    /// request is durable and spreads to the others: each gives up its steps up to the pivot that are not done by then.
    /// Only the end of the saga shows whether one was given up before the pivot had begun.
    Cancel {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        saga: SagaId,
    },
    /// An operator's resolution for a stuck step of this participant.
    Resolve {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        saga: GlobalSagaId,
        /// The step.
        step: StepId,
        /// The resolution.
        resolution: Resolution,
    },
    /// Forgets a saga that has ended, once the application has processed its end. Send it to the participant that began
    /// the saga. All participants forget the saga once all know its end and all earlier sagas of the initiator can be
    /// forgotten too.
    Forget {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        saga: SagaId,
    },
    /// The application's answer to a [`Notice::Call`]. Gets no reply.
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
    /// Do or undo a step, and reply with [`Request::Answer`].
    Call(Call<D>),
    /// The compensation of a saga began, as far as this participant knows. [`Notice::Ended`] may report another cause,
    /// since the least of all causes counts.
    CompensationStarted {
        /// The saga.
        saga: GlobalSagaId,
        /// The cause, as known now.
        cause: Cause,
    },
    /// A step of this participant is stuck and needs an operator: [`Request::Resolve`]. Repeated after a restart.
    Stuck {
        /// The saga.
        saga: GlobalSagaId,
        /// The step.
        step: StepId,
        /// The action that failed: doing or undoing the step.
        action: Action,
    },
    /// The saga has ended. All participants report the same end, and repeat it after a restart until the saga is
    /// forgotten.
    Ended {
        /// The saga.
        saga: GlobalSagaId,
        /// The result.
        end: End,
    },
    /// Sagas were forgotten. No more calls will use their keys, so the application can delete what it stores about
    /// them. Repeated after a restart.
    Forgotten {
        /// The initiator of these sagas.
        initiator: NodeId,
        /// All of its sagas below this one are forgotten.
        low_watermark: SagaId,
    },
    /// The definition of the saga is not configured, or its fingerprint has changed. The saga is paused, and continues
    /// after a restart with the original definition.
    DefinitionMissing {
        /// The saga.
        saga: GlobalSagaId,
        /// The missing definition.
        definition: DefinitionId,
        /// Its version.
        version: Version,
    },
    /// A participant (or the application) sent an invalid message. It was dropped.
    Rejected {
        /// The sender; this participant itself, if it was the application.
        from: NodeId,
        /// The reason.
        reason: Rejection,
    },
}

/// Why a message or an answer was rejected: no correct sender sends it, or the configuration here does not allow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Rejection {
    /// The sender or this node does not take part in the saga.
    NotAParticipant,
    /// It names a saga that was never begun.
    UnknownSaga,
    /// It answers for a step of another participant.
    UnknownStep,
    /// The definition of the saga is not configured here with that version and fingerprint. The sender will publish the
    /// event again, so the saga continues after a restart with the definition.
    UnknownDefinition,
    /// `max_sagas` sagas of that initiator are retained, or the input is too large. Limits must be the same at all
    /// participants.
    BeyondLimit,
    /// It answers a call that was not made.
    UnexpectedAnswer,
    /// It contradicts known facts, or itself.
    Contradiction,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotAParticipant => "names a saga in which the sender or this node does not take part",
            Self::UnknownSaga => "names a saga that was never begun",
            Self::UnknownStep => "answers for a step that is not carried out here",
            Self::UnknownDefinition => "names a saga whose definition is not configured here",
            Self::BeyondLimit => "exceeds max_sagas or max_input_bytes",
            Self::UnexpectedAnswer => "answers a call that was not made",
            Self::Contradiction => "contradicts known facts",
        })
    }
}

impl core::error::Error for Rejection {}
