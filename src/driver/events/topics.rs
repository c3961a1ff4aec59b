//! Topics: producers, subscribers without a group, and the limits of the [broker](crate::events::broker).

mod producer;

pub use producer::Producer;

use super::wakeups::Watch;
use super::{EventNode, EventReply, Received, Subscription};
use crate::events::EventQuery;
use crate::events::broker::{BrokerCommand, BrokerError, BrokerLimits, BrokerQuery, BrokerStatus, MessageId};
use crate::internal::events::{Call, Outcome, TopicCursor, answers, concerns_only_messages, decode};
use crate::replicated::Data;

/// Topics.
impl EventNode {
    /// Each retained message after `after` that matches a [filter](crate::events::broker::GroupConfig::filter), in order, and
    /// then each new one. For new messages only, begin at [`BrokerStatus::last`].
    ///
    /// Such a subscriber writes nothing to the log, and protects no message from retention: use a [group](Self::consume) for
    /// that. It continues after [`Missed`](BrokerError::Missed) and [`NotDecodable`](BrokerError::NotDecodable). After
    /// [`CursorLost`](BrokerError::CursorLost), it continues with the first message after the restore. Any other error ends it.
    pub fn subscribe_topics<T: Data + Send + 'static>(
        &self,
        filter: &str,
        after: MessageId,
    ) -> Subscription<Received<T>, BrokerError> {
        let cursor = TopicCursor::new(filter, after);
        Subscription::unfold(
            (Watch::new(self, cursor.interest()), cursor),
            |(watch, mut cursor)| async move {
                let message = watch.node.run(Some(&watch), |outcome| cursor.step(outcome)).await;
                step(message.and_then(|(id, message)| decode(id, &message)), (watch, cursor))
            },
        )
    }

    /// Replaces the limits of the broker, for all nodes.
    pub fn set_broker_limits(&self, limits: BrokerLimits) -> EventReply<(), BrokerError> {
        self.change_broker(BrokerCommand::SetLimits(limits), answers::done)
    }

    /// The limits of the broker, and their use. The read is linearizable.
    pub fn broker_status(&self) -> EventReply<BrokerStatus, BrokerError> {
        self.start_read(EventQuery::Broker(BrokerQuery::Status), answers::broker_status)
    }

    /// Starts a write of `command` to the broker. `answer` converts the outcome into the caller's result.
    pub(super) fn change_broker<T: Send + 'static>(
        &self,
        command: BrokerCommand,
        answer: fn(Outcome) -> Result<T, BrokerError>,
    ) -> EventReply<T, BrokerError> {
        self.start_write(0, |node| async move { answer(node.perform(Call::broker(command)?, None).await) })
    }
}

/// Wraps one message or error as the result of a `Subscription::unfold` step. It returns `state`, so that the
/// subscription continues, unless the error is fatal.
pub(super) fn step<T, S>(item: Result<T, BrokerError>, state: S) -> (Result<Vec<T>, BrokerError>, Option<S>) {
    let continues = item.as_ref().err().is_none_or(concerns_only_messages);
    (item.map(|item| vec![item]), continues.then_some(state))
}
