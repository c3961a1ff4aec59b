//! The errors of a database, with their causes.

use std::error::Error as _;
use std::time::Duration;
use std::{fmt, io};

use quorate::driver::transactions::{BranchEnded, ResourceError};
use tokio_postgres::error::SqlState;

const REPAIR: &str = "check whether the data has its changes, then prepare the missing ones, or none, under that name as this user";

/// Fragments of the messages with which pgbouncer rejects a login. It uses the same SQLSTATE for that as for
/// a server that is down, so only the text tells them apart. It never translates these messages.
const POOLER_REFUSALS: [&str; 9] = [
    "authentication failed",
    "no such database",
    "no such user",
    "does not exist",
    "login rejected",
    "not allowed",
    "wrong password type",
    "SSL required",
    "unsupported startup parameter",
];

/// Why a call of the database failed. Its text includes the server's message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The connection or a statement failed.
    #[error(fmt = describe_database)]
    Database(#[source] tokio_postgres::Error),
    /// Your function returned this error of its own.
    #[error(fmt = fmt::Display::fmt)]
    Application(#[source] ResourceError),
    /// The call took longer than this [timeout](crate::Options::timeout). It may have taken effect.
    #[error("the database did not answer within the timeout of {0:?}")]
    Timeout(Duration),
    /// The server has `max_prepared_transactions = 0`.
    #[error("max_prepared_transactions is 0: raise it, and restart the server")]
    PreparingDisabled,
    /// Your function committed or rolled back, so its changes may remain. After a commit, this replaces any later error of the function.
    /// `RESET ALL` has the same result, because it removes the setting that marks the transaction.
    ///
    /// The abort of such a branch is [not retryable](BranchEnded). But its caller learns only the first cause of an abort: a timeout, a lost
    /// connection, a panic or the error of a parallel prepare can hide this one. So does an error of the function after its `ROLLBACK`,
    /// although each statement between the two has committed.
    #[error("{BranchEnded}")]
    TransactionEnded,
    /// The prepared transaction of this name is missing, and this server lacks its commit: a failover has lost it, an operator has
    /// ended it, or the server has [replaced](crate::Options::accepted_server) another. See [a lost branch](crate#a-lost-branch).
    #[error("the prepared transaction {0} is gone, by a failover, a move or by hand: {REPAIR}")]
    Vanished(String),
    /// This field of the [options](crate::Options) is 0.
    #[error("{0} is 0: nothing could ever run")]
    ZeroLimit(&'static str),
    /// Your function panicked, or the database was dropped during the call.
    #[error("the function with the statements panicked, or its database was dropped")]
    Interrupted,
    /// The operating system could not create the thread of the connections.
    #[error("cannot start the thread of the connections: {0}")]
    Io(#[source] io::Error),
    /// The wait for the synchronous standby was cancelled. The call has taken effect at the primary, but a failover may
    /// undo it.
    #[error(
        "the synchronous standby has not confirmed the call, so a failover may undo it: check the standby"
    )]
    NotReplicated,
    /// A connection pooler shares the server's sessions among its clients, as pgbouncer does in transaction mode.
    #[error(
        "a pooler such as pgbouncer shares the server's sessions: connect directly, or set pool_mode = \
         session"
    )]
    SharedSessions,
    /// The prepared transaction of this name is missing, and the server cannot show whether it has committed. For example, it was
    /// promoted and then restarted. See [a lost branch](crate#a-lost-branch).
    #[error("the prepared transaction {0} is gone, and may have committed: {REPAIR}")]
    Unproven(String),
    /// The address leads to another server or database than the one where a commit is due.
    #[non_exhaustive]
    #[error(
        "{branch} is due at the server {expected}, but the address leads to {found}: correct the address, or \
         set accepted_server to {found:?} if the first one is lost for good. A resource that wraps several \
         databases must commit only where it has prepared"
    )]
    OtherServer {
        /// The name of the prepared transaction.
        branch: String,
        /// The identity of the database that has prepared it, as `SYSTEM_IDENTIFIER/OID`.
        expected: String,
        /// The identity of the database that has answered.
        found: String,
    },
    /// The connection string is invalid. The parser's message is included only if it names an option, because its
    /// other messages can quote a password.
    #[error(
        "invalid connection string: {}: write `host=.. user=.. password='..'` or a postgresql:// URL, with \
         only the options of tokio_postgres::Config",
        .0.as_deref().unwrap_or("a wrong syntax or an unknown option")
    )]
    ConnectionString(Option<String>),
    /// The connection would carry plain text to [another host](crate#connect-to-another-host).
    #[error(
        "the connection string names another host, and the connection would not be encrypted: pass a TLS \
         connector to Postgres::open_with or connect_with, or set sslmode=disable if you trust the network"
    )]
    PlainText,
}

impl Error {
    /// The server's code for the error.
    #[must_use]
    pub fn code(&self) -> Option<&SqlState> {
        if let Self::Database(error) = self { error.code() } else { None }
    }

    /// Whether the server is down, starting, full or without its standby, so that a later attempt may succeed. A wrong password, user or
    /// database is not such an error.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        let Self::Database(error) = self else {
            return matches!(self, Self::Timeout(_) | Self::NotReplicated);
        };
        if let Some(cause) = error.as_db_error()
            && *cause.code() == SqlState::PROTOCOL_VIOLATION
        {
            return !POOLER_REFUSALS.iter().any(|text| cause.message().contains(text));
        }
        match error.code().map(SqlState::code) {
            // Class 08 is a connection failure, 57P is a server that is starting or shutting down, and 53300
            // is too many connections.
            Some(code) => code.starts_with("08") || code.starts_with("57P") || code == "53300",
            None => error.is_closed() || error.source().is_some_and(|cause| cause.is::<io::Error>()),
        }
    }

    pub(crate) fn from_statements(error: ResourceError) -> Self {
        error.downcast().map_or_else(Self::Application, |error| Self::Database(*error))
    }

    /// Converts this to the error that the transaction's caller sees. An application error is unwrapped, so
    /// that the caller can downcast it to its original type.
    pub(crate) fn into_resource_error(self) -> ResourceError {
        if let Self::Application(error) = self { error } else { self.into() }
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        // `tokio_postgres` exposes the kind of an error only as text.
        if error.to_string() != "invalid connection string" {
            return Self::Database(error);
        }
        Self::ConnectionString(error.source().map(ToString::to_string).filter(|it| names_an_option(it)))
    }
}

/// The parser takes everything before the first `=` for an option. In a URL with an unknown scheme, that includes
/// the password.
fn names_an_option(problem: &str) -> bool {
    let option = problem.split_once("option `").and_then(|(_, rest)| rest.strip_suffix('`'));
    option.is_some_and(|option| option.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'))
}

/// The error with which the function of a branch votes no, for a refusal that no retry can change: `return Err(VoteNo.into())`.
///
/// The statements are rolled back. The caller gets `Aborted` with the name of the resource and without a cause, which is not transient.
/// Return this value itself: an error that wraps it is an ordinary error. So is this value in [`transaction`](crate::Postgres::transaction).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the function with the statements has refused the work")]
pub struct VoteNo;

/// `tokio_postgres` displays only the kind of error. The server's message is in its source, so append that.
fn describe_database(error: &tokio_postgres::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match error.source() {
        Some(cause) => write!(f, "{error}: {cause}"),
        None => fmt::Display::fmt(error, f),
    }
}
