//! The answer to a caller, in a form that a reference can construct and compare.

use quorate::commit::coordinator::Refusal;
use quorate::commit::{Outcome, TxId, participant};
use quorate::id::NodeId;
use quorate::internal::commit::{Answer, Error, Status};
use quorate::retryable::Retryable;

use crate::generated::inputs::record;

/// The text of `BranchEnded`. Nodes of other releases recognise the error by it, so it must not change.
pub(super) const BRANCH_ENDED: &str = "the statements ended their transaction: remove COMMIT or ROLLBACK";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Told {
    Committed(TxId),
    Aborted { tx: TxId, resource: Option<String>, cause: Option<String>, awaited: Option<String> },
    Unknown(Option<TxId>),
    Undecided,
    Decided(Outcome, Vec<String>),
    Forgotten,
    Report(NodeId, Vec<(TxId, Option<Outcome>)>),
    Handled,
    NoSuchResource(String),
    DuplicateResource(String),
    WrittenOff(String),
    Refused(Refusal),
    NotResolved(participant::Refusal),
    Busy,
    Stopped,
    NoLeader,
}

impl Told {
    /// Also judges the advice on retries that an error gives.
    pub(super) fn new(result: Result<Answer, Error>) -> Self {
        result.as_ref().map_or_else(record, record);
        if let Ok(Answer::Status(status)) = &result {
            record(status);
        }
        let error = match result {
            Ok(Answer::Committed(tx)) => return Self::Committed(tx),
            Ok(Answer::Status(Status::Undecided)) => return Self::Undecided,
            Ok(Answer::Status(Status::Decided { outcome, awaited, .. })) => {
                return Self::Decided(outcome, awaited);
            }
            Ok(Answer::Status(_)) => return Self::Forgotten,
            Ok(Answer::WrittenOff(report)) => return Self::Report(report.participant, report.transactions),
            Ok(Answer::Handled) => return Self::Handled,
            Err(error) => error,
        };
        let advice = (error.may_have_run(), error.is_transient());
        let told = match error {
            Error::Aborted { tx, resource, cause, awaited, .. } => {
                Self::Aborted { tx, resource, cause: cause.map(|cause| cause.to_string()), awaited }
            }
            Error::Unknown { tx, .. } => Self::Unknown(tx),
            Error::NoSuchResource(name) => Self::NoSuchResource(name),
            Error::DuplicateResource(name) => Self::DuplicateResource(name),
            Error::WrittenOff(name) => Self::WrittenOff(name),
            Error::Refused(reason) => Self::Refused(reason),
            Error::NotResolved(reason) => Self::NotResolved(reason),
            Error::Busy => Self::Busy,
            Error::Stopped => Self::Stopped,
            Error::NoLeader => Self::NoLeader,
            other => panic!("no reference expects {other:?}"),
        };
        assert_eq!(advice, (told.may_have_run(), told.is_transient()), "advice on {told:?}");
        told
    }

    pub(super) fn may_have_run(&self) -> bool {
        match self {
            Self::Aborted { cause: Some(cause), .. } => cause.contains(BRANCH_ENDED),
            other => matches!(other, Self::Unknown(_)),
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Aborted { .. } if self.may_have_run() => false,
            Self::Aborted { resource: Some(_), cause: None, .. } => false,
            Self::Aborted { .. } | Self::Unknown(_) | Self::Busy | Self::Stopped | Self::NoLeader => true,
            _ => false,
        }
    }
}

/// The text of an error as another node receives it.
pub(super) fn shortened(mut text: String) -> String {
    while text.len() > 512 {
        text.pop();
    }
    text
}
