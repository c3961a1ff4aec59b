//! The answer to a request, as the leader sends it to another replica.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::commit::adapter::{Answer, CallFailure, Error, Status};
use crate::commit::{Outcome, TxId, coordinator};

/// The serializable form of an [`Answer`] or an [`Error`]. A resource's error is reduced to its text.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verdict {
    Committed(TxId),
    Undecided,
    Decided { outcome: Outcome, awaited: Vec<String> },
    Forgotten,
    Report(coordinator::WriteOff),
    Aborted { tx: TxId, resource: Option<String>, reason: Option<String>, awaited: Option<String> },
    Unknown(Option<TxId>),
    NoSuchResource(String),
    DuplicateResource(String),
    WrittenOff(String),
    Refused(coordinator::Refusal),
    Busy,
}

impl Verdict {
    pub(super) fn new(result: Result<Answer, Error>) -> Self {
        match result {
            Ok(Answer::Committed(tx)) => Self::Committed(tx),
            Ok(Answer::Status(Status::Undecided)) => Self::Undecided,
            Ok(Answer::Status(Status::Decided { outcome, awaited })) => Self::Decided { outcome, awaited },
            Ok(Answer::Status(Status::Unknown)) => Self::Forgotten,
            Ok(Answer::WrittenOff(report)) => Self::Report(report),
            Err(Error::Aborted { tx, resource, cause, awaited }) => {
                let reason = cause.map(|cause| CallFailure(cause).to_reason());
                Self::Aborted { tx, resource, reason, awaited }
            }
            Err(Error::Unknown { tx }) => Self::Unknown(tx),
            Err(Error::NoSuchResource(name)) => Self::NoSuchResource(name),
            Err(Error::DuplicateResource(name)) => Self::DuplicateResource(name),
            Err(Error::WrittenOff(name)) => Self::WrittenOff(name),
            Err(Error::Refused(reason)) => Self::Refused(reason),
            Err(Error::Busy | Error::Stopped | Error::NoLeader) => Self::Busy,
            // These cannot occur here, because only the node of a served resource produces them.
            Ok(Answer::Handled) | Err(Error::NotResolved(_)) => Self::Unknown(None),
        }
    }

    pub(super) fn into_result(self) -> Result<Answer, Error> {
        match self {
            Self::Committed(tx) => Ok(Answer::Committed(tx)),
            Self::Undecided => Ok(Answer::Status(Status::Undecided)),
            Self::Decided { outcome, awaited } => Ok(Answer::Status(Status::Decided { outcome, awaited })),
            Self::Forgotten => Ok(Answer::Status(Status::Unknown)),
            Self::Report(report) => Ok(Answer::WrittenOff(report)),
            Self::Aborted { tx, resource, reason, awaited } => {
                let cause = reason.map(|reason| CallFailure::from_reason(reason).0);
                Err(Error::Aborted { tx, resource, cause, awaited })
            }
            Self::Unknown(tx) => Err(Error::Unknown { tx }),
            Self::NoSuchResource(name) => Err(Error::NoSuchResource(name)),
            Self::DuplicateResource(name) => Err(Error::DuplicateResource(name)),
            Self::WrittenOff(name) => Err(Error::WrittenOff(name)),
            Self::Refused(reason) => Err(Error::Refused(reason)),
            Self::Busy => Err(Error::Busy),
        }
    }
}
