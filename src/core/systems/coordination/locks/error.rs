//! The error of locks, elections, the registry and settings.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::config::ConfigError;
use crate::coordination::keyspace::KeyspaceError;
use crate::replicated;
use crate::retryable::Retryable;

/// Why a lock, an election, a registration or a setting has failed or ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RecipeError {
    /// An argument is invalid. Nothing was sent.
    Invalid(ConfigError),
    /// The keyspace has refused a request.
    Refused(KeyspaceError),
    /// The cluster has not answered, or the node has stopped.
    Unavailable(replicated::Error),
    /// Others hold the lock, or wait for it.
    Busy,
    /// The lock was not acquired within the timeout.
    TimedOut,
    /// The oldest contender for this name has another number of permits.
    PermitsDiffer {
        /// The number of this contender.
        ours: u32,
        /// The number of the other one.
        theirs: u32,
    },
    /// The lease has ended, or could not be renewed in time.
    LeaseLost,
    /// The own key was deleted, or has lost its lease.
    KeyLost,
    /// The application has released the lock.
    Released,
    /// The value of a key does not have the expected type.
    Unreadable {
        /// The key.
        key: Vec<u8>,
        /// The error of the decoder.
        problem: String,
    },
}

/// A recipe makes several writes, and its error describes only one. So every valid request may have run. An acquisition is
/// idempotent: a failed one holds nothing, and its key is deleted or expires.
impl Retryable for RecipeError {
    fn may_have_run(&self) -> bool {
        !matches!(self, Self::Invalid(_))
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable(error) => error.is_transient(),
            Self::Busy | Self::TimedOut | Self::LeaseLost | Self::KeyLost => true,
            _ => false,
        }
    }
}

impl fmt::Display for RecipeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(error) => error.fmt(f),
            Self::Refused(error) => error.fmt(f),
            Self::Unavailable(error) => error.fmt(f),
            Self::Busy => f.write_str("the lock is taken: wait for it, or try later"),
            Self::TimedOut => f.write_str("the lock was not acquired within the timeout"),
            Self::PermitsDiffer { ours, theirs } => {
                write!(
                    f,
                    "permits is {ours}, but an earlier contender has {theirs}: use one number for each name"
                )
            }
            Self::LeaseLost => f.write_str("the lease has ended, or was not renewed in time: stop the work"),
            Self::KeyLost => f.write_str("the key of this contender was deleted: stop the work"),
            Self::Released => f.write_str("the lock was released"),
            Self::Unreadable { key, problem } => {
                write!(
                    f,
                    "the value of \"{}\" is unreadable ({problem}): replace or delete it",
                    key.escape_ascii()
                )
            }
        }
    }
}

impl core::error::Error for RecipeError {}

impl From<ConfigError> for RecipeError {
    fn from(error: ConfigError) -> Self {
        Self::Invalid(error)
    }
}
