//! Reports of messages that no retry can deliver: they exceed a limit, or cannot be encoded or decoded.

use core::fmt;
use core::panic::RefUnwindSafe;
use core::time::Duration;
use std::sync::{Arc, Mutex};

use crate::driver::runtime::{Throttle, lock, print_problem};
use crate::id::NodeId;
use crate::wire::{DecodeError, EncodeError};

/// The minimum time between two lines on standard error. Protocols retransmit a lost message many times a
/// second, which would otherwise flood the log.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// A message was dropped, and will be dropped again each time that it is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Undeliverable {
    /// This node cannot encode the message within [`Limits::message_bytes`](crate::driver::Limits::message_bytes).
    NotSent {
        /// The receiver.
        to: NodeId,
        /// The cause.
        error: EncodeError,
    },
    /// A peer has sent a message above the limit of this node.
    TooLong {
        /// The sender.
        from: NodeId,
        /// The length of the message, in bytes.
        length: u32,
        /// The limit, in bytes.
        limit: u32,
    },
    /// A peer has sent a message that this node cannot decode.
    Unreadable {
        /// The sender.
        from: NodeId,
        /// The cause.
        error: DecodeError,
    },
}

impl fmt::Display for Undeliverable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent { to, error: EncodeError::TooLong { limit } } => {
                write!(f, "a message to {to} exceeds message_bytes, which is {limit}: raise it on all nodes")
            }
            Self::NotSent { to, error } => write!(f, "a message to {to} was not sent: {error}"),
            Self::TooLong { from, length, limit } => {
                write!(f, "a message from {from} has {length} bytes, but message_bytes is {limit}: raise it")
            }
            Self::Unreadable { from, error } => {
                write!(f, "a message from {from} cannot be read ({error}): use the same types on all nodes")
            }
        }
    }
}

impl core::error::Error for Undeliverable {}

/// Receives each [`Undeliverable`]. The default prints at most one line in 10 s to standard error.
#[derive(Clone)]
pub struct OnUndeliverable {
    report: Arc<dyn Fn(Undeliverable) + Send + Sync + RefUnwindSafe>,
    #[cfg_attr(not(feature = "saga"), allow(dead_code, reason = "only sagas set a prefix"))]
    is_default: bool,
}

impl OnUndeliverable {
    /// Calls `report` in the task of the connection, so it must not block.
    pub fn new(report: impl FnMut(Undeliverable) + Send + 'static) -> Self {
        let report = Mutex::new(report);
        Self { report: Arc::new(move |message| lock(&report)(message)), is_default: false }
    }

    fn printing(prefix: String) -> Self {
        let mut throttle = Throttle::new(PRINT_INTERVAL);
        let print = move |message: Undeliverable| {
            if throttle.admits(()) {
                print_problem(&format_args!("{prefix}{message}"));
            }
        };
        Self { is_default: true, ..Self::new(print) }
    }

    /// Makes the default print `prefix` before each text. A function of the application is kept.
    #[cfg(feature = "saga")]
    pub(in crate::driver) fn prefix_default(&mut self, prefix: &str) {
        if self.is_default {
            *self = Self::printing(prefix.to_owned());
        }
    }

    pub(super) fn report(&self, message: Undeliverable) {
        event!(warn, "{message}");
        (self.report)(message);
    }
}

impl Default for OnUndeliverable {
    fn default() -> Self {
        Self::printing(String::new())
    }
}

impl fmt::Debug for OnUndeliverable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnUndeliverable").finish_non_exhaustive()
    }
}
