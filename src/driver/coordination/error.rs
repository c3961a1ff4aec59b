//! The error of a request to the keyspace.

use core::fmt;

use crate::coordination::keyspace::KeyspaceError;
use crate::replicated::{self, Cause};

/// Why a request to the keyspace has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CoordinationError {
    /// The keyspace has refused the request. Nothing has changed.
    Refused(KeyspaceError),
    /// There is no result despite retries, for example without a majority. The error tells whether a write may have run.
    Unavailable(replicated::Error),
}

pub(super) const STOPPED: replicated::Error = replicated::Error::NotApplied(Cause::Stopped);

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
