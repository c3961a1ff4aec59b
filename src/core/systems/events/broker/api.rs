//! Messages, commands and queries, and their results.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::error::in_range;
use super::filter::{MAX_NAME_BYTES, check_name, check_topic};
use super::{Broker, BrokerError, BrokerLimits, GroupConfig};
use crate::raft::Index;

/// The id of a message. Ids grow in the order of publication, and never repeat, even after a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "applications store it as a cursor")]
pub struct MessageId {
    /// The entry of the log that has stored it.
    pub index: Index,
    /// Its position among the messages of that entry, from 0.
    pub offset: u32,
}

impl MessageId {
    /// Before the first message.
    pub const START: Self = Self { index: Index(0), offset: 0 };
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index.0, self.offset)
    }
}

/// The id of a producer: the entry that has opened it, plus the cluster's [id offset](crate::replicated::ActiveLevel::id_offset).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "a newtype")]
pub struct ProducerId(pub Index);

/// A message as the broker stores it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct TopicMessage {
    /// Up to 32 levels between `/`, such as `orders/eu/paid`: 1 to 255 bytes, without `+` and `#`.
    pub topic: String,
    /// A group delivers the messages of one key in order, whatever their topics. 1 to 255 bytes.
    pub key: Option<Arc<str>>,
    /// The content. Read a producer's value with [`Encoding::decode_message`](crate::wire::Encoding::decode_message).
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
}

impl TopicMessage {
    /// The most bytes of `data`.
    pub const MAX_BYTES: u64 = 512 << 10;

    /// A message, which is not validated yet.
    #[must_use]
    pub fn new(topic: &str, key: Option<&str>, data: impl Into<Vec<u8>>) -> Self {
        Self { topic: topic.into(), key: key.map(Arc::from), data: data.into() }
    }

    /// Its size for the limits: topic, key and data, and 256 bytes for the broker's indexes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        (self.topic.len() + self.key.as_deref().map_or(0, str::len) + self.data.len()) as u64 + 256
    }

    pub(crate) fn validate(&self) -> Result<(), BrokerError> {
        check_topic(&self.topic)?;
        self.key
            .iter()
            .try_for_each(|key| in_range("bytes of the key", key.len() as u64, 1, MAX_NAME_BYTES))?;
        in_range("bytes of the message", self.data.len() as u64, 0, Self::MAX_BYTES)
    }
}

/// A message with its decoded value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Received<T> {
    /// The same in each delivery, so a consumer can recognise a repeat.
    pub id: MessageId,
    /// Its topic.
    pub topic: String,
    /// Its key.
    pub key: Option<Arc<str>>,
    /// What the producer has published.
    pub value: T,
}

impl<T> Received<T> {
    /// Separates the value from its id, topic and key.
    pub fn into_parts(self) -> (T, Received<()>) {
        let Self { id, topic, key, value } = self;
        (value, Received { id, topic, key, value: () })
    }
}

/// Names one delivery of a message. It is valid until the next delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Receipt {
    /// The message.
    pub message: MessageId,
    /// The entry that has delivered it, plus the cluster's id offset. Unlike `attempt`, it does not repeat after a redrive or a
    /// restore, or in another cluster.
    pub delivery: Index,
    /// The number of this attempt, from 1.
    pub attempt: u32,
}

/// What a consumer does with a delivery. Only `Ack` is accepted after the delivery's timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Verdict {
    /// The message is handled.
    Ack,
    /// The attempt has failed (negative acknowledgement).
    Retry,
    /// No attempt can succeed. The message becomes a dead letter.
    Reject,
    /// No handler has seen the message. It is ready again, and the attempt does not count.
    Release,
    /// The handler needs more time. The timeout begins again.
    Extend,
}

