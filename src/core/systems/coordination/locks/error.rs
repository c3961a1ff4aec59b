//! The error of locks, elections, the registry and settings.

use alloc::string::String;
use alloc::vec::Vec;

use crate::config::ConfigError;
use crate::coordination::keyspace::KeyspaceError;
use crate::replicated;
use crate::retryable::Retryable;

/// Why a lock, an election, a registration or a setting has failed or ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum RecipeError {
    /// An argument is invalid. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    /// The keyspace has refused a request.
    #[error(transparent)]
    Refused(KeyspaceError),
    /// The cluster has not answered, or the node has stopped.
    #[error(transparent)]
    Unavailable(replicated::Error),
    /// Others hold the lock, or wait for it.
    #[error("the lock is taken: wait for it, or try later")]
    Busy,
    /// The lock was not acquired within the timeout.
    #[error("the lock was not acquired within the timeout")]
    TimedOut,
    /// The oldest contender for this name has another number of permits.
    #[error("permits is {ours}, but an earlier contender has {theirs}: use one number for each name")]
    PermitsDiffer {
        /// The number of this contender.
        ours: u32,
        /// The number of the other one.
        theirs: u32,
    },
    /// The lease has ended, or could not be renewed in time.
    #[error("the lease has ended, or was not renewed in time: stop the work")]
    LeaseLost,
    /// The own key was deleted, or has lost its lease.
    #[error("the key of this contender was deleted: stop the work")]
    KeyLost,
    /// The application has released the lock.
    #[error("the lock was released")]
    Released,
    /// The value of a key does not have the expected type.
    #[error("the value of \"{}\" is unreadable ({problem}): replace or delete it", key.escape_ascii())]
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
