//! Outbox and inbox: transactions insert rows, relays publish them to the log, and consumers handle them.
//!
//! Three worlds are counterexamples. Each has a database that breaks one rule of the traits `Outbox` and `Inbox`.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use quorate::events::EventResponse;
use quorate::events::inbox::{Inbox, InboxKey, handle_once};
use quorate::events::outbox::OutboxRow;
use quorate::events::{Append, EventCommand, EventId, EventLog, EventPosition, EventQuery, ExpectedVersion};
use quorate::internal::events::Round;
use quorate::time::Time;
use quorate_check::check::Protocol;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};

use super::history::{all_events, forget_ids, scanned};

const LEAVES: &str = "a row is marked only after it is in the log";
const ORDER: &str = "the rows of a key first arrive in the order of their commits";
const ONCE: &str = "a message takes effect at most once at each consumer";
const HANDLED: &str = "a message that a consumer has passed has taken effect";
const REPORTED: &str = "a round fails exactly if it leaves one of its rows unmarked";
const LATE: &str = "a row is sent after a row with a higher number";
const REPEATED: &str = "all rows are sent, and one is in the log twice";
const DROPPED: &str = "all consumers have passed a repeated message";

/// Without relays, the log begins with these rows.
const PREPARED: [usize; 3] = [0, 1, 0];

/// The checks of outbox and inbox.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    Protocol::new("outbox", "Richardson 2018, Microservices Patterns, section 3.3")
        .model_world("two-relays", "two rows of one key, two relays and a crash", |_| {
            (Pipeline::new(&[0, 0], 2, 0), Scope::new(3).crashes(1).goals(&[REPEATED]))
        })
        .model_world("late-commit", "three rows of two keys commit in any order; a lost reply", |_| {
            (Pipeline::new(&[0, 1, 0], 1, 0), Scope::new(2).failures(1).goals(&[LATE]))
        })
        .model_world("inbox", "two consumers, a repeated message, a failed transaction and a crash", |_| {
            (Pipeline::new(&[], 0, 2), Scope::new(3).crashes(1).goals(&[DROPPED]))
        })
        .model_counterexample(
            "cursor",
            "the database marks all rows up to the highest sent one",
            LEAVES,
            |_| (Pipeline { flaw: Some(Flaw::Cursor), ..Pipeline::new(&[0, 1], 1, 0) }, Scope::new(2)),
        )
        .model_counterexample("unlocked", "writers do not lock their key", ORDER, |_| {
            (Pipeline { flaw: Some(Flaw::Unlocked), ..Pipeline::new(&[0, 0], 1, 0) }, Scope::new(2))
        })
        .model_counterexample(
            "two-transactions",
            "the inbox's key commits before the handler",
            HANDLED,
            |_| (Pipeline { flaw: Some(Flaw::TwoTransactions), ..Pipeline::new(&[], 0, 1) }, Scope::new(2)),
        )
        .model_simulated::<Pipeline>()
}

/// Client 0 runs the transactions that insert rows. The relays follow, and then the consumers.
#[derive(Clone, Debug, Hash)]
pub struct Pipeline {
    flaw: Option<Flaw>,
    /// The key of each row. Rows draw their numbers in this order.
    keys: Vec<u8>,
    begun: usize,
    /// In the order of their commits.
    committed: Vec<usize>,
    sent: BTreeSet<usize>,
    /// A round, with the number of its rows.
    relays: Vec<Option<(Round<()>, usize)>>,
    consumers: Vec<Consumer>,
    tables: Tables,
    /// How many transactions of consumers may still fail.
    failures: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Flaw {
    Cursor,
    Unlocked,
    TwoTransactions,
}

#[derive(Clone, Debug, Default, Hash)]
struct Consumer {
    /// Durable. It moves after the transaction, like an acknowledgement to a queue.
    passed: EventPosition,
    message: Option<(EventPosition, EventId)>,
    is_reading: bool,
}

#[derive(Clone, Debug, Default, Hash)]
struct Tables {
    inbox: BTreeSet<InboxKey>,
    effects: BTreeMap<(usize, EventId), u8>,
}

/// What a client does next.
#[derive(Clone, Copy, Debug, Hash)]
#[allow(missing_docs, clippy::exhaustive_enums, reason = "only the checker sees it")]
pub enum Action {
    Begin,
    Commit(usize),
    Select,
    Mark,
    Poll,
    Handle(Option<Failure>),
}

/// How a consumer's transaction fails.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
#[allow(missing_docs, clippy::exhaustive_enums, reason = "only the checker sees it")]
pub enum Failure {
    InHandler,
    BeforeCommit,
    AfterCommit,
}

struct Transaction<'a> {
    committed: &'a mut Tables,
    open: Tables,
    failure: Option<Failure>,
    flaw: Option<Flaw>,
}