/// A change of a [`Broker`]. A list has at most [`Broker::MAX_BATCH`] items, and a name 1 to 255 bytes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum BrokerCommand {
    /// Replaces the limits.
    SetLimits(BrokerLimits),
    /// Opens a producer.
    OpenProducer {
        /// The previous producer with this name expires, and the new one continues its count of stored messages.
        name: Option<String>,
    },
    /// Removes a named producer with its count, if it exists.
    DeleteProducer {
        /// Its name.
        name: String,
    },
    /// Stores messages in order, up to the first one that is refused.
    Publish {
        /// An open producer. It has one batch in flight.
        producer: ProducerId,
        /// Higher for each new batch. A repeat of the last batch gets the first result, and an older one is refused.
        sequence: u64,
        /// The batch.
        messages: Vec<TopicMessage>,
    },
    /// Creates a group, which gets the messages from now on. An existing group keeps its backlog, and takes the new settings.
    Declare {
        /// Its name.
        group: String,
        /// Its settings. The filter cannot change.
        config: GroupConfig,
    },
    /// Removes a group with its backlog and its dead letters, if it exists.
    DeleteGroup {
        /// Its name.
        group: String,
    },
    /// Delivers the oldest messages that are ready. One that has timed out before is delivered alone, so that a message that
    /// crashes its consumer does not use up the attempts of others.
    Fetch {
        /// The consumer's group.
        group: String,
        /// The most messages to deliver.
        credit: u32,
    },
    /// Acknowledges deliveries, or ends them in another way.
    Settle {
        /// The consumer's group.
        group: String,
        /// The deliveries.
        verdicts: Vec<(Receipt, Verdict)>,
    },
    /// Gives dead letters all their attempts again. One that blocks its key remains the first. Any other waits behind the backlog
    /// of its key.
    Redrive {
        /// Their group.
        group: String,
        /// The dead letters.
        ids: Vec<MessageId>,
    },
    /// Removes dead letters.
    Discard {
        /// Their group.
        group: String,
        /// The dead letters.
        ids: Vec<MessageId>,
    },
    /// As [`Declare`](Self::Declare), but each further dead letter blocks its key until it is redriven or discarded. It needs
    /// version 1 of the [`EventLog`](crate::events::EventLog).
    DeclareStrict {
        /// Its name.
        group: String,
        /// Its settings. The filter cannot change.
        config: GroupConfig,
    },
}

impl BrokerCommand {
    /// As [`StateMachine::may_grow`](crate::replicated::StateMachine::may_grow). Workers must be able to start on a full disk, and
    /// to empty it. The [`BrokerLimits`] bound their groups and producers.
    #[must_use]
    pub const fn may_grow(&self) -> bool {
        matches!(self, Self::Publish { .. })
    }

    pub(crate) fn validate(&self) -> Result<(), BrokerError> {
        let batch = |field, items: u64, min| in_range(field, items, min, Broker::MAX_BATCH as u64);
        match self {
            Self::SetLimits(limits) => limits.validate(),
            Self::OpenProducer { name } => name.iter().try_for_each(|name| check_name(name)),
            Self::DeleteProducer { name } | Self::DeleteGroup { group: name } => check_name(name),
            Self::Publish { messages, .. } => batch("number of messages", messages.len() as u64, 1),
            Self::Declare { group, config } | Self::DeclareStrict { group, config } => {
                check_name(group).and(config.validate())
            }
            Self::Fetch { group, credit } => check_name(group).and(batch("credit", (*credit).into(), 1)),
            Self::Settle { group, verdicts } => {
                check_name(group).and(batch("number of verdicts", verdicts.len() as u64, 0))
            }
            Self::Redrive { group, ids } | Self::Discard { group, ids } => {
                check_name(group).and(batch("number of ids", ids.len() as u64, 0))
            }
        }
    }
}

