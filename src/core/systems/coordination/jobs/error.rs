//! Why a job cannot run.

use alloc::string::String;
use core::time::Duration;

use crate::config::ConfigError;
use crate::coordination::RecipeError;
use crate::retryable::Retryable;

/// Why a job cannot be declared, run or finished.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JobError {
    /// The name or the schedule is invalid.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    /// This key holds no job that this release can read.
    #[error("the key {0:?} holds no known job: use another name, or a newer release")]
    Unreadable(String),
    /// The job is overdue by this time, which exceeds [`max_overdue`](super::Job::max_overdue).
    #[error("the job is overdue by {0:?}: correct the clock, or raise max_overdue")]
    ClockAhead(Duration),
    /// The job was last changed by a clock that is this far ahead, which exceeds [`max_clock_error`](super::Job::max_clock_error).
    #[error(
        "the job was changed {0:?} in the future: correct this clock, or remove the job and declare it again"
    )]
    ClockBehind(Duration),
    /// The run was not finished: its runner has lost the lock, or the job was removed or overwritten.
    #[error("the lock was lost or the job was changed, so the occurrence may run again: stop its work")]
    Superseded,
    /// The keyspace or the lock has failed.
    #[error(transparent)]
    Keyspace(RecipeError),
}

/// As with a [`RecipeError`], a job operation consists of several writes, so any request that was not invalid
/// may have had an effect.
impl Retryable for JobError {
    fn may_have_run(&self) -> bool {
        !matches!(self, Self::Invalid(_))
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Keyspace(error) => error.is_transient(),
            Self::ClockBehind(_) => true,
            _ => false,
        }
    }
}
