//! The cursor of a subscriber without a group, and the encoding of messages.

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
    /// Evictions up to this message are no news. A reader from the start takes the value of its first page.
    reported: Option<MessageId>,
    page: VecDeque<(MessageId, Arc<TopicMessage>)>,
    /// The last message of the cluster, while a cursor beyond this node's log is checked.
    last: Option<MessageId>,
    /// Whether a page has arrived. Only the cursor of the first one can be older than a restore.
    has_begun: bool,
}

impl TopicCursor {
    /// Follows the messages after `after` that match `filter`.
    pub fn new(filter: &str, after: MessageId) -> Self {
        let reported = (after != MessageId::START).then_some(after);
        Self { filter: filter.into(), after, reported, page: VecDeque::new(), last: None, has_begun: false }
    }

    /// The changes that must end its waits.
    pub fn interest(&self) -> Interest {
        Interest::Topics(self.filter.clone())
    }

    /// See the [module](super).
    pub fn step(&mut self, outcome: Outcome) -> Found {
        match outcome {
            Outcome::Begin => Ok(self.page.pop_front().map_or(Next::Call(Call::Watch), Next::Done)),
            Outcome::Watching(applied) => self.read(applied),
            Outcome::Woken(quiet) => {
                // Messages of other topics have not woken it. Unless it passes them, their eviction would count as a loss.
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
        // This node may lag behind the one that issued the cursor. After a restore, all old cursors are behind the log.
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

/// Whether a subscriber or a consumer continues after `error`.
pub const fn concerns_only_messages(error: &BrokerError) -> bool {
    matches!(
        error,
        BrokerError::Missed { .. } | BrokerError::CursorLost { .. } | BrokerError::NotDecodable { .. }
    )
}

/// The message with `value` as its content.
pub fn encode<T: Data>(topic: &str, key: Option<&str>, value: &T) -> Result<TopicMessage, BrokerError> {
    match Encoding::SelfDescribing.encode(value) {
        Ok(data) => Ok(TopicMessage::new(topic, key, data)),
        Err(error) => Err(BrokerError::NotEncodable { problem: error.to_string() }),
    }
}

/// The value of a message, without the fields that `T` lacks.
pub fn decode<T: Data>(id: MessageId, message: &TopicMessage) -> Result<Received<T>, BrokerError> {
    match Encoding::decode_message(&message.data) {
        Ok(value) => Ok(Received { id, topic: message.topic.clone(), key: message.key.clone(), value }),
        Err(error) => Err(BrokerError::NotDecodable { id, problem: error.to_string() }),
    }
}