/// The result of a [`BrokerCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BrokerResponse {
    /// The command has taken effect.
    Done,
    /// The producer is open.
    Opened {
        /// Its id.
        producer: ProducerId,
        /// The number of messages that earlier producers with its name have stored.
        stored: u64,
    },
    /// The result of a batch.
    Published(Published),
    /// The receipts of the deliveries. They omit the content, because the replicated sessions keep each
    /// response in memory. Read the content with [`BrokerQuery::Messages`].
    Delivered(Vec<Receipt>),
    /// For each verdict or id, whether it has taken effect.
    Settled(Vec<bool>),
    /// The command has changed nothing.
    Refused(BrokerError),
}

/// The result of a batch. Send the messages that are neither stored nor refused in the next batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Published {
    /// The entry in the ids of the stored messages.
    pub index: Index,
    /// The number of stored messages, from the start of the batch.
    pub stored: u32,
    /// Why the next message was refused, if it was.
    pub refusal: Option<BrokerError>,
}

/// A question to a [`Broker`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum BrokerQuery {
    /// The limits and their use.
    Status,
    /// The state of this group.
    Group(String),
    /// These messages.
    Messages(Vec<MessageId>),
    /// The next dead letters of a group.
    DeadLetters {
        /// Its name.
        group: String,
        /// The cursor.
        after: MessageId,
    },
    /// The next stored messages that match a filter.
    Topics {
        /// As [`GroupConfig::filter`].
        filter: String,
        /// The cursor.
        after: MessageId,
    },
    /// The messages of these deliveries, as far as they are still in flight.
    InFlight {
        /// The name of their group.
        group: String,
        /// The deliveries.
        receipts: Vec<Receipt>,
    },
}

/// The result of a [`BrokerQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BrokerAnswer {
    /// The state of the broker.
    Status(BrokerStatus),
    /// The state of the group.
    Group(GroupStatus),
    /// For each id its message, unless retention has removed it.
    Messages(Vec<Option<Arc<TopicMessage>>>),
    /// Up to [`Broker::MAX_BATCH`] dead letters.
    DeadLetters(Vec<DeadLetter>),
    /// The matches among the next [`Broker::MAX_BATCH`] messages.
    Topics(TopicPage),
    /// The group or the filter is wrong.
    Refused(BrokerError),
    /// The deliveries that still wait for a verdict.
    #[non_exhaustive]
    InFlight {
        /// For each receipt its message, unless that delivery has ended.
        messages: Vec<Option<Arc<TopicMessage>>>,
        /// The [timeout](GroupConfig::ack_timeout) of the group.
        ack_timeout: core::time::Duration,
    },
}

/// The limits of a broker, and their use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct BrokerStatus {
    /// The limits.
    pub limits: BrokerLimits,
    /// The last message that was published. Subscribe there for new messages only.
    pub last: MessageId,
    /// The bytes that count against [`BrokerLimits::max_bytes`].
    pub needed_bytes: u64,
    /// The bytes that count against [`BrokerLimits::retain_bytes`].
    pub retained_bytes: u64,
}

/// The state of a group. The backlog includes all other counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The messages that are neither acknowledged nor discarded.
    pub backlog: u64,
    /// Their size.
    pub backlog_bytes: u64,
    /// The messages that can be delivered now.
    pub ready: u64,
    /// The deliveries that wait for a verdict.
    pub in_flight: u64,
    /// The dead letters.
    pub dead: u64,
}

/// A message that a group delivers no more, until it is redriven.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct DeadLetter {
    /// Its id.
    pub id: MessageId,
    /// The number of its deliveries.
    pub attempts: u32,
    /// The message.
    pub message: Arc<TopicMessage>,
}

/// A part of the stored messages.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct TopicPage {
    /// The messages that match, in order.
    pub messages: Vec<(MessageId, Arc<TopicMessage>)>,
    /// The next cursor. It is unchanged only at the end.
    pub cursor: MessageId,
    /// The highest id that retention has removed.
    pub evicted: MessageId,
    /// If a restore has lost the cursor of the query: the last message of the backup. Only an
    /// [`EventLog`](crate::events::EventLog) knows its restores, and sets it.
    pub lost_after: Option<MessageId>,
}
