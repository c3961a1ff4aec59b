//! Producers, consumers and an operator. They decide as `driver::events` does.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::events::broker::{
    BrokerAnswer, BrokerCommand as Command, BrokerError, BrokerLimits, BrokerQuery,
    BrokerResponse as Response, GroupConfig, MessageId, ProducerId, Receipt, TopicMessage, Verdict,
};
use quorate::events::{EventAnswer, EventCommand, EventLog, EventQuery, EventResponse};
use quorate::raft::Index;
use quorate::time::Time;
use quorate_check::simulate::{Rng, to_u32};
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View};

use super::backlogs::{self, Backlogs};

#[derive(Clone, Debug, Hash)]
pub(super) struct Clients {
    /// The limits are the first one.
    prepared: Vec<Command>,
    /// Each client, and whether it waits for a reply.
    pub(super) roles: Vec<(Role, bool)>,
    /// The content of a message is its number.
    messages: u8,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Role {
    Producer(Producer),
    Consumer(Consumer),
    Operator(VecDeque<Order>),
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Producer {
    name: Option<String>,
    id: Option<ProducerId>,
    sequence: u64,
    pub(super) batches: VecDeque<Vec<TopicMessage>>,
    /// Whether an attempt of the first batch has an unknown outcome.
    is_unknown: bool,
    /// Whether it knows that its transport may run an attempt twice. That of `driver::events` never does.
    expects_copies: bool,
    /// The messages whose outcome it knows, with the ids of the stored ones.
    pub(super) outcomes: Vec<(u8, Option<MessageId>)>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Consumer {
    pub(super) group: &'static str,
    credit: u32,
    held: Vec<Receipt>,
    /// It may give each of these verdicts once, in place of an acknowledgement.
    mishaps: Vec<Verdict>,
    /// In a world: its remaining fetches. It then makes one call at a time, and does not read before a fetch.
    fetches: Option<u8>,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Order {
    Send(Command),
    /// Waits for dead letters in this group, and redrives them.
    Redrive(&'static str),
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Proceed,
    /// A producer continues with its next batch after an unknown outcome.
    GiveUp,
    /// A verdict on the oldest delivery that a consumer holds.
    Settle(Verdict),
}

/// A delivery times out with the first tick after its start, and has no backoff.
pub(super) fn config(filter: &str, max_attempts: u32) -> GroupConfig {
    let mut config = GroupConfig::new(filter);
    (config.ack_timeout, config.backoff) = (Duration::from_millis(1), Duration::ZERO);
    config.max_attempts = max_attempts;
    config
}

pub(super) fn declare(group: &str, config: GroupConfig) -> Command {
    Command::Declare { group: group.into(), config }
}

impl Default for Clients {
    /// Retention removes each message as early as it may.
    fn default() -> Self {
        let prepared = vec![Command::SetLimits(BrokerLimits::default())];
        Self { prepared, roles: Vec::new(), messages: 0 }.limits(|limits| limits.retain_bytes = 0)
    }
}

impl Clients {
    pub(super) fn limits(mut self, change: impl FnOnce(&mut BrokerLimits)) -> Self {
        if let Command::SetLimits(limits) = &mut self.prepared[0] {
            change(limits);
        }
        self
    }

    pub(super) fn group(mut self, name: &str, config: GroupConfig) -> Self {
        self.prepared.push(declare(name, config));
        self
    }

    /// Publishes a message to the topic `a` for each key, before the clients begin.
    pub(super) fn backlog<const N: usize>(mut self, keys: [Option<&str>; N]) -> Self {
        self.prepared.push(Command::OpenProducer { name: None });
        let producer = ProducerId(Index(self.prepared.len() as u64));
        let messages = keys.map(|key| self.message("a", key)).into();
        self.prepared.push(Command::Publish { producer, sequence: 0, messages });
        self
    }

    fn message(&mut self, topic: &str, key: Option<&str>) -> TopicMessage {
        self.messages += 1;
        TopicMessage::new(topic, key, [self.messages])
    }

    /// Each batch is a list of topics.
    pub(super) fn producer<const N: usize>(mut self, is_named: bool, batches: [&[&str]; N]) -> Self {
        let batches =
            batches.map(|topics| topics.iter().map(|topic| self.message(topic, None)).collect()).into();
        self.role(Role::Producer(Producer {
            name: is_named.then(|| "p".into()),
            batches,
            ..Producer::default()
        }))
    }

    pub(super) fn consumer(self, group: &'static str, credit: u32, mishaps: impl Into<Vec<Verdict>>) -> Self {
        self.role(Role::Consumer(Consumer {
            group,
            credit,
            held: Vec::new(),
            mishaps: mishaps.into(),
            fetches: None,
        }))
    }

    /// Bounds the fetches of each consumer.
    pub(super) fn fetches(mut self, count: u8) -> Self {
        for (role, _) in &mut self.roles {
            if let Role::Consumer(it) = role {
                it.fetches = Some(count);
            }
        }
        self
    }

    pub(super) fn operator(self, orders: impl Into<VecDeque<Order>>) -> Self {
        self.role(Role::Operator(orders.into()))
    }

    fn role(mut self, role: Role) -> Self {
        self.roles.push((role, false));
        self
    }

    pub(super) fn producers(&self) -> impl Iterator<Item = &Producer> {
        self.roles.iter().filter_map(|(role, _)| if let Role::Producer(it) = role { Some(it) } else { None })
    }
}

impl Consumer {
    fn fetch(&self) -> Command {
        Command::Fetch { group: self.group.into(), credit: self.credit - to_u32(self.held.len() as u64) }
    }
}

impl Producer {
    fn command(&self) -> Command {
        match self.id {
            None => Command::OpenProducer { name: self.name.clone() },
            Some(producer) => {
                Command::Publish { producer, sequence: self.sequence, messages: self.batches[0].clone() }
            }
        }
    }

    /// A named producer is opened again after a failure, as by a new process.
    fn next_batch(&mut self, has_failed: bool) {
        self.batches.pop_front();
        (self.sequence, self.is_unknown) = (self.sequence + 1, false);
        self.id = self.id.filter(|_| !has_failed || self.name.is_none());
    }

    fn receive(&mut self, response: Option<Response>) {
        match response {
            None => self.is_unknown = self.id.is_some(),
            Some(Response::Opened { producer, .. }) => self.id = Some(producer),
            Some(Response::Published(published)) => {
                for (offset, message) in (0..).zip(&self.batches[0]) {
                    let id =
                        (offset < published.stored).then_some(MessageId { index: published.index, offset });
                    self.outcomes.push((message.data[0], id));
                }
                self.next_batch(published.refusal.is_some());
            }
            Some(Response::Refused(BrokerError::ProducerExpired))
                if !self.is_unknown && !self.expects_copies =>
            {
                self.id = None;
            }
            Some(_) => self.next_batch(true),
        }
    }
}

/// A consumer need not wait for the reply to a verdict.
type IsAwaited = bool;

impl Model for Clients {
    type State = EventLog;
    type Action = Action;
    type Tag = IsAwaited;
    type Ghost = Backlogs;

    fn actions(&self, client: usize, _: Time) -> Vec<Action> {
        let (role, is_waiting) = &self.roles[client];
        let (may_proceed, mut actions) = match role {
            Role::Producer(it) => (
                !it.batches.is_empty(),
                Vec::from_iter((it.is_unknown && !is_waiting).then_some(Action::GiveUp)),
            ),
            Role::Consumer(it) => {
                let may_settle = !it.held.is_empty() && (it.fetches.is_none() || !is_waiting);
                let verdicts = it.mishaps.iter().chain([&Verdict::Ack]).filter(|_| may_settle);
                (
                    it.held.len() < it.credit as usize && it.fetches != Some(0),
                    verdicts.copied().map(Action::Settle).collect(),
                )
            }
            Role::Operator(orders) => (!orders.is_empty(), Vec::new()),
        };
        actions.extend((may_proceed && !is_waiting).then_some(Action::Proceed));
        actions
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        let (role, is_waiting) = &mut self.roles[cx.id()];
        *is_waiting |= matches!(action, Action::Proceed);
        match (role, action) {
            (Role::Producer(it), Action::GiveUp) => it.next_batch(true),
            (Role::Producer(it), _) => cx.write(true, EventCommand::Broker(it.command())),
            (Role::Consumer(it), Action::Settle(verdict)) => {
                if let Some(at) = it.mishaps.iter().position(|mishap| *mishap == verdict) {
                    it.mishaps.remove(at);
                }
                *is_waiting |= it.fetches.is_some();
                let receipt = if verdict == Verdict::Extend { it.held[0] } else { it.held.remove(0) };
                let command = Command::Settle { group: it.group.into(), verdicts: vec![(receipt, verdict)] };
                cx.write(it.fetches.is_some(), EventCommand::Broker(command));
            }
            (Role::Consumer(it), _) if it.fetches.is_some() => {
                it.fetches = it.fetches.map(|left| left - 1);
                cx.write(true, EventCommand::Broker(it.fetch()));
            }
            (Role::Consumer(it), _) => {
                cx.read_local(true, EventQuery::Broker(BrokerQuery::Group(it.group.into())));
            }
            (Role::Operator(orders), _) => match &orders[0] {
                Order::Send(command) => cx.write(true, EventCommand::Broker(command.clone())),
                Order::Redrive(group) => {
                    let query = BrokerQuery::DeadLetters { group: (*group).into(), after: MessageId::START };
                    cx.read(true, EventQuery::Broker(query));
                }
            },
        }
    }

    fn reply(&mut self, is_awaited: bool, reply: Reply<EventLog>, cx: &mut Client<'_, Self>) {
        if !is_awaited {
            return;
        }
        let (response, answer) = match reply {
            Reply::Written(EventResponse::Broker(response)) => (Some(response), None),
            Reply::Read(EventAnswer::Broker(answer)) => (None, Some(answer)),
            _ => (None, None),
        };
        let (role, is_waiting) = &mut self.roles[cx.id()];
        let mut next = None;
        match (role, response, answer) {
            (Role::Producer(it), response, _) => it.receive(response),
            (Role::Consumer(it), Some(Response::Delivered(receipts)), _) => it.held.extend(receipts),
            (Role::Consumer(it), _, Some(BrokerAnswer::Group(status))) if status.ready > 0 => {
                next = Some(it.fetch());
            }
            (Role::Operator(orders), Some(_), _) => _ = orders.pop_front(),
            (Role::Operator(orders), _, Some(BrokerAnswer::DeadLetters(letters))) if !letters.is_empty() => {
                let Order::Redrive(group) = orders[0] else { return };
                next = Some(Command::Redrive {
                    group: group.into(),
                    ids: letters.iter().map(|it| it.id).collect(),
                });
            }
            _ => {}
        }
        *is_waiting = next.is_some();
        next.into_iter().for_each(|command| cx.write(true, EventCommand::Broker(command)));
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        let (role, is_waiting) = &mut self.roles[cx.id()];
        match role {
            Role::Producer(it) => {
                if it.id.is_some() && (*is_waiting || it.is_unknown) {
                    it.next_batch(true);
                }
                (it.id, it.sequence) = (None, 0);
            }
            Role::Consumer(it) => it.held.clear(),
            Role::Operator(_) => {}
        }
        *is_waiting = false;
    }

    fn properties(&self) -> Vec<Property<Self>> {
        backlogs::properties()
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let millis = |rng: &mut Rng, most| Duration::from_millis(rng.log_uniform(1, most));
        let mut clients = Self::default().limits(|it| {
            (it.max_bytes, it.retain_bytes) = (rng.log_uniform(1000, 20_000), rng.below(1000));
            (it.retain_for, it.max_producers) = (millis(rng, 3000), to_u32(rng.between(2, 3)));
        });
        for (name, filter) in [("g", "a/#"), ("h", "+/b"), ("idle", "#")] {
            let mut config = config(filter, to_u32(rng.between(1, 3)));
            (config.ack_timeout, config.backoff) = (millis(rng, 2000), millis(rng, 500));
            clients = clients.group(name, config);
        }
        clients = clients.backlog([Some("k"), None]);
        for name in [None, Some("p".into())] {
            let mut message = |rng: &mut Rng| {
                let topic = rng.pick(&["a", "a/b", "c/b", "$a/b"]).unwrap_or(&"a");
                clients.message(topic, rng.pick(&["k", "l"]).copied().filter(|_| rng.per_mille(700)))
            };
            let batches = (0..3).map(|_| (0..rng.between(1, 2)).map(|_| message(rng)).collect()).collect();
            clients = clients.role(Role::Producer(Producer { name, batches, ..Producer::default() }));
        }
        for group in ["g", "g", "h"] {
            let mishaps = [Verdict::Retry, Verdict::Reject, Verdict::Release, Verdict::Extend];
            clients = clients.consumer(group, to_u32(rng.between(1, 3)), mishaps);
        }
        let open = Order::Send(Command::OpenProducer { name: None });
        let delete = Order::Send(Command::DeleteGroup { group: "idle".into() });
        let has_copies = rng.per_mille(750);
        for (role, _) in &mut clients.roles {
            if let Role::Producer(it) = role {
                it.expects_copies = has_copies;
            }
        }
        let scope =
            Scope::new(6).failures(1).duplicates(has_copies.into()).crashes(1).lag(2).ticks(1).in_flight(8);
        (clients.operator([open, delete, Order::Redrive("g")]), scope)
    }

    fn prepared(&self) -> Vec<EventCommand> {
        self.prepared.iter().cloned().map(EventCommand::Broker).collect()
    }

    fn observe(
        backlogs: &mut Backlogs,
        before: &EventLog,
        entry: Entry<'_, EventLog>,
        after: &EventLog,
    ) -> Result<(), &'static str> {
        backlogs.observe(before, &entry, after)
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        backlogs::is_drained(view)
    }
}
