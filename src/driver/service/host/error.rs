//! Why a host did not create, start or remove a group.

use core::fmt;

use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::store::wal_store::{GroupState, GroupStore, Refusal};
use crate::durable::RecoverError;
use crate::id::GroupId;
use crate::retryable::Retryable;

/// Why a [`Host`](super::Host) did not create, start or remove a group. Nothing has changed, unless the host has stopped.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum GroupError {
    /// The group was created before.
    Exists(GroupId),
    /// The group was removed from this host.
    Removed(GroupId),
    /// The group was never created on this host.
    Unknown(GroupId),
    /// The group runs already.
    Running(GroupId),
    /// The host has stopped, so a creation or removal may or may not be durable. [`join`](super::Host::join) returns the reason.
    Stopped,
    /// The configuration is invalid, or the group cannot be recovered.
    Start(StartError),
}

impl GroupError {
    /// The error for a group that `store` does not have.
    pub(super) fn absent(store: &GroupStore, group: GroupId) -> Self {
        if matches!(store.state(group), GroupState::Removed) {
            Self::Removed(group)
        } else {
            Self::Unknown(group)
        }
    }

    pub(super) fn refused(refusal: Refusal, group: GroupId) -> Self {
        match refusal {
            Refusal::Exists => Self::Exists(group),
            Refusal::Removed => Self::Removed(group),
            Refusal::Unknown => Self::Unknown(group),
            Refusal::Invalid(error) => Self::Start(StartError::Store(error)),
        }
    }
}

impl Retryable for GroupError {
    fn may_have_run(&self) -> bool {
        matches!(self, Self::Stopped)
    }

    fn is_transient(&self) -> bool {
        matches!(self, Self::Stopped)
    }
}

impl fmt::Display for GroupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exists(group) => write!(f, "{group} exists on this host: start it, or choose another id"),
            Self::Removed(group) => {
                write!(f, "{group} was removed from this host for ever: choose another id")
            }
            Self::Unknown(group) => write!(f, "{group} does not exist on this host: create or join it first"),
            Self::Running(group) => {
                write!(f, "{group} runs already: clone its service, or shut it down first")
            }
            Self::Stopped => f.write_str("the host has stopped"),
            Self::Start(error) => error.fmt(f),
        }
    }
}

impl core::error::Error for GroupError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        if let Self::Start(error) = self { error.source() } else { None }
    }
}

impl From<StartError> for GroupError {
    fn from(error: StartError) -> Self {
        Self::Start(error)
    }
}

impl From<ConfigError> for GroupError {
    fn from(error: ConfigError) -> Self {
        Self::Start(StartError::Options(error))
    }
}

impl From<RecoverError> for GroupError {
    fn from(error: RecoverError) -> Self {
        Self::Start(error.into())
    }
}
