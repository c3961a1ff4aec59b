//! The error of a request to the keyspace.

use core::fmt;

use super::RecipeError;
use super::ids::IdError;
use super::jobs::JobError;
use super::keyspace::KeyspaceError;
use crate::replicated;

/// Why a request to the keyspace has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CoordinationError {
    /// The keyspace has refused the request. Nothing has changed.
    Refused(KeyspaceError),
    /// There is no result despite retries, for example without a majority. The error tells whether a write may have run.
    Unavailable(replicated::Error),
}

impl From<KeyspaceError> for CoordinationError {
    fn from(error: KeyspaceError) -> Self {
        Self::Refused(error)
    }
}

impl From<replicated::Error> for CoordinationError {
    fn from(error: replicated::Error) -> Self {
        Self::Unavailable(error)
    }
}

impl fmt::Display for CoordinationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(error) => error.fmt(f),
            Self::Unavailable(error) => error.fmt(f),
        }
    }
}

impl core::error::Error for CoordinationError {}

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
