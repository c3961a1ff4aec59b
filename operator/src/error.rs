//! The error type of the operator commands.

use std::path::PathBuf;
use std::{fmt, io};

use quorate::driver::service::{BackupError, NewerSource};
use quorate::driver::{NodeError, StartError};

/// Why a command failed. `Debug` prints the same text as `Display`, so `main` can return it.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An option is invalid. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The command would overwrite this file or directory. Nothing was changed.
    #[error("{} exists, and is never overwritten: move it, or choose another path", .0.display())]
    Exists(PathBuf),
    /// No node runs in this directory.
    #[error(
        "no node answers in {}: start it, or correct --dir. A node that was just started answers once its \
         store is open; its output shows whether it has failed",
        .0.display()
    )]
    NotRunning(PathBuf),
    /// The running node has refused or failed a request.
    #[error("{0}")]
    Refused(String),
    /// The command has stopped waiting. The text names the state that remains.
    #[error("{0}")]
    TimedOut(String),
    /// A store could not be created, or a node did not start.
    #[error("{0}")]
    Start(StartError),
    /// The node has stopped because of a failure.
    #[error("the node has stopped: {0}")]
    Node(NodeError),
    /// A backup or a store could not be read or restored.
    #[error(fmt = fmt::Display::fmt)]
    Backup(BackupError),
    /// The operating system has failed an action, which the text names.
    #[error("cannot {0}: {1}")]
    Io(String, io::Error),
    /// The inspection has found damage in the store in this directory.
    #[error("the store in {} is damaged", .0.display())]
    Damaged(PathBuf),
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self::Invalid(text)
    }
}

impl From<StartError> for Error {
    fn from(error: StartError) -> Self {
        Self::Start(error)
    }
}

impl From<BackupError> for Error {
    fn from(error: BackupError) -> Self {
        Self::Backup(error)
    }
}

/// The error for a restore or recovery from an older source when a `newer` one exists. It tells the operator
/// that `--accept-loss` overrides this.
pub(crate) fn passed_over(newer: &NewerSource) -> Error {
    Error::Refused(format!("{newer} with --accept-loss"))
}

/// Returns a function for `map_err` that turns an I/O error into "cannot `action`: error".
pub(crate) fn cannot(action: impl fmt::Display) -> impl Fn(io::Error) -> Error {
    move |error| Error::Io(action.to_string(), error)
}
