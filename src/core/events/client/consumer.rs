//! A consumer: it waits until its group has messages, fetches within its credit, and hands out one message at a time.
//!
//! A prefetched message is delivered in the log, but not yet handed to the application. Its timeout runs while the application
//! works on another message. After a timeout, another consumer may finish the message, and the attempt counts although no handler
//! has seen it. So a prefetched message is released after half of its timeout.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use super::{Call, Next, Outcome, STOPPED, Stepped, answers, may_pass};
use crate::events::EventQuery;
use crate::events::broker::{
    BrokerAnswer, BrokerCommand, BrokerError, BrokerQuery, BrokerResponse, Receipt, TopicMessage, Verdict,
};
use crate::time::Time;

/// The least time that a waiting consumer gets to take a message. Without it, a very short timeout would allow no progress.
const MIN_WAIT: Duration = Duration::from_millis(20);

/// The credit and the prefetched messages of a consumer. After each change, send the [verdicts](Self::take_verdicts).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Prefetch {
    credit: u32,
    /// The deliveries that the application holds.
    handed_out: u32,
    messages: VecDeque<(Receipt, Arc<TopicMessage>)>,
    /// From then on, a message that is handed out gets a new timeout.
    extend_at: Time,
    /// When the remaining messages are released.
    release_at: Time,
    verdicts: Vec<(Receipt, Verdict)>,
    is_fetching: bool,
    /// The error that ends the consumer.
    end: Option<BrokerError>,
}

/// What a consumer does when its application asks for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Hand out this delivery, and call [`Prefetch::finish`] after its verdict.
    Deliver(Receipt, Arc<TopicMessage>),
    /// Wait in the [`Line`](super::Line), and then [fetch](Prefetch::fetch).
    Fetch,
    /// The consumer has ended.
    End(BrokerError),
}

impl Prefetch {
    /// A consumer of `group`. With an invalid name or credit, it has ended already.
    pub fn new(group: &str, credit: u32) -> Self {
        Self {
            credit,
            handed_out: 0,
            messages: VecDeque::new(),
            extend_at: Time::ZERO,
            release_at: Time::ZERO,
            verdicts: Vec::new(),
            is_fetching: false,
            end: BrokerCommand::Fetch { group: group.into(), credit }.validate().err(),
        }
    }

    /// `None` while a fetch is pending, or the application holds the whole credit.
    pub fn turn(&mut self, now: Time) -> Option<Turn> {
        // The timer may be late, for example after the process was suspended.
        self.release_due(now);
        if let Some((receipt, message)) = self.messages.pop_front() {
            if now >= self.extend_at {
                self.verdicts.push((receipt, Verdict::Extend));
            }
            self.handed_out += 1;
            return Some(Turn::Deliver(receipt, message));
        }
        if let Some(error) = &self.end {
            return Some(Turn::End(error.clone()));
        }
        (!self.is_fetching && self.handed_out < self.credit).then_some(Turn::Fetch)
    }

    /// The number of messages that a fetch would ask for.
    pub const fn free_credit(&self) -> u32 {
        self.credit - self.handed_out
    }

    /// Begins a fetch. Run it to its end even if the application leaves, and pass its result to [`hold`](Self::hold).
    pub fn fetch(&mut self, group: &str, now: Time) -> Fetching {
        self.is_fetching = true;
        Fetching { group: group.into(), credit: self.free_credit(), began: now, receipts: Vec::new() }
    }

    /// Takes the messages of a fetch. Returns the time at which to call [`release_due`](Self::release_due), if it holds any.
    pub fn hold(&mut self, fetched: Fetched, now: Time) -> Option<Time> {
        let Fetched { began, receipts, content } = fetched;
        self.is_fetching = false;
        let (messages, ack_timeout) = content.unwrap_or_else(|error| {
            // The deliveries of a fetch with an unknown outcome time out.
            if !matches!(error, BrokerError::Request(error) if may_pass(error)) {
                self.end.get_or_insert(error);
            }
            (Vec::new(), Duration::ZERO)
        });
        let mut messages = messages.into_iter();
        for receipt in receipts {
            match messages.next().flatten() {
                Some(message) if self.end.is_none() => self.messages.push_back((receipt, message)),
                _ => self.verdicts.push((receipt, Verdict::Release)),
            }
        }
        // No timeout has started before the fetch. A fetch may have waited for a leader. Its messages were in flight a moment ago,
        // so they still get a short time.
        self.extend_at = began.after(ack_timeout / 10);
        self.release_at = began.after(ack_timeout / 2).max(now.after(MIN_WAIT.max(ack_timeout / 10)));
        (!self.messages.is_empty()).then_some(self.release_at)
    }

