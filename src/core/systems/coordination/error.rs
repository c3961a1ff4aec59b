//! The error of a request to the keyspace.

use super::RecipeError;
use super::ids::IdError;
use super::jobs::JobError;
use super::keyspace::KeyspaceError;
use crate::replicated;
use crate::retryable::Retryable;

/// Why a request to the keyspace has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum CoordinationError {
    /// The keyspace has refused the request. Nothing has changed.
    #[error(transparent)]
    Refused(#[from] KeyspaceError),
    /// There is no result despite retries, for example without a majority. The error tells whether a write may have run.
    #[error(transparent)]
    Unavailable(#[from] replicated::Error),
}

impl Retryable for CoordinationError {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Unavailable(error) => error.may_have_run(),
            Self::Refused(_) => false,
        }
    }

    fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(error) if error.is_transient())
    }
}

impl From<CoordinationError> for RecipeError {
    fn from(error: CoordinationError) -> Self {
        match error {
            CoordinationError::Refused(error) => Self::Refused(error),
            CoordinationError::Unavailable(error) => Self::Unavailable(error),
        }
    }
}

impl From<CoordinationError> for IdError {
    fn from(error: CoordinationError) -> Self {
        match error {
            CoordinationError::Refused(error) => Self::Refused(error),
            CoordinationError::Unavailable(error) => Self::Unavailable(error),
        }
    }
}

impl From<CoordinationError> for JobError {
    fn from(error: CoordinationError) -> Self {
        Self::Keyspace(error.into())
    }
}