impl Inbox for Transaction<'_> {
    type Error = Failure;

    async fn insert(&mut self, key: &InboxKey) -> Result<bool, Failure> {
        if self.flaw == Some(Flaw::TwoTransactions) {
            self.committed.inbox.insert(key.clone());
        }
        Ok(self.open.inbox.insert(key.clone()))
    }

    async fn commit(self) -> Result<(), Failure> {
        if self.failure != Some(Failure::BeforeCommit) {
            *self.committed = self.open;
        }
        self.failure.filter(|failure| *failure != Failure::InHandler).map_or(Ok(()), Err)
    }
}

const fn id(row: usize) -> EventId {
    EventId(row as u128)
}

fn append(row: &OutboxRow) -> EventCommand {
    EventCommand::Append(Append::new(row.key.as_str(), ExpectedVersion::Any, [row.to_event()]))
}

impl Pipeline {
    fn new(keys: &[u8], relays: usize, consumers: usize) -> Self {
        Self {
            flaw: None,
            keys: keys.to_vec(),
            begun: 0,
            committed: Vec::new(),
            sent: BTreeSet::new(),
            relays: vec![None; relays],
            consumers: vec![Consumer::default(); consumers],
            tables: Tables::default(),
            failures: 1,
        }
    }

    fn unsent(&self) -> impl Iterator<Item = OutboxRow> {
        let rows = (0..self.begun).filter(|row| self.committed.contains(row) && !self.sent.contains(row));
        rows.map(|row| OutboxRow::new(id(row), self.keys[row].to_string(), "", Vec::new()))
    }

    fn publish(&mut self, cx: &mut Client<'_, Self>) {
        let Some((relay, _)) = &mut self.relays[cx.id() - 1] else { return };
        for row in relay.take_ready() {
            cx.write(row.id, append(&row));
        }
    }

    fn consumer(&self, client: usize) -> Option<usize> {
        client.checked_sub(1 + self.relays.len())
    }

    fn handle(&mut self, consumer: usize, failure: Option<Failure>) {
        let Some((position, id)) = self.consumers[consumer].message.take() else { return };
        self.failures -= u8::from(failure.is_some());
        let (key, open) = (InboxKey::new(consumer.to_string(), "outbox", id), self.tables.clone());
        let transaction = Transaction { committed: &mut self.tables, open, failure, flaw: self.flaw };
        let handling = handle_once(transaction, &key, async |transaction| {
            if failure == Some(Failure::InHandler) {
                return Err(Failure::InHandler);
            }
            *transaction.open.effects.entry((consumer, id)).or_default() += 1;
            Ok(())
        });
        if let Poll::Ready(Ok(_)) = pin!(handling).poll(&mut Context::from_waker(Waker::noop())) {
            self.consumers[consumer].passed = position;
        }
    }
}

impl Model for Pipeline {
    type State = EventLog;
    type Action = Action;
    type Tag = EventId;
    type Ghost = ();

    fn actions(&self, client: usize, _: Time) -> Vec<Action> {
        if let Some(consumer) = self.consumer(client).map(|at| &self.consumers[at]) {
            let failures = [Failure::InHandler, Failure::BeforeCommit, Failure::AfterCommit];
            let failures = failures.into_iter().filter(|_| self.failures > 0).map(Some);
            return match consumer.message {
                Some(_) => failures.chain([None]).map(Action::Handle).collect(),
                None if self.relays.is_empty() && consumer.passed.0 == PREPARED.len() as u64 => vec![],
                None => (!consumer.is_reading).then_some(Action::Poll).into_iter().collect(),
            };
        }
        if client == 0 {
            let open = || (0..self.begun).filter(|row| !self.committed.contains(row));
            let is_free =
                |key: &u8| self.flaw == Some(Flaw::Unlocked) || open().all(|row| self.keys[row] != *key);
            let begin = self.keys.get(self.begun).is_some_and(is_free).then_some(Action::Begin);
            return open().map(Action::Commit).chain(begin).collect();
        }
        match &self.relays[client - 1] {
            None if self.unsent().next().is_some() => vec![Action::Select],
            Some((round, _)) if round.is_over() => vec![Action::Mark],
            _ => vec![],
        }
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        let consumer = self.consumer(cx.id()).unwrap_or_default();
        match action {
            Action::Begin => self.begun += 1,
            Action::Commit(row) => self.committed.push(row),
            Action::Select => {
                self.relays[cx.id() - 1] = Some((Round::new(self.unsent()), self.unsent().count()));
                self.publish(cx);
            }
            Action::Mark => {
                let Some((relay, rows)) = self.relays[cx.id() - 1].take() else { return };
                let covers =
                    |sent: &EventId, row| *sent == row || (self.flaw == Some(Flaw::Cursor) && *sent > row);
                let marked = (0..self.begun)
                    .filter(|row| relay.acknowledged().iter().any(|sent| covers(sent, id(*row))));
                self.sent.extend(marked);
                let is_complete = relay.acknowledged().len() == rows;
                cx.ensure(relay.finish::<()>().ok() == is_complete.then_some(rows), REPORTED);
            }
            Action::Poll => {
                self.consumers[consumer].is_reading = true;
                cx.read_local(id(0), EventQuery::After(self.consumers[consumer].passed));
            }
            Action::Handle(failure) => self.handle(consumer, failure),
        }
    }

