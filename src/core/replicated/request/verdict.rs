//! Maps the outcome of a request to its caller's result, including the cases in which the replica never
//! answers because the request did not reach it or the node stopped.

use crate::replicated::{Cause, Error, Notice};

/// The kind of a request whose caller waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "no part of the interface")]
pub enum Asked {
    /// A write without a number.
    Write,
    /// One attempt of a command in a session.
    Attempt,
    /// A read of the state.
    Read,
    /// A read of the archive.
    Page,
    /// A new session.
    Session,
    /// A change of the members.
    Members,
    /// A transfer of the leadership.
    Transfer,
    /// The status.
    Status,
}

impl Asked {
    /// Whether the request changes what the cluster stores, so that a stop must report its loss.
    #[must_use]
    pub const fn is_change(self) -> bool {
        matches!(self, Self::Write | Self::Attempt | Self::Members)
    }

    /// The error for a request that has not reached the replica.
    #[must_use]
    pub const fn refused(self, cause: Cause) -> Error {
        match self {
            // This attempt did not run, but another one with the same number may have.
            Self::Attempt => Error::Unknown(cause),
            _ => Error::NotApplied(cause),
        }
    }

    /// The error for a request that the replica may have received before its node stopped.
    #[must_use]
    pub const fn abandoned(self) -> Error {
        self.unanswered(Cause::Stopped)
    }

    /// The error for a request that the replica may have received, and whose caller stops waiting.
    #[must_use]
    pub const fn unanswered(self, cause: Cause) -> Error {
        match self {
            Self::Write | Self::Attempt | Self::Members | Self::Transfer => Error::Unknown(cause),
            Self::Read | Self::Page | Self::Session | Self::Status => Error::NotApplied(cause),
        }
    }

    /// Checks the notice that answers the request.
    ///
    /// # Errors
    /// The request has failed, or the notice is of another kind.
    pub fn check<R, A>(self, notice: &Notice<R, A>) -> Result<(), Error> {
        match (self, notice) {
            (Self::Write | Self::Attempt, Notice::Applied { .. })
            | (Self::Read, Notice::Answered { .. } | Notice::BackupReady { .. })
            | (Self::Page, Notice::Page { .. })
            | (Self::Session, Notice::SessionOpened { .. })
            | (Self::Members | Self::Transfer, Notice::Done { .. })
            | (Self::Status, Notice::Status { .. }) => Ok(()),
            (_, Notice::Failed { error, .. }) => Err(*error),
            // The notice is of the wrong kind. That happens only if a faulty peer has sent a different entry
            // with the same index and term as ours.
            _ => Err(Error::Unknown(Cause::Replaced)),
        }
    }
}
