//! Why no id can be minted.

use alloc::string::String;
use core::time::Duration;

use super::IdLayout;
use crate::config::ConfigError;
use crate::coordination::UnixMillis;
use crate::coordination::keyspace::KeyspaceError;
use crate::replicated;
use crate::retryable::Retryable;

/// Why no range of ids can be reserved. No error makes an id repeat.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdError {
    /// The configuration is invalid.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    /// The next range is too far ahead of the clock. It is available after this time.
    #[error(
        "the clock is {0:?} behind the reserved ids: correct it, wait, or start a generator with another \
         worker"
    )]
    ClockBehind(Duration),
    /// The clock is this far ahead of the latest mark: more than [`max_idle`](super::IdConfig::max_idle).
    #[error("the clock is {0:?} ahead of the latest id: correct it, or raise max_idle")]
    ClockAhead(Duration),
    /// This reading of the clock is before the layout's epoch, or beyond its bits of time.
    #[error("the time {} ms does not fit the layout: check the clock, epoch and time_bits", .0.0)]
    OutsideLayout(UnixMillis),
    /// The stored ids have this other layout.
    #[error("ids exist with {0:?}: use that layout, or ids would repeat")]
    OtherLayout(IdLayout),
    /// This key or directory holds no record of ids that this release can read.
    #[error("{0:?} holds no known record of ids: use another place, or a newer release")]
    Unreadable(String),
    /// The keyspace has refused the reservation.
    #[error(transparent)]
    Refused(KeyspaceError),
    /// The keyspace did not answer, or the generator has stopped.
    #[error(transparent)]
    Unavailable(replicated::Error),
    /// The local store or the operating system has failed, for this reason.
    #[error("{0}")]
    Io(String),
}

/// A request for an id is idempotent: a failed one leaves at most a gap.
impl Retryable for IdError {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Unavailable(error) => error.may_have_run(),
            Self::Io(_) => true,
            Self::Invalid(_)
            | Self::ClockBehind(_)
            | Self::ClockAhead(_)
            | Self::OutsideLayout(_)
            | Self::OtherLayout(_)
            | Self::Unreadable(_)
            | Self::Refused(_) => false,
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable(error) => error.is_transient(),
            Self::ClockBehind(_) => true,
            _ => false,
        }
    }
}
