//! The clients of a world: producers, consumers, subscribers and an operator. All but the operator run the machines of the driver.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::events::broker::{
    BrokerAnswer, BrokerCommand as Command, BrokerLimits, BrokerQuery, GroupConfig, MessageId, ProducerId,
    TopicMessage, Verdict,
};
use quorate::events::{EventAnswer, EventCommand, EventLog, EventQuery};
use quorate::internal::events::Outcome;
use quorate::raft::Index;
use quorate::time::Time;
use quorate_check::simulate::{Rng, to_u32};
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View};

use super::backlogs::{self, Backlogs};
use super::consumer::{Consumer, Pace};
use super::producer::Producer;
use super::subscriber::Subscriber;

#[derive(Clone, Debug, Hash)]
pub(super) struct Clients {
    /// The limits are the first one.
    pub(super) prepared: Vec<Command>,
    pub(super) roles: Vec<Role>,
    /// The content of a message is its number.
    pub(super) messages: u8,
    /// Whether the clients know that their transport may run an attempt twice. That of `driver::events` never does.
    pub(super) expects_copies: bool,
    /// Whether the other clients begin after the operator's last order.
    pub(super) awaits_operator: bool,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Role {
    Producer(Box<Producer>),
    Consumer(Box<Consumer>),
    Subscriber(Box<Subscriber>),
    /// Its orders, and whether it waits for a reply.
    Operator(VecDeque<Order>, bool),
}

/// Which of a client's calls a reply belongs to.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Lane {
    Main,
    /// The verdicts of a consumer, or the job that wakes a subscriber.
    Side,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Order {
    Send(Command),
    /// Waits for dead letters in this group, and redrives them.
    Redrive(&'static str),
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Proceed(Lane),
    /// The deadline of a producer's call passes.
    GiveUp,
    /// A verdict on the oldest delivery that a consumer holds.
    Settle(Verdict),
    /// The application drops its consumer.
    Leave,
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
        Self { prepared, roles: Vec::new(), messages: 0, expects_copies: false, awaits_operator: false }
            .limits(|limits| limits.retain_bytes = 0)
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

    pub(super) fn strict_group(mut self, name: &str, config: GroupConfig) -> Self {
        self.prepared.push(Command::DeclareStrict { group: name.into(), config });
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

    /// Each batch is a list of topics. With `opens` above 0, the producer has a name, and is opened at most so often.
    pub(super) fn producer<const N: usize>(mut self, opens: u8, batches: [&[&str]; N]) -> Self {
        let batches = batches.map(|topics| topics.iter().map(|topic| self.message(topic, None)).collect());
        self.role(Role::Producer(Box::new(Producer::new(opens, batches.into()))))
    }

    pub(super) fn consumer(self, group: &'static str, credit: u32, mishaps: impl Into<Vec<Verdict>>) -> Self {
        self.role(Role::Consumer(Box::new(Consumer::new(group, credit, mishaps.into()))))
    }

    /// Bounds the fetches of each consumer.
    pub(super) fn fetches(mut self, count: u8, pace: Pace) -> Self {
        for role in &mut self.roles {
            if let Role::Consumer(it) = role {
                it.fetches = Some(count);
                it.pace = pace;
            }
        }
        self
    }

    pub(super) fn subscriber(self, filter: &'static str) -> Self {
        self.role(Role::Subscriber(Box::new(Subscriber::new(filter))))
    }

    pub(super) fn operator(self, orders: impl Into<VecDeque<Order>>) -> Self {
        self.role(Role::Operator(orders.into(), false))
    }

    fn role(mut self, role: Role) -> Self {
        self.roles.push(role);
        self
    }

    pub(super) fn producers(&self) -> impl Iterator<Item = &Producer> {
        self.roles.iter().filter_map(|role| if let Role::Producer(it) = role { Some(&**it) } else { None })
    }
}

/// The operator repeats an order until it has a response. Returns whether it waits for another reply.
fn operate(orders: &mut VecDeque<Order>, reply: Reply<EventLog>, cx: &mut Client<'_, Clients>) -> bool {
    match (reply, &orders[0]) {
        (Reply::Written(_), _) => _ = orders.pop_front(),
        (Reply::Read(EventAnswer::Broker(BrokerAnswer::DeadLetters(letters))), Order::Redrive(group))
            if !letters.is_empty() =>
        {
            let ids = letters.iter().map(|it| it.id).collect();
            cx.write(Lane::Main, EventCommand::Broker(Command::Redrive { group: (*group).into(), ids }));
            return true;
        }
        _ => {}
    }
    false
}

impl Model for Clients {
    type State = EventLog;
    type Action = Action;
    type Tag = Lane;
    type Ghost = Backlogs;

    fn actions(&self, client: usize, now: Time) -> Vec<Action> {
        let has_orders = |role: &Role| matches!(role, Role::Operator(orders, _) if !orders.is_empty());
        let proceed = |is_possible: bool| Vec::from_iter(is_possible.then_some(Action::Proceed(Lane::Main)));
        match &self.roles[client] {
            Role::Operator(orders, is_waiting) => proceed(!orders.is_empty() && !is_waiting),
            _ if self.awaits_operator && self.roles.iter().any(has_orders) => Vec::new(),
            Role::Producer(it) if it.caller.is_paused() => vec![Action::GiveUp, Action::Proceed(Lane::Main)],
            Role::Producer(it) => proceed(it.caller.is_idle() && !it.is_finished()),
            Role::Consumer(it) => it.actions(now),
            Role::Subscriber(it) => proceed(it.may_proceed()),
        }
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        match (&mut self.roles[cx.id()], action) {
            (Role::Producer(it), Action::GiveUp) => {
                if let Some(outcome) = it.caller.give_up() {
                    it.receive(outcome, cx);
                }
            }
            (Role::Producer(it), _) => it.proceed(cx),
            (Role::Consumer(it), _) => it.act(action, cx),
            (Role::Subscriber(it), _) => it.proceed(cx),
            (Role::Operator(orders, is_waiting), _) => {
                *is_waiting = true;
                match &orders[0] {
                    Order::Send(command) => cx.write(Lane::Main, EventCommand::Broker(command.clone())),
                    Order::Redrive(group) => {
                        let query =
                            BrokerQuery::DeadLetters { group: (*group).into(), after: MessageId::START };
                        cx.read(Lane::Main, EventQuery::Broker(query));
                    }
                }
            }
        }
    }

    fn reply(&mut self, lane: Lane, reply: Reply<EventLog>, cx: &mut Client<'_, Self>) {
        let role = &mut self.roles[cx.id()];
        let caller = match (&mut *role, lane) {
            (Role::Operator(orders, is_waiting), _) => return *is_waiting = operate(orders, reply, cx),
            (Role::Subscriber(it), Lane::Side) => return it.receive_changes(reply, cx),
            (Role::Subscriber(it), Lane::Main) => &mut it.caller,
            (Role::Producer(it), _) => &mut it.caller,
            (Role::Consumer(it), _) => it.caller(lane),
        };
        let Some(mut outcome) = caller.receive(reply) else { return };
        if let Outcome::Written { is_in_doubt, .. } = &mut outcome {
            *is_in_doubt |= self.expects_copies;
        }
        match role {
            Role::Producer(it) => it.receive(outcome, cx),
            Role::Consumer(it) => it.receive(lane, outcome, cx),
            Role::Subscriber(it) => it.receive(outcome, cx),
            Role::Operator(..) => {}
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        match &mut self.roles[cx.id()] {
            Role::Producer(it) => it.restart(),
            Role::Consumer(it) => it.restart(),
            Role::Subscriber(it) => **it = Subscriber::new(it.filter),
            Role::Operator(_, is_waiting) => *is_waiting = false,
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        backlogs::properties(self)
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
        for opens in [0, 4] {
            let mut message = |rng: &mut Rng| {
                let topic = rng.pick(&["a", "a/b", "c/b", "$a/b"]).unwrap_or(&"a");
                clients.message(topic, rng.pick(&["k", "l"]).copied().filter(|_| rng.per_mille(700)))
            };
            let batches = (0..3).map(|_| (0..rng.between(1, 2)).map(|_| message(rng)).collect()).collect();
            clients = clients.role(Role::Producer(Box::new(Producer::new(opens, batches))));
        }
        for group in ["g", "g", "h"] {
            let mishaps = [Verdict::Retry, Verdict::Reject, Verdict::Release, Verdict::Extend];
            clients = clients.consumer(group, to_u32(rng.between(1, 3)), mishaps);
        }
        let open = Order::Send(Command::OpenProducer { name: None });
        let delete = Order::Send(Command::DeleteGroup { group: "idle".into() });
        let has_copies = rng.per_mille(750);
        clients.expects_copies = has_copies;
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
