//! An application with a producer. A named one resumes after its count, like an import from a file.

use std::collections::VecDeque;
use std::convert::Infallible;

use quorate::events::EventCommand;
use quorate::events::broker::{BrokerCommand, BrokerError, MessageId, TopicMessage};
use quorate::internal::events::{Backlog, Call, Outcome, Publisher, Sender, answers};
use quorate::replicated::Error;
use quorate_check::state_machine::Client;

use super::super::caller::Caller;
use super::clients::{Clients, Lane};

/// The name of the named producer.
pub(super) const NAME: &str = "p";

#[derive(Clone, Debug, Hash)]
pub(super) struct Producer {
    /// For a named producer, all its batches.
    pub(super) file: Option<Vec<Vec<TopicMessage>>>,
    /// How often a named producer may still be opened.
    opens: u8,
    has_failed: bool,
    batches: VecDeque<Vec<TopicMessage>>,
    /// The waiter of a message is its number. `None` while a named producer is not open.
    backlog: Option<Backlog<Publisher, TopicMessage, u8>>,
    sending: Option<(Publisher, VecDeque<u8>)>,
    pub(super) caller: Caller,
    /// The messages whose outcome it knows, with the ids of the stored ones.
    pub(super) outcomes: Vec<(u8, Option<MessageId>)>,
}

impl Producer {
    /// With `opens` above 0, it has a name.
    pub(super) fn new(opens: u8, batches: Vec<Vec<TopicMessage>>) -> Self {
        let mut producer = Self {
            file: (opens > 0).then(|| batches.clone()),
            opens,
            has_failed: false,
            batches: batches.into(),
            backlog: None,
            sending: None,
            caller: Caller::default(),
            outcomes: Vec::new(),
        };
        producer.restart();
        producer
    }

    /// A new process. The batch that was in flight has an unknown outcome.
    pub(super) fn restart(&mut self) {
        self.sending = None;
        self.caller = Caller::default();
        self.backlog = self.file.is_none().then(|| Backlog::new(Publisher::new(None)));
        if self.file.is_some() {
            self.batches.clear();
            self.has_failed = true;
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.caller.is_idle() && self.batches.is_empty() && !(self.has_failed && self.opens > 0)
    }

    pub(super) fn proceed(&mut self, cx: &mut Client<'_, Clients>) {
        if self.caller.is_paused() {
            self.caller.proceed(Lane::Main, cx);
        } else if let Some((backlog, batch)) = self.backlog.as_mut().zip(self.batches.pop_front()) {
            // The application publishes on after an error. It is the producer that must refuse.
            let mut idle = None;
            for message in batch {
                let number = message.data[0];
                match backlog.push(Ok(message), || Some(number)) {
                    Ok(sender) => idle = idle.or(sender),
                    Err(_) => self.outcomes.push((number, None)),
                }
            }
            self.sending = idle.and_then(|sender| backlog.reload(sender));
            self.send(Outcome::Begin, cx);
        } else {
            self.restart();
            self.opens -= 1;
            let open = BrokerCommand::OpenProducer { name: Some(NAME.into()) };
            self.caller.start(Call::Write(EventCommand::Broker(open)), Lane::Main, cx);
        }
    }

    pub(super) fn receive(&mut self, outcome: Outcome, cx: &mut Client<'_, Clients>) {
        if self.backlog.is_some() {
            return self.send(outcome, cx);
        }
        let Ok((id, count)) = answers::opened(outcome) else { return };
        self.backlog = Some(Backlog::new(Publisher::new(Some(id))));
        self.has_failed = false;
        // It skips as many messages as are stored, and sends the refused ones again.
        let mut numbers = 1..;
        let mut is_new = |_: &TopicMessage| numbers.next() > Some(count);
        self.batches = self.file.iter().flatten().cloned().collect();
        self.batches.iter_mut().for_each(|batch| batch.retain(&mut is_new));
        self.batches.retain(|batch| !batch.is_empty());
        self.outcomes.retain(|(_, id)| id.is_some());
    }

    fn send(&mut self, mut outcome: Outcome, cx: &mut Client<'_, Clients>) {
        while let Some((sender, waiters)) = &mut self.sending {
            let step = |outcome| Ok::<_, Infallible>(sender.step(outcome));
            let Some(Ok(results)) = self.caller.drive(outcome, Lane::Main, cx, step) else { return };
            for (result, number) in results.into_iter().zip(std::iter::from_fn(|| waiters.pop_front())) {
                self.has_failed |= result.is_err() && self.opens > 0;
                if !matches!(result, Err(BrokerError::Request(Error::Unknown(_)))) {
                    self.outcomes.push((number, result.ok()));
                }
            }
            if waiters.is_empty() {
                let idle = self.sending.take().zip(self.backlog.as_mut());
                self.sending = idle.and_then(|((sender, _), backlog)| backlog.reload(sender));
            }
            outcome = Outcome::Begin;
        }
    }
}
