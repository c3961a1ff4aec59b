//! The client side of an idempotent producer. It sends messages in batches, one batch at a time, and numbers
//! the batches so that the broker can recognise a retry.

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
    /// The id that the broker has assigned. `None` while an unnamed producer has yet to be opened, or
    /// reopened after it expired.
    id: Option<ProducerId>,
    sequence: u64,
    is_named: bool,
    /// Set at the first error of a named producer, which then publishes nothing more. The application resumes
    /// from the count of stored messages, so storing a later message would make it skip the failed one.
    has_failed: bool,
    messages: VecDeque<TopicMessage>,
    /// How many messages at the front of `messages` are in the batch in flight.
    sent: usize,
    /// The most messages in the next batch.
    limit: usize,
}

impl Publisher {
    /// With `Some`, continues the named producer that was opened with this id. With `None`, creates an
    /// unnamed producer, which opens itself before its first batch and again if it expires.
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
            // An earlier attempt may have stored this batch, but the broker has dropped the producer along
            // with the record that would tell us. Resending under a new id could duplicate the messages, so
            // report an unknown outcome.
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
        // Use a new sequence number even if the previous batch's outcome is unknown. Once this batch is
        // applied, the broker rejects a delayed attempt of the older one, so messages cannot be stored out of
        // order.
        self.sequence += 1;
        Call::broker(BrokerCommand::Publish { producer, sequence: self.sequence, messages }).map(Next::Call)
    }

    /// Turns the broker's response into a result for each stored message, and for the refused one if there is
    /// any. The broker stops at a refusal, so later messages stay queued for the next batch.
    fn finish(&mut self, Published { index, stored, refusal }: Published) -> Results<Self> {
        self.has_failed |= refusal.is_some() && self.is_named;
        // After a refusal (usually a full backlog) the next messages will probably be refused too. Drop to
        // batches of one and double from there, so that we don't keep writing large batches to the log in
        // vain.
        self.limit = if refusal.is_some() { 1 } else { Broker::MAX_BATCH.min(2 * self.limit) };
        let ids = (0..stored).map(|offset| Ok(MessageId { index, offset }));
        let results: Vec<_> = ids.chain(refusal.map(Err)).take(self.sent).collect();
        self.messages.drain(..results.len());
        self.sent = 0;
        results
    }

    /// Fails all loaded messages with `error`. If that is an unknown outcome, it applies only to the batch in
    /// flight. The other messages were never sent, so they are reported as not applied.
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
