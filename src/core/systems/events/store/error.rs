//! The errors of the event store.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::{Append, EventId, EventPosition, StreamVersion};
use crate::raft::Index;
use crate::replicated;
use crate::retryable::Retryable;

/// Why an append or a read has failed. Only [`Request`](Self::Request) may have an unknown outcome: after any other error,
/// the attempt has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum EventError {
    /// The stream has another version.
    #[error("the stream has version {actual}, not {expected}: read it, and decide again")]
    Conflict {
        /// The version in the append.
        expected: StreamVersion,
        /// The version of the stream.
        actual: StreamVersion,
    },
    /// An id occurs twice in the append, or belongs to an earlier append with another stream or other ids.
    #[error("event id {id} is in use: give each event its own id, and repeat an append only as a whole")]
    IdReused {
        /// That id.
        id: EventId,
    },
    /// Ids after [`Append::since`] have left the window, so an earlier attempt could not be recognised.
    #[error("the append is older than id_window: read the stream to look for its events")]
    WindowPassed {
        /// The entry of this attempt. If there was no earlier attempt, send the append again with this value.
        index: Index,
    },
    /// The name of the stream is empty, or exceeds [`Append::MAX_STREAM_BYTES`].
    #[error("the stream's name has {bytes} bytes: use 1 to {}", Append::MAX_STREAM_BYTES)]
    StreamName {
        /// Its length.
        bytes: u64,
    },
    /// The append has no events, or more than [`Append::MAX_EVENTS`].
    #[error("the append has {events} events: send 1 to {}", Append::MAX_EVENTS)]
    EventCount {
        /// Their number.
        events: u64,
    },
    /// The events exceed [`Append::MAX_BYTES`].
    #[error(
        "the events have {bytes} bytes, more than {}: split the append, or store large data elsewhere",
        Append::MAX_BYTES
    )]
    TooLarge {
        /// Their size.
        bytes: u64,
    },
    /// A field of [`EventLimits`](super::EventLimits) is out of range.
    #[error("{field} is {value}: use 1 to {max}")]
    Limit {
        /// Its name.
        field: String,
        /// Its value.
        value: u32,
        /// Its highest value.
        max: u32,
    },
    /// The cursor is in history that a restore has lost. Its reader may have seen events that no longer exist.
    #[error(
        "position {position} was lost in a restore: undo the events after {retained} and continue there, or \
         start over"
    )]
    PositionLost {
        /// The cursor.
        position: EventPosition,
        /// The last event before the lost ones.
        retained: EventPosition,
    },
    /// The cursor is beyond the last event.
    #[error("position {position} is beyond the last event, {last}: use a cursor of this store")]
    PositionAhead {
        /// The cursor.
        position: EventPosition,
        /// The position of the last event.
        last: EventPosition,
    },
    /// The cursor is beyond the last event of the stream.
    #[error("version {version} is beyond the stream's, {actual}: read the stream from its start")]
    VersionAhead {
        /// The cursor.
        version: StreamVersion,
        /// The version of the stream.
        actual: StreamVersion,
    },
    /// No positions are left. Only a restore with a clock that is centuries ahead causes this.
    #[error("no positions are left: restore an earlier backup, with a correct clock")]
    PositionsExhausted,
    /// A page of history does not have the events that the index names.
    #[error("page {page} of the history is damaged: read at another node, and replace this one")]
    DamagedPage {
        /// Its number.
        page: u64,
    },
    /// The request got no result from the cluster. After [`Unknown`](replicated::Error::Unknown), repeat an append with the
    /// same ids.
    #[error(fmt = describe_request)]
    Request(replicated::Error),
}

impl EventError {
    /// Whether this error proves that no attempt of an append with [`since`](Append::since) can succeed, not
    /// even an earlier one that has an unknown outcome and is still in flight.
    #[must_use]
    pub fn refuses_all_attempts(&self) -> bool {
        // The stream is already past the expected version. Versions only grow, so a delayed attempt would
        // conflict too.
        matches!(self, Self::Conflict { expected, actual } if actual > expected)
    }
}

impl From<replicated::Error> for EventError {
    fn from(error: replicated::Error) -> Self {
        Self::Request(error)
    }
}

impl Retryable for EventError {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Request(error) => error.may_have_run(),
            Self::WindowPassed { .. } => true,
            Self::Conflict { .. }
            | Self::IdReused { .. }
            | Self::StreamName { .. }
            | Self::EventCount { .. }
            | Self::TooLarge { .. }
            | Self::Limit { .. }
            | Self::PositionLost { .. }
            | Self::PositionAhead { .. }
            | Self::VersionAhead { .. }
            | Self::PositionsExhausted
            | Self::DamagedPage { .. } => false,
        }
    }

    fn is_transient(&self) -> bool {
        matches!(self, Self::Request(error) if error.is_transient())
    }
}

fn describe_request(error: &replicated::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match error {
        replicated::Error::NotApplied(replicated::Cause::DiskFull(_)) => {
            write!(f, "{error}; only messages can be deleted: see BrokerLimits::retain_bytes")
        }
        _ => fmt::Display::fmt(error, f),
    }
}
