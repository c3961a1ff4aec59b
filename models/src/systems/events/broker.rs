//! The model of topics and queues: producers that retry, consumers that fail, and an operator.

// | file | concern |
// |---|---|
// | `broker/clients.rs` | the clients of a world, and the operator |
// | `broker/producer.rs`, `broker/consumer.rs`, `broker/subscriber.rs` | applications around the machines of the driver |
// | `broker/wakeups.rs` | whom an entry wakes |
// | `broker/line.rs`, `broker/flush.rs` | worlds without a broker: the line of idle consumers, and the verdict of a flush |
// | `broker/backlogs.rs` | what each group is owed, as plain lists, and the properties |
// | `broker/fuzz.rs` | arbitrary commands and snapshots |

mod backlogs;
mod clients;
mod consumer;
mod flush;
pub mod fuzz;
mod line;
mod producer;
mod subscriber;
mod wakeups;

use quorate::events::broker::{BrokerCommand, MessageId, ProducerId, TopicMessage, Verdict};
use quorate::raft::Index;
use quorate_check::check::{Level, Protocol};
use quorate_check::state_machine::Scope;

use backlogs::{DEAD, DRAINED, ONCE, REFUSED, REPEATED, STALE};
use clients::{Clients, Order, config, declare};
use consumer::{ACK_TIMEOUT, Pace};

/// The worlds and the simulation.
#[must_use]
pub fn protocol() -> Protocol {
    Protocol::new("broker", "Hohpe and Woolf 2003, Enterprise Integration Patterns")
        .model_world("attempts", "two messages use up two attempts", attempts)
        .model_world("receipts", "a delivery times out, and its receipt meets the next delivery", receipts)
        .model_world("keys", "a dead letter is redriven while its key has moved on", keys)
        .model_world("strict-keys", "a dead letter blocks its key, and is redriven or discarded", strict_keys)
        .model_world("producer", "a producer repeats or gives up batches while the broker is full", producer)
        .model_world("expiry", "a named producer is replaced during a publish", |it| expiry(true, it))
        .model_world("eviction", "an unnamed producer is forgotten during a publish", |it| expiry(false, it))
        .model_counterexample(
            "resent",
            "an eviction, and a transport that sends one attempt twice",
            ONCE,
            resent,
        )
        .model_world("fan-out", "groups with wildcards come and go, under retention", fan_out)
        .model_world("restore", "a backup replaces a delivery", restore)
        .model_world("lost-batch", "a backup lacks a batch of an open producer", lost_batch)
        .model_world("count", "a named producer resumes after a lost reply, a refusal and a crash", count)
        .model_world("prefetch", "messages wait for a slow consumer, which may leave", prefetch)
        .model_world("new-group", "a consumer starts at a replica that lags, and loses a reply", new_group)
        .model_world("topics", "a subscriber sleeps through other topics, under retention", topics)
        .world("line", "idle consumers that are called, and leave, lapse or fetch", line::world)
        .world("flush", "two handles of a producer flush while its publishes fail", flush::world)
        .model_simulated::<Clients>()
}

fn more(level: Level) -> u32 {
    (level != Level::Quick).into()
}

fn attempts(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().group("g", config("a", 2)).backlog([None, None]);
    let clients = clients.consumer("g", 2, [Verdict::Retry; 2]).fetches(3, Pace::Eager);
    (clients, Scope::new(1).ticks(more(level)).crashes(more(level)).goals(&[DEAD, DRAINED]))
}

fn receipts(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().group("g", config("a", 2)).backlog([None]);
    let clients = clients.consumer("g", 2, [Verdict::Extend]).fetches(2, Pace::Eager);
    let clients = Clients { expects_copies: more(level) > 0, ..clients };
    (clients, Scope::new(1).ticks(1).duplicates(more(level)).goals(&[STALE, DRAINED]))
}

fn keys(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().group("g", config("a", 2)).backlog([Some("k"), Some("k")]);
    let ids = vec![MessageId { index: Index(4), offset: 0 }];
    let redrive = Order::Send(BrokerCommand::Redrive { group: "g".into(), ids });
    let clients = clients.consumer("g", 2, [Verdict::Reject]).fetches(2, Pace::Eager).operator([redrive]);
    (clients, Scope::new(2).failures(more(level)).goals(&[DEAD, DRAINED]))
}