    fn reply(&mut self, row: EventId, reply: Reply<EventLog>, cx: &mut Client<'_, Self>) {
        if let Some(consumer) = self.consumer(cx.id()) {
            let events =
                if let Reply::Read(answer) = reply { scanned(answer).unwrap_or_default() } else { vec![] };
            let consumer = &mut self.consumers[consumer];
            (consumer.message, consumer.is_reading) = (events.first().map(|it| (it.position, it.id)), false);
        } else if let Some((relay, _)) = &mut self.relays[cx.id() - 1] {
            let is_stored = matches!(reply, Reply::Written(EventResponse::Appended(_)));
            relay.published(row, is_stored.then_some(()).ok_or(()));
            self.publish(cx);
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        if let Some(at) = self.consumer(cx.id()) {
            self.consumers[at] = Consumer { passed: self.consumers[at].passed, ..Consumer::default() };
        } else if let Some(relay) = cx.id().checked_sub(1) {
            self.relays[relay] = None;
        }
    }

    fn prepared(&self) -> Vec<EventCommand> {
        let rows = PREPARED.into_iter().filter(|_| self.relays.is_empty());
        let appends = rows.map(|row| append(&OutboxRow::new(id(row), "0", "", Vec::new())));
        [forget_ids()].into_iter().chain(appends).collect()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LEAVES, |view| {
                let arrived = arrivals(view);
                view.model.sent.iter().all(|row| arrived.contains(&id(*row)))
            }),
            Property::always(ORDER, |view| {
                let (Self { keys, committed, .. }, arrived) = (view.model, arrivals(view));
                let first = |row: &usize| arrived.iter().position(|it| *it == id(*row)).unwrap_or(usize::MAX);
                keys.iter()
                    .all(|key| committed.iter().filter(|row| keys[**row] == *key).map(first).is_sorted())
            }),
            Property::always(ONCE, |view| view.model.tables.effects.values().all(|count| *count == 1)),
            Property::always(HANDLED, |view| {
                let (Self { consumers, tables, .. }, events) = (view.model, all_events(view.state));
                consumers.iter().enumerate().all(|(at, consumer)| {
                    let mut passed = events.iter().filter(|event| event.position <= consumer.passed);
                    passed.all(|event| tables.effects.contains_key(&(at, event.id)))
                })
            }),
            Property::observed(REPORTED),
            Property::sometimes(LATE, |view| {
                Self::is_settled(view) && arrivals(view).first() == Some(&id(1))
            }),
            Property::sometimes(REPEATED, |view| {
                Self::is_settled(view) && arrivals(view).len() > view.model.begun
            }),
            Property::sometimes(DROPPED, |view| {
                Self::is_settled(view) && !view.model.tables.effects.is_empty()
            }),
        ]
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let keys = [(); 8].map(|()| u8::from(rng.per_mille(500)));
        (Self { failures: 4, ..Self::new(&keys, 2, 2) }, Scope::new(5).crashes(1).duplicates(1).lag(2))
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        let (Self { keys, sent, consumers, .. }, events) = (view.model, arrivals(view).len() as u64);
        sent.len() == keys.len() && consumers.iter().all(|consumer| consumer.passed.0 == events)
    }
}

fn arrivals(view: &View<'_, Pipeline>) -> Vec<EventId> {
    all_events(view.state).iter().map(|event| event.id).collect()
}
