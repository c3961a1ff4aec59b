//! The errors of the broker.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::MessageId;
use crate::replicated;
use crate::retryable::Retryable;

/// The advice for a full group and for a full broker.
const REMEDY: &str = "consume the backlog, discard dead letters, delete the group, or raise the limit";

/// Why an operation of the broker has failed. Only [`Request`](Self::Request) may have an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum BrokerError {
    /// A setting or a size is out of range.
    #[error("{field} is {value}: use {min} to {max}")]
    OutOfRange {
        /// Its name.
        field: String,
        /// Its value.
        value: u64,
        /// The lowest value.
        min: u64,
        /// The highest value.
        max: u64,
    },
    /// A topic has a wildcard, or a filter has one in a wrong place.
    #[error("{name:?} misplaces a wildcard: use + and # only as whole levels of a filter, and # last")]
    Wildcard {
        /// The topic or the filter.
        name: String,
    },
    /// The group is not declared, or is deleted.
    #[error("there is no group {group:?}: declare it")]
    NoSuchGroup {
        /// Its name.
        group: String,
    },
    /// The group exists with another filter.
    #[error("group {group:?} has the filter {filter:?}: use another name, or delete the group")]
    FilterDiffers {
        /// Its name.
        group: String,
        /// The filter that it has.
        filter: String,
    },
    /// There is no room for another group.
    #[error("max_groups is {max_groups}: delete a group, or raise the limit")]
    TooManyGroups {
        /// The limit.
        max_groups: u32,
    },
    /// There is no room for another producer, and all have names.
    #[error("max_producers is {max_producers}: delete a named producer, or raise the limit")]
    TooManyProducers {
        /// The limit.
        max_producers: u32,
    },
    /// The backlog of a matching group has no room for the message. No group gets it.
    #[error("group {group:?} is full, max_backlog_bytes is {max_backlog_bytes}: {REMEDY}")]
    GroupFull {
        /// Its name.
        group: String,
        /// Its limit.
        max_backlog_bytes: u64,
    },
    /// The backlogs of all groups leave no room for the message.
    #[error("the broker is full, max_bytes is {max_bytes}, and group {largest:?} needs most: {REMEDY}")]
    Full {
        /// The limit.
        max_bytes: u64,
        /// The group with the largest backlog.
        largest: String,
    },
    /// The producer is replaced, deleted or older than a restore, or it has a name and an earlier publish has failed.
    ///
    /// The broker no longer knows its batches. So if your transport may have sent a [`Publish`](super::BrokerCommand::Publish) twice,
    /// the outcome is unknown.
    #[error("the producer has expired: open it again")]
    ProducerExpired,
    /// The producer has sent a later batch.
    #[error("the producer has reached sequence {last}: send one batch at a time")]
    OldSequence {
        /// The sequence of that batch.
        last: u64,
    },
    /// The delivery has timed out, or a later one has replaced it.
    #[error("the delivery has ended: extend it in time, lower the credit, or raise ack_timeout")]
    StaleReceipt,
    /// Retention has removed messages before the subscriber read them. They may have matched its filter.
    #[error("retention has removed unread messages up to {up_to}: use a group, or retain more")]
    Missed {
        /// The last of them.
        up_to: MessageId,
    },
    /// The value cannot be encoded.
    #[error("the message cannot be encoded: {problem}")]
    NotEncodable {
        /// Why.
        problem: String,
    },
    /// The message does not have the subscriber's type.
    #[error("message {id} has another type: {problem}")]
    NotDecodable {
        /// Its id.
        id: MessageId,
        /// Why.
        problem: String,
    },
    /// The cursor is beyond the end of the log.
    #[error("message {cursor} is beyond the last one, {last}: use a cursor of this store")]
    CursorAhead {
        /// The cursor.
        cursor: MessageId,
        /// The last message.
        last: MessageId,
    },
    /// The request got no result from the cluster.
    #[error(fmt = describe_request)]
    Request(replicated::Error),
    /// The cursor names a message that a restore has lost. The subscriber has seen messages that no longer exist.
    #[non_exhaustive]
    #[error("a restore has lost message {cursor}: revise what you derived from those after {retained}")]
    CursorLost {
        /// The cursor.
        cursor: MessageId,
        /// The last message of the backup.
        retained: MessageId,
    },
}

pub(super) fn in_range(field: &str, value: u64, min: u64, max: u64) -> Result<(), BrokerError> {
    let error = || BrokerError::OutOfRange { field: field.into(), value, min, max };
    (min..=max).contains(&value).then_some(()).ok_or_else(error)
}

impl From<replicated::Error> for BrokerError {
    fn from(error: replicated::Error) -> Self {
        Self::Request(error)
    }
}

/// A failed `flush` returns the error of just one publish. So even if `may_have_run` is false, other messages
/// covered by that flush may have been stored.
impl Retryable for BrokerError {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Request(error) => error.may_have_run(),
            // Each of these errors may be the answer to a retry after an unknown outcome, so the first
            // attempt may have taken effect.
            Self::ProducerExpired
            | Self::OldSequence { .. }
            | Self::NoSuchGroup { .. }
            | Self::FilterDiffers { .. }
            | Self::TooManyGroups { .. }
            | Self::TooManyProducers { .. } => true,
            // The broker did deliver the message. Only the decoding at the subscriber failed.
            Self::NotDecodable { .. } => true,
            Self::OutOfRange { .. }
            | Self::Wildcard { .. }
            | Self::GroupFull { .. }
            | Self::Full { .. }
            | Self::StaleReceipt
            | Self::Missed { .. }
            | Self::NotEncodable { .. }
            | Self::CursorAhead { .. }
            | Self::CursorLost { .. } => false,
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Request(error) => error.is_transient(),
            Self::GroupFull { .. } | Self::Full { .. } => true,
            _ => false,
        }
    }
}

fn describe_request(error: &replicated::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match error {
        replicated::Error::NotApplied(replicated::Cause::DiskFull(_)) => {
            write!(f, "{error}; to delete messages, consume them and lower BrokerLimits::retain_bytes")
        }
        _ => fmt::Display::fmt(error, f),
    }
}
