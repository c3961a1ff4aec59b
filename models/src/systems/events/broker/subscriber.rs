//! A subscriber without a group, and the job of its node that wakes it.

use quorate::events::broker::{BrokerAnswer, BrokerError, MessageId};
use quorate::events::{EventAnswer, EventLog};
use quorate::internal::events::{Call, Interests, Outcome, TopicCursor};
use quorate::raft::Index;
use quorate_check::state_machine::{Client, Reply};

use super::super::caller::Caller;
use super::clients::{Clients, Lane};

pub(super) const NEWS: &str = "a subscriber misses no message that its node has found to be of another topic";

#[derive(Clone, Debug, Hash)]
pub(super) struct Subscriber {
    pub(super) filter: &'static str,
    cursor: TopicCursor,
    pub(super) caller: Caller,
    /// The job has seen the messages up to this entry.
    since: Index,
    is_asking: bool,
    pub(super) received: Vec<MessageId>,
    pub(super) missed: MessageId,
}

impl Subscriber {
    pub(super) fn new(filter: &'static str) -> Self {
        // A subscriber from the start would not be told of the first evictions.
        let start = MessageId { index: Index(1), offset: 0 };
        Self {
            filter,
            cursor: TopicCursor::new(filter, start),
            caller: Caller::default(),
            since: start.index,
            is_asking: false,
            received: Vec::new(),
            missed: start,
        }
    }

    pub(super) const fn may_proceed(&self) -> bool {
        !self.is_asking && !self.caller.is_in_flight()
    }

    fn interests(&self) -> Interests<()> {
        let mut interests = Interests::default();
        interests.insert(self.cursor.interest(), ());
        interests
    }

    pub(super) fn proceed(&mut self, cx: &mut Client<'_, Clients>) {
        if self.caller.call() == Some(&Call::Wait) {
            self.is_asking = true;
            cx.read_local(Lane::Side, self.interests().query(self.since));
        } else if let Some(outcome) = self.caller.proceed(Lane::Main, cx) {
            self.receive(outcome, cx);
        }
    }

    /// One round of the job.
    pub(super) fn receive_changes(&mut self, reply: Reply<EventLog>, cx: &mut Client<'_, Clients>) {
        self.is_asking = false;
        let answer = if let Reply::Read(answer) = reply { Some(answer) } else { None };
        if self.interests().concerned(answer.as_ref()).next().is_some() {
            let outcome = self.caller.wake(self.since);
            self.receive(outcome, cx);
        } else if let Some(EventAnswer::Changes(changes)) = answer {
            self.since =
                changes.messages.iter().flatten().fold(self.since, |since, (id, _)| since.max(id.index));
        }
    }

    pub(super) fn receive(&mut self, outcome: Outcome, cx: &mut Client<'_, Clients>) {
        let seen = self.since;
        if let Outcome::Answered(EventAnswer::Broker(BrokerAnswer::Topics(page))) = &outcome {
            self.since = page.cursor.index.max(seen);
        }
        match self.caller.drive(outcome, Lane::Main, cx, |outcome| self.cursor.step(outcome)) {
            None => {}
            Some(Ok((id, _))) => self.received.push(id),
            Some(Err(BrokerError::Missed { up_to })) => {
                cx.ensure(up_to.index > seen, NEWS);
                self.missed = up_to;
            }
            Some(Err(_)) => cx.ensure(false, NEWS),
        }
    }
}
