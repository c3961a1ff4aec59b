//! The error type of the operator commands.

use std::path::PathBuf;
use std::{fmt, io};

use quorate::driver::service::{BackupError, NewerSource};
use quorate::driver::{NodeError, StartError};

/// Why a command failed. `Debug` prints the same text as `Display`, so `main` can return it.
#[non_exhaustive]
pub enum Error {
    /// An option is invalid. Nothing was changed.
    Invalid(String),
    /// The command would overwrite this file or directory. Nothing was changed.
    Exists(PathBuf),
    /// No node runs in this directory.
    NotRunning(PathBuf),
    /// The running node has refused or failed a request.
    Refused(String),
    /// The command has stopped waiting. The text names the state that remains.
    TimedOut(String),
    /// A store could not be created, or a node did not start.
    Start(StartError),
    /// The node has stopped because of a failure.
    Node(NodeError),
    /// A backup or a store could not be read or restored.
    Backup(BackupError),
    /// The operating system has failed an action, which the text names.
    Io(String, io::Error),
    /// The inspection has found damage in the store in this directory.
    Damaged(PathBuf),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(text) | Self::Refused(text) | Self::TimedOut(text) => f.write_str(text),
            Self::Exists(path) => {
                write!(
                    f,
                    "{} exists, and is never overwritten: move it, or choose another path",
                    path.display()
                )
            }
            Self::NotRunning(directory) => {
                write!(
                    f,
                    "no node answers in {}: start it, or correct --dir. A node that was just started answers once its store is open; its output shows whether it has failed",
                    directory.display()
                )
            }
            Self::Damaged(directory) => write!(f, "the store in {} is damaged", directory.display()),
            Self::Start(error) => error.fmt(f),
            Self::Node(error) => write!(f, "the node has stopped: {error}"),
            Self::Backup(error) => error.fmt(f),
            Self::Io(action, error) => write!(f, "cannot {action}: {error}"),
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Error {}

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