fn strict_keys(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().strict_group("g", config("a", 2)).backlog([Some("k"), Some("k")]);
    let ids = vec![MessageId { index: Index(4), offset: 0 }];
    let redrive = BrokerCommand::Redrive { group: "g".into(), ids: ids.clone() };
    let discard = BrokerCommand::Discard { group: "g".into(), ids };
    let clients = clients.consumer("g", 2, [Verdict::Reject]).fetches(2, Pace::Eager);
    let clients = clients.operator([redrive, discard].map(Order::Send));
    (clients, Scope::new(2).failures(more(level)).goals(&[DEAD, DRAINED]))
}

fn producer(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().limits(|it| it.max_bytes = 500).group("g", config("a", 1));
    let delete = Order::Send(BrokerCommand::DeleteGroup { group: "g".into() });
    let clients = clients.producer(0, [&["a", "a"], &["a"]]).operator([delete]);
    (clients, Scope::new(2).failures(1 + more(level)).goals(&[REPEATED, REFUSED]))
}

fn expiry(is_named: bool, level: Level) -> (Clients, Scope) {
    let clients =
        Clients::default().limits(|it| it.max_producers = 1).producer(2 * u8::from(is_named), [&["a"]]);
    let open = Order::Send(BrokerCommand::OpenProducer { name: is_named.then(|| "p".into()) });
    (clients.operator([open]), Scope::new(2).failures(1).crashes(1 + more(level)).goals(&[REPEATED]))
}

/// The producer takes `ProducerExpired` for proof that its batch is not stored.
fn resent(_: Level) -> (Clients, Scope) {
    (expiry(false, Level::Quick).0, Scope::new(2).duplicates(1).goals(&[]))
}

fn fan_out(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().group("all", config("#", 1)).group("g", config("a/#", 1));
    let orders = [BrokerCommand::DeleteGroup { group: "all".into() }, declare("all", config("+/b", 1))];
    let clients = clients.producer(0, [&["a", "$a/b", "a/b"]]).consumer("g", 2, []).fetches(1, Pace::Eager);
    (clients.operator(orders.map(Order::Send)), Scope::new(3).failures(more(level)).goals(&[DRAINED]))
}

fn restore(level: Level) -> (Clients, Scope) {
    let clients = Clients::default()
        .group("g", config("a", 2))
        .backlog([None])
        .consumer("g", 2, [])
        .fetches(2, Pace::Eager);
    (clients, Scope::new(1).restores(1).failures(more(level)).goals(&[STALE]))
}

fn lost_batch(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().producer(2, [&["a"], &["a"]]);
    (clients, Scope::new(1).restores(1).failures(more(level)).goals(&[DRAINED]))
}

fn count(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().producer(2, [&["a"], &["a", "+", "a"]]);
    (clients, Scope::new(1).failures(1).crashes(more(level)).goals(&[REPEATED, DRAINED]))
}

fn prefetch(level: Level) -> (Clients, Scope) {
    let mut config = config("a", 2);
    config.ack_timeout = ACK_TIMEOUT;
    let clients = Clients::default().group("g", config).backlog([None; 3]).consumer("g", 2, []);
    (clients.fetches(2, Pace::Slow), Scope::new(1).ticks(2).failures(more(level)).goals(&[]))
}

fn new_group(level: Level) -> (Clients, Scope) {
    let publish = BrokerCommand::Publish {
        producer: ProducerId(Index(2)),
        sequence: 1,
        messages: vec![TopicMessage::new("a", None, [1])],
    };
    let mut clients = Clients { awaits_operator: true, ..Clients::default() };
    clients.prepared.push(BrokerCommand::OpenProducer { name: None });
    let clients = clients.consumer("g", 1, []).fetches(1, Pace::Patient);
    let orders = [declare("g", config("a", 1)), publish].map(Order::Send);
    (clients.operator(orders), Scope::new(2).lag(2).failures(1 + more(level)).goals(&[STALE, DRAINED]))
}

fn topics(_: Level) -> (Clients, Scope) {
    let clients = Clients::default().limits(|it| it.retain_bytes = 300).producer(0, [&["b"], &["a"], &["a"]]);
    (clients.subscriber("a"), Scope::new(2).goals(&[DRAINED]))
}
