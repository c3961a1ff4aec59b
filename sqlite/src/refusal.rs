//! `Refusal`, the response to a command that was rolled back, and the rules for which SQLite errors become
//! one.

use std::fmt;

use rusqlite::{Error, ffi};

/// The reason why a command has changed nothing. Every node finds the same one.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    message: String,
    kind: RefusalKind,
}

/// The origin of a [`Refusal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum RefusalKind {
    /// Your function has called [`Refusal::new`].
    Application,
    /// A constraint is violated, or a trigger has called `RAISE`.
    Constraint,
    /// [`Sql::row`](crate::Sql::row) has found no row.
    NoRow,
    /// A statement has failed otherwise, for example because of its syntax, a missing table or a wrong type.
    Statement,
    /// The SQL [could split or stop the nodes](crate#what-is-refused).
    Forbidden,
    /// The number or the text of a migration does not fit the earlier ones.
    Migration,
}

impl Refusal {
    /// A refusal for a reason of your own.
    #[must_use]
    pub fn new(message: impl Into<String>) -> Self {
        Self::of_kind(RefusalKind::Application, message)
    }

    /// Its origin. `Display` gives its text.
    #[must_use]
    pub const fn kind(&self) -> RefusalKind {
        self.kind
    }

    pub(crate) fn of_kind(kind: RefusalKind, message: impl Into<String>) -> Self {
        Self { message: message.into(), kind }
    }

    pub(crate) fn forbidden(what: impl fmt::Display, remedy: &str) -> Self {
        Self::of_kind(RefusalKind::Forbidden, format!("{what} is refused in a replicated command: {remedy}"))
    }

    /// Converts `error` to a refusal if it is deterministic, that is, if it follows from the statement and
    /// the data alone. Returns `None` for an error that is local to this node, such as a full disk.
    pub(crate) fn of_error(error: &Error) -> Option<Self> {
        let (cause, message) = match error {
            Error::SqliteFailure(cause, _) => (cause, error.to_string()),
            // Leave out the position in the SQL text. SQLite reports it only if the statement was not cached,
            // so the message could differ between nodes.
            Error::SqlInputError { error, msg, .. } => (error, msg.clone()),
            Error::MultipleStatement => {
                return Some(Self::forbidden("a second statement", "make one call for each"));
            }
            _ => return Some(Self::of_kind(RefusalKind::Statement, error.to_string())),
        };
        let code = cause.extended_code.get();
        let kind = match code & 0xff {
            ffi::SQLITE_CONSTRAINT => RefusalKind::Constraint,
            ffi::SQLITE_ERROR
            | ffi::SQLITE_MISMATCH
            | ffi::SQLITE_TOOBIG
            | ffi::SQLITE_RANGE
            | ffi::SQLITE_AUTH => RefusalKind::Statement,
            _ if code == ffi::SQLITE_CORRUPT_VTAB => {
                let message = "the index of a virtual table disagrees with its content: for FTS5, insert the command 'rebuild'";
                return Some(Self::of_kind(RefusalKind::Statement, message));
            }
            _ if code == ffi::SQLITE_LOCKED_VTAB => {
                let message =
                    "a statement cannot change an R-tree while it reads it: read in an earlier statement";
                return Some(Self::of_kind(RefusalKind::Statement, message));
            }
            _ => return None,
        };
        Some(Self::of_kind(kind, message))
    }
}