    /// Returns the prefetched messages to their group, if the time for them is over.
    pub fn release_due(&mut self, now: Time) {
        if now >= self.release_at {
            self.release();
        }
    }

    /// The application has dropped the consumer, or the node stops. A pending fetch releases its messages too.
    pub fn close(&mut self) {
        self.end.get_or_insert(STOPPED.into());
        self.release();
    }

    /// A delivery has got its verdict, which frees its credit.
    pub const fn finish(&mut self) {
        self.handed_out = self.handed_out.saturating_sub(1);
    }

    /// The releases and extensions that are due.
    pub fn take_verdicts(&mut self) -> Vec<(Receipt, Verdict)> {
        take(&mut self.verdicts)
    }

    fn release(&mut self) {
        self.verdicts.extend(self.messages.drain(..).map(|(receipt, _)| (receipt, Verdict::Release)));
    }
}

/// Counts the ready messages of a group, through elections and partitions. So an idle consumer writes nothing to the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Readiness {
    group: String,
    is_local: bool,
}

impl Readiness {
    /// The count for `group`.
    pub fn new(group: &str) -> Self {
        Self { group: group.into(), is_local: false }
    }

    /// See the [module](super).
    pub fn step(&mut self, outcome: Outcome) -> Stepped<u64, BrokerError> {
        let query = || EventQuery::Broker(BrokerQuery::Group(self.group.clone()));
        let begins = matches!(outcome, Outcome::Begin) || outcome.may_pass();
        let is_local = core::mem::replace(&mut self.is_local, begins);
        if begins {
            return Ok(Next::Call(Call::ReadLocal(query())));
        }
        match answers::group_status(outcome) {
            // This node may lag behind the one that has declared the group.
            Err(BrokerError::NoSuchGroup { .. }) if is_local => Ok(Next::Call(Call::Read(query()))),
            status => Ok(Next::Done(status?.ready)),
        }
    }
}

/// One fetch: a write that delivers messages, and a read of their content.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fetching {
    group: String,
    credit: u32,
    began: Time,
    receipts: Vec<Receipt>,
}

/// For each receipt its message, unless the delivery has ended; and the timeout of the group.
type Content = (Vec<Option<Arc<TopicMessage>>>, Duration);

/// The result of [`Fetching`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    began: Time,
    receipts: Vec<Receipt>,
    content: Result<Content, BrokerError>,
}

impl Fetching {
    /// See the [module](super).
    pub fn step(&mut self, outcome: Outcome) -> Next<Fetched> {
        let content = match self.advance(outcome) {
            Ok(Next::Call(call)) => return Next::Call(call),
            Ok(Next::Done(content)) => Ok(content),
            Err(error) => Err(error),
        };
        Next::Done(Fetched { began: self.began, receipts: take(&mut self.receipts), content })
    }

    fn advance(&mut self, outcome: Outcome) -> Stepped<Content, BrokerError> {
        let group = || self.group.clone();
        match outcome {
            Outcome::Begin => {
                Call::broker(BrokerCommand::Fetch { group: group(), credit: self.credit }).map(Next::Call)
            }
            Outcome::Written { .. } => {
                let BrokerResponse::Delivered(receipts) = answers::response(outcome)? else {
                    return answers::mismatch();
                };
                if receipts.is_empty() {
                    return Ok(Next::Done(Content::default()));
                }
                // This node has applied the fetch. A message is missing only if its delivery has ended since.
                let query = BrokerQuery::InFlight { group: group(), receipts: receipts.clone() };
                self.receipts = receipts;
                Ok(Next::Call(Call::ReadLocal(EventQuery::Broker(query))))
            }
            _ => match answers::of_broker(outcome)? {
                BrokerAnswer::InFlight { messages, ack_timeout } => Ok(Next::Done((messages, ack_timeout))),
                _ => answers::mismatch(),
            },
        }
    }
}
