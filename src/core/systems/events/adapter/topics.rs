//! Subscriptions to topics that use no consumer group and simply read the stored messages in order, and the
//! encoding of a message's value.

use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::sync::Arc;

use super::{Call, Interest, Next, Outcome, Stepped, answers};
use crate::events::broker::{
    BrokerAnswer, BrokerError, BrokerQuery, MessageId, Received, TopicMessage, TopicPage,
};
use crate::events::{EventAnswer, EventQuery};
use crate::raft::Index;
use crate::replicated::Data;
use crate::wire::Encoding;

type Found = Stepped<(MessageId, Arc<TopicMessage>), BrokerError>;

/// A subscription to topics. Each result is one message. It continues after [`BrokerError::Missed`] and
/// [`BrokerError::CursorLost`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TopicCursor {
    filter: String,
    after: MessageId,
    /// The highest evicted id that the subscriber already knows about or does not care about. Only evictions
    /// beyond it cause `BrokerError::Missed`. It is `None` until the first page if we subscribed from
    /// `MessageId::START`, since that asks only for whatever is still stored.
    reported: Option<MessageId>,
    page: VecDeque<(MessageId, Arc<TopicMessage>)>,
    /// The cluster's last message id, from a linearizable read. We fetch it when the cursor is ahead of this
    /// node's replica, to find out whether the cursor is invalid.
    last: Option<MessageId>,
    /// Whether we have received a page yet. Only the cursor that the application passed in can date from
    /// before a restore, so only the first page is checked for `CursorLost`.
    has_begun: bool,
}

impl TopicCursor {
    /// Follows the messages after `after` that match `filter`.
    pub fn new(filter: &str, after: MessageId) -> Self {
        let reported = (after != MessageId::START).then_some(after);
        Self { filter: filter.into(), after, reported, page: VecDeque::new(), last: None, has_begun: false }
    }

    /// The kind of change that must wake this subscription from a `Call::Wait`.
    pub fn interest(&self) -> Interest {
        Interest::Topics(self.filter.clone())
    }

    /// See the [module](super).
    pub fn step(&mut self, outcome: Outcome) -> Found {
        match outcome {
            Outcome::Begin => Ok(self.page.pop_front().map_or(Next::Call(Call::Watch), Next::Done)),
            Outcome::Watching(applied) => self.read(applied),
            Outcome::Woken(quiet) => {
                // No message up to the log entry `quiet` matched our filter, so move the cursor past them.
                // Otherwise, once retention evicted those unrelated messages, `receive` would report them as
                // `Missed`.
                if quiet > self.after.index {
                    self.after = MessageId { index: quiet, offset: u32::MAX };
                }
                Ok(Next::Call(Call::Watch))
            }
            Outcome::Answered(EventAnswer::Broker(BrokerAnswer::Status(status))) => {
                self.last = Some(status.last);
                Ok(Next::Call(Call::Watch))
            }
            _ if outcome.may_pass() => Ok(Next::Call(Call::Watch)),
            _ => match answers::of_broker(outcome)? {
                BrokerAnswer::Topics(page) => self.receive(page),
                _ => answers::mismatch(),
            },
        }
    }

    fn read(&mut self, applied: Index) -> Found {
        let last = self.last.take();
        // The cursor is ahead of our replica. It may come from a node that is further along, so get the last
        // message id with a linearizable read before we reject it. This check does not catch a cursor whose
        // message a restore has lost, because a restore moves the log index past all earlier cursors.
        // `receive` reports that case.
        if self.after.index > applied {
            let Some(last) = last else { return Ok(Next::Call(Call::read_broker(BrokerQuery::Status))) };
            if self.after > last {
                return Err(BrokerError::CursorAhead { cursor: self.after, last });
            }
        }
        let query = BrokerQuery::Topics { filter: self.filter.clone(), after: self.after };
        Ok(Next::Call(Call::ReadLocal(EventQuery::Broker(query))))
    }

    fn receive(&mut self, page: TopicPage) -> Found {
        let before = core::mem::replace(&mut self.after, page.cursor);
        self.page = page.messages.into();
        let reported = self.reported.replace(page.evicted);
        let is_first = !core::mem::replace(&mut self.has_begun, true);
        if is_first && let Some(retained) = page.lost_after {
            return Err(BrokerError::CursorLost { cursor: before, retained });
        }
        if reported.is_some_and(|reported| page.evicted > reported.max(before)) {
            return Err(BrokerError::Missed { up_to: page.evicted });
        }
        if page.cursor == before { Ok(Next::Call(Call::Wait)) } else { self.step(Outcome::Begin) }
    }
}

/// Whether `error` affects only particular messages, so that the subscriber or consumer can continue after
/// returning it.
pub const fn concerns_only_messages(error: &BrokerError) -> bool {
    matches!(
        error,
        BrokerError::Missed { .. } | BrokerError::CursorLost { .. } | BrokerError::NotDecodable { .. }
    )
}

/// Builds a message whose content is `value` in the self-describing encoding.
pub fn encode<T: Data>(topic: &str, key: Option<&str>, value: &T) -> Result<TopicMessage, BrokerError> {
    match Encoding::SelfDescribing.encode(value) {
        Ok(data) => Ok(TopicMessage::new(topic, key, data)),
        Err(error) => Err(BrokerError::NotEncodable { problem: error.to_string() }),
    }
}

/// Decodes the content of `message` as a `T`, ignoring fields that `T` does not have.
pub fn decode<T: Data>(id: MessageId, message: &TopicMessage) -> Result<Received<T>, BrokerError> {
    match Encoding::decode_message(&message.data) {
        Ok(value) => Ok(Received { id, topic: message.topic.clone(), key: message.key.clone(), value }),
        Err(error) => Err(BrokerError::NotDecodable { id, problem: error.to_string() }),
    }
}
