//! The client side of a consumer. It waits until its group has messages, fetches a batch, and hands them to
//! the application one at a time. Its *credit* is the most messages that it may hold without a verdict.
//!
//! A *prefetched* message has been delivered as far as the broker is concerned, but the application has not
//! received it yet. Its ack timeout is already running while the application works on earlier messages. If it
//! expired, the message would lose an attempt without any handler having seen it, and another consumer could
//! process it while we still hold it. So we release a prefetched message back to the group after half of its
//! timeout.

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

/// The least time for which we keep fetched messages before releasing them. Otherwise, with a very short ack
/// timeout, messages would be released before the application could take any.
const MIN_WAIT: Duration = Duration::from_millis(20);

/// The credit and the prefetched messages of a consumer. Its methods may queue verdicts, so after each call
/// the caller must send the pending [verdicts](Self::take_verdicts).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Prefetch {
    credit: u32,
    /// How many messages the application has received and not yet given a verdict for.
    handed_out: u32,
    messages: VecDeque<(Receipt, Arc<TopicMessage>)>,
    /// A message handed out at or after this time has used up part of its ack timeout while it was
    /// prefetched, so we send `Verdict::Extend` to restart the timeout.
    extend_at: Time,
    /// When the messages that are still prefetched are released back to the group.
    release_at: Time,
    verdicts: Vec<(Receipt, Verdict)>,
    is_fetching: bool,
    /// Set once the consumer is closed or has failed for good. `turn` reports it when no prefetched message
    /// is left.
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
    /// A consumer of `group`. If the name or the credit is invalid, the first `turn` returns that error.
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

    /// Decides what to do now that the application wants a message. `None` means wait: a fetch is in flight,
    /// or the application already holds as many messages as the credit allows.
    pub fn turn(&mut self, now: Time) -> Option<Turn> {
        // Check the release deadline here too, because the driver's timer may be late, for example after the
        // process was suspended. We must not hand out a message that may have timed out.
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

    /// Starts a fetch. The caller must run it to completion and pass the result to [`hold`](Self::hold), even
    /// if the application drops the consumer, so that the fetched messages get released.
    pub fn fetch(&mut self, group: &str, now: Time) -> Fetching {
        self.is_fetching = true;
        Fetching { group: group.into(), credit: self.free_credit(), began: now, receipts: Vec::new() }
    }

    /// Stores the messages of a completed fetch as prefetched. If any are held, returns the time at which to
    /// call [`release_due`](Self::release_due).
    pub fn hold(&mut self, fetched: Fetched, now: Time) -> Option<Time> {
        let Fetched { began, receipts, content } = fetched;
        self.is_fetching = false;
        let (messages, ack_timeout) = content.unwrap_or_else(|error| {
            // A transient error does not stop the consumer. If the fetch took effect although we got no
            // response, its deliveries time out and are redelivered.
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
        // The broker cannot have started the ack timeouts before `began`, so it is safe to measure from
        // there. But a slow fetch, such as one that waited for an election, may be past the halfway point
        // already. Its messages were still in flight when we read them just now, so keep them for a short
        // time anyway.
        self.extend_at = began.after(ack_timeout / 10);
        self.release_at = began.after(ack_timeout / 2).max(now.after(MIN_WAIT.max(ack_timeout / 10)));
        (!self.messages.is_empty()).then_some(self.release_at)
    }

    /// Releases the prefetched messages back to their group if `release_at` has passed.
    pub fn release_due(&mut self, now: Time) {
        if now >= self.release_at {
            self.release();
        }
    }

    /// Closes the consumer and releases its prefetched messages, because the application has dropped it or
    /// the node is stopping. If a fetch is in flight, `hold` releases those messages when they arrive.
    pub fn close(&mut self) {
        self.end.get_or_insert(STOPPED.into());
        self.release();
    }

    /// Frees one unit of credit, after the application has given its verdict on a message.
    pub const fn finish(&mut self) {
        self.handed_out = self.handed_out.saturating_sub(1);
    }

    /// Takes the `Release` and `Extend` verdicts that the caller must now send to the broker.
    pub fn take_verdicts(&mut self) -> Vec<(Receipt, Verdict)> {
        take(&mut self.verdicts)
    }

    fn release(&mut self) {
        self.verdicts.extend(self.messages.drain(..).map(|(receipt, _)| (receipt, Verdict::Release)));
    }
}

/// Reads how many messages of a group are ready, retrying through elections and partitions. A fetch is a log
/// entry even if it finds nothing, so idle consumers use this read to decide whether to fetch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Readiness {
    group: String,
    is_local: bool,
}

impl Readiness {
    /// A machine that counts the ready messages of `group`.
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
            // The group may have been declared through another node, and our replica may not have applied
            // that yet. Confirm with a linearizable read before failing.
            Err(BrokerError::NoSuchGroup { .. }) if is_local => Ok(Next::Call(Call::Read(query()))),
            status => Ok(Next::Done(status?.ready)),
        }
    }
}

/// One fetch, in two calls: a write that marks messages as delivered and returns their receipts, then a local
/// read of their content.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fetching {
    group: String,
    credit: u32,
    began: Time,
    receipts: Vec<Receipt>,
}

/// The message for each receipt (`None` if that delivery is no longer in flight), and the group's ack
/// timeout.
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
                // A local read is enough, because this node has applied the fetch by the time we get its
                // response. A message is missing from the answer only if its delivery is no longer in flight.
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
