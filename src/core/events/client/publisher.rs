//! The idempotent producer: batches with sequence numbers, one in flight.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::{Call, Next, Outcome, Results, Sender, Stepped, answers};
use crate::events::broker::{
    Broker, BrokerCommand, BrokerError, BrokerResponse, MessageId, ProducerId, Published, TopicMessage,
};
use crate::replicated::{Cause, Error};

/// The state of a producer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Publisher {
    /// `None` until an unnamed producer is open.
    id: Option<ProducerId>,
    sequence: u64,
    is_named: bool,
    /// A named producer ends at its first error, or its count would hide a gap.
    has_failed: bool,
    messages: VecDeque<TopicMessage>,
    /// How many of them are in the pending write.
    sent: usize,
    /// The most messages in the next batch.
    limit: usize,
}

impl Publisher {
    /// A named producer, which is open as `named`. Otherwise an unnamed one, which opens itself whenever it must.
    pub const fn new(named: Option<ProducerId>) -> Self {
        Self {
            id: named,
            sequence: 0,
            is_named: named.is_some(),
            has_failed: false,
            messages: VecDeque::new(),
            sent: 0,
            limit: Broker::MAX_BATCH,
        }
    }

    fn advance(&mut self, outcome: Outcome) -> Stepped<Published, BrokerError> {
        if matches!(outcome, Outcome::Begin) {
            return self.send();
        }
        let is_in_doubt = outcome.is_in_doubt();
        match answers::response(outcome) {
            Ok(BrokerResponse::Published(published)) => return Ok(Next::Done(published)),
            Ok(BrokerResponse::Opened { producer, .. }) => self.id = Some(producer),
            Ok(_) => return answers::mismatch(),
            // The record of the earlier attempt has expired with the producer.
            Err(BrokerError::ProducerExpired) if is_in_doubt => {
                return Err(Error::Unknown(Cause::SessionExpired).into());
            }
            Err(BrokerError::ProducerExpired) if !self.is_named => self.id = None,
            Err(error) => return Err(error),
        }
        self.send()
    }

    fn send(&mut self) -> Stepped<Published, BrokerError> {
        self.sent = 0;
        if self.is_named && self.has_failed {
            return Err(BrokerError::ProducerExpired);
        }
        let Some(producer) = self.id else {
            return Call::broker(BrokerCommand::OpenProducer { name: None }).map(Next::Call);
        };
        let mut bytes = 0;
        let fits = |message: &&TopicMessage| {
            let is_first = bytes == 0;
            bytes += message.size_bytes();
            is_first || bytes <= TopicMessage::MAX_BYTES
        };
        let messages: Vec<_> = self.messages.iter().take(self.limit).take_while(fits).cloned().collect();
        self.sent = messages.len();
        // The next sequence also bars a delayed attempt of a batch whose outcome has remained unknown.
        self.sequence += 1;
        Call::broker(BrokerCommand::Publish { producer, sequence: self.sequence, messages }).map(Next::Call)
    }

    /// The messages after a refused one remain for the next batch.
    fn finish(&mut self, Published { index, stored, refusal }: Published) -> Results<Self> {
        self.has_failed |= refusal.is_some() && self.is_named;
        // After a refusal the next messages are likely to be refused too, so batches begin small again.
        self.limit = if refusal.is_some() { 1 } else { Broker::MAX_BATCH.min(2 * self.limit) };
        let ids = (0..stored).map(|offset| Ok(MessageId { index, offset }));
        let results: Vec<_> = ids.chain(refusal.map(Err)).take(self.sent).collect();
        self.messages.drain(..results.len());
        self.sent = 0;
        results
    }

    /// Ends all messages. Only those in the failed write can have an unknown outcome.
    fn fail(&mut self, error: &BrokerError) -> Results<Self> {
        self.has_failed = self.is_named;
        let unsent = match error {
            BrokerError::Request(Error::Unknown(cause)) => &Error::NotApplied(*cause).into(),
            error => error,
        };
        let sent = core::mem::take(&mut self.sent);
        let errors =
            self.messages.drain(..).enumerate().map(|(at, _)| if at < sent { error } else { unsent });
        errors.cloned().map(Err).collect()
    }
}

impl Sender for Publisher {
    type Item = TopicMessage;
    type Done = MessageId;

    fn measure(message: &TopicMessage) -> Result<u64, BrokerError> {
        message.validate().map(|()| message.size_bytes())
    }

    fn is_strict(&self) -> bool {
        self.is_named
    }

    fn load(&mut self, messages: VecDeque<TopicMessage>) {
        self.messages = messages;
        self.limit = Broker::MAX_BATCH;
    }

    fn step(&mut self, outcome: Outcome) -> Next<Results<Self>> {
        match self.advance(outcome) {
            Ok(next) => next.map(|published| self.finish(published)),
            Err(error) => Next::Done(self.fail(&error)),
        }
    }
}
