//! Why no id can be minted.

use alloc::string::String;
use core::fmt;
use core::time::Duration;

use super::IdLayout;
use crate::config::ConfigError;
use crate::coordination::UnixMillis;
use crate::coordination::keyspace::KeyspaceError;
use crate::replicated;
use crate::retryable::Retryable;

/// Why no range of ids can be reserved. No error makes an id repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdError {
    /// The configuration is invalid.
    Invalid(ConfigError),
    /// The next range is too far ahead of the clock. It is available after this time.
    ClockBehind(Duration),
    /// The clock is this far ahead of the latest mark: more than [`max_idle`](super::IdConfig::max_idle).
    ClockAhead(Duration),
    /// This reading of the clock is before the layout's epoch, or beyond its bits of time.
    OutsideLayout(UnixMillis),
    /// The stored ids have this other layout.
    OtherLayout(IdLayout),
    /// This key or directory holds no record of ids that this release can read.
    Unreadable(String),
    /// The keyspace has refused the reservation.
    Refused(KeyspaceError),
    /// The keyspace did not answer, or the generator has stopped.
    Unavailable(replicated::Error),
    /// The local store or the operating system has failed, for this reason.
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

impl fmt::Display for IdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(error) => error.fmt(f),
            Self::ClockBehind(wait) => write!(
                f,
                "the clock is {wait:?} behind the reserved ids: correct it, wait, or start a generator with another worker"
            ),
            Self::ClockAhead(by) => {
                write!(f, "the clock is {by:?} ahead of the latest id: correct it, or raise max_idle")
            }
            Self::OutsideLayout(now) => {
                write!(
                    f,
                    "the time {} ms does not fit the layout: check the clock, epoch and time_bits",
                    now.0
                )
            }
            Self::OtherLayout(stored) => {
                write!(f, "ids exist with {stored:?}: use that layout, or ids would repeat")
            }
            Self::Unreadable(key) => {
                write!(f, "{key:?} holds no known record of ids: use another place, or a newer release")
            }
            Self::Refused(error) => error.fmt(f),
            Self::Unavailable(error) => error.fmt(f),
            Self::Io(reason) => f.write_str(reason),
        }
    }
}

impl core::error::Error for IdError {}

impl From<ConfigError> for IdError {
    fn from(error: ConfigError) -> Self {
        Self::Invalid(error)
    }
}
