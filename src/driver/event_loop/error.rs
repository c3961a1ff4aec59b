//! Errors of the driver: a node cannot start, cannot continue, or refuses a request.

use core::fmt;
use std::io;
use std::sync::Arc;

use crate::config::ConfigError;
use crate::driver::store::StoreError;
use crate::durable::RecoverError;
use crate::retryable::Retryable;

/// Why a node did not start.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum StartError {
    /// The machine could not recover from the content of the store.
    Recover(RecoverError),
    /// The store could not be created or opened.
    Store(StoreError),
    /// The options are invalid.
    Options(ConfigError),
    /// The operating system could not create a thread or a socket.
    Io(Arc<io::Error>),
    /// The store of a leaderless member is missing or damaged. Unlike other nodes, it keeps its id: create an empty store, and
    /// [rebuild](crate::driver::leaderless::Leaderless::rebuild) it.
    #[cfg(feature = "leaderless")]
    NeedsRebuild(StoreError),
    /// The database of a state on disk did not open, or does not belong to the store.
    State(Arc<dyn core::error::Error + Send + Sync>),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Recover(corrupt) => write!(f, "recovery: {corrupt}"),
            Self::Store(error) => write!(f, "store: {error}"),
            Self::Options(what) => write!(f, "invalid options: {what}"),
            Self::Io(error) => write!(f, "starting: {error}"),
            Self::State(error) => write!(f, "state: {error}"),
            #[cfg(feature = "leaderless")]
            Self::NeedsRebuild(error) => {
                f.write_str("store: ")?;
                error.describe(f, "create one in an empty directory, start the node, and call rebuild")
            }
        }
    }
}

impl core::error::Error for StartError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Recover(corrupt) => Some(corrupt),
            Self::Store(error) => Some(error),
            Self::Options(error) => Some(error),
            Self::Io(error) => Some(error.as_ref()),
            Self::State(error) => Some(error.as_ref()),
            // Hide the inner `StoreError`. Its message suggests a remedy that is right for other nodes, but
            // wrong for a leaderless member.
            #[cfg(feature = "leaderless")]
            Self::NeedsRebuild(_) => None,
        }
    }
}

impl From<RecoverError> for StartError {
    fn from(corrupt: RecoverError) -> Self {
        Self::Recover(corrupt)
    }
}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        Self::Io(Arc::new(error))
    }
}

/// Why a node stopped by itself, or what its stop has left unfinished.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum NodeError {
    /// The disk failed, or its content is invalid. It is unknown how much of the last batch is durable, so the node
    /// stops as if it had crashed. Open the store again and recover, or replace the node.
    Store(StoreError),
    /// The named thread or task panicked: a bug in the machine, in a message's `Serialize`, or in this driver.
    Panicked(&'static str),
    /// The node's [runtime](crate::driver::Runtime) was shut down.
    RuntimeStopped,
    /// A service cannot continue, for example because its release cannot read the log. Its store is intact.
    Halted(Arc<dyn core::error::Error + Send + Sync>),
    /// A clean stop could not finish all accepted work, for example without a quorum. That work may or may not take effect. The
    /// store is intact and closed.
    #[non_exhaustive]
    Unfinished {
        /// The number of unfinished requests whose replies were dropped. A reply that is still held has its own error.
        count: usize,
    },
    /// `close` has waited in vain for the only thread of the node's runtime, usually because it was called on that thread. The stop
    /// has begun, and continues when the runtime runs: await `join_async`.
    RuntimeBlocked,
}

impl fmt::Display for NodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(error) => write!(f, "the store failed: {error}"),
            Self::Panicked(thread) => write!(f, "the {thread} thread panicked"),
            Self::Halted(cause) => write!(f, "halted: {cause}"),
            Self::RuntimeStopped => f.write_str("the runtime was shut down before the node"),
            Self::RuntimeBlocked => f.write_str(
                "the only thread of the node's runtime is blocked: in place of close, call shutdown and await join_async",
            ),
            Self::Unfinished { count } => write!(
                f,
                "the node stopped with {count} accepted requests unfinished, which may be lost: \
                 wait for their replies before the stop, or raise limits.stop_timeout"
            ),
        }
    }
}

impl core::error::Error for NodeError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Store(error) => Some(error),
            Self::Halted(cause) => Some(cause.as_ref()),
            Self::Panicked(_) | Self::RuntimeStopped | Self::RuntimeBlocked | Self::Unfinished { .. } => None,
        }
    }
}

/// Why a request was refused. The error returns the request; the machine did not receive it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(clippy::exhaustive_enums, reason = "callers decide by it whether to try again")]
pub enum RequestError<R> {
    /// Too many requests wait for the machine, or too many notices for the application. Try again later.
    #[error("too many requests or notices are waiting: try again later")]
    Full(R),
    /// The node has stopped, or is stopping.
    #[error("the node has stopped")]
    Stopped(R),
}

impl<R> Retryable for RequestError<R> {
    fn may_have_run(&self) -> bool {
        false
    }

    fn is_transient(&self) -> bool {
        true
    }
}
