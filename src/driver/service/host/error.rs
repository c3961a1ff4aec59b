//! Why a host did not create, start or remove a group.

use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::store::wal_store::{GroupState, GroupStore, Refusal};
use crate::durable::RecoverError;
use crate::id::GroupId;
use crate::retryable::Retryable;

/// Why a [`Host`](super::Host) did not create, start or remove a group. Nothing has changed, unless the host has stopped.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The group was created before.
    #[error("{0} exists on this host: start it, or choose another id")]
    Exists(GroupId),
    /// The group was removed from this host.
    #[error("{0} was removed from this host for ever: choose another id")]
    Removed(GroupId),
    /// The group was never created on this host.
    #[error("{0} does not exist on this host: create or join it first")]
    Unknown(GroupId),
    /// The group runs already.
    #[error("{0} runs already: clone its service, or shut it down first")]
    Running(GroupId),
    /// The host has stopped, so a creation or removal may or may not be durable. [`join`](super::Host::join) returns the reason.
    #[error("the host has stopped")]
    Stopped,
    /// The configuration is invalid, or the group cannot be recovered.
    #[error(transparent)]
    Start(#[from] StartError),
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
