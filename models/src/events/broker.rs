//! The model of topics and queues: producers that retry, consumers that fail, and an operator.
//!
//! | file | concern |
//! |---|---|
//! | `broker/clients.rs` | producers, consumers and the operator |
//! | `broker/backlogs.rs` | what each group is owed, as plain lists, and the properties |
//! | `broker/fuzz.rs` | arbitrary commands and snapshots |

mod backlogs;
mod clients;
pub mod fuzz;

use std::time::Duration;

use quorate::events::broker::{BrokerCommand, Verdict};
use quorate_check::check::{Level, Protocol};
use quorate_check::state_machine::Scope;

use backlogs::{DEAD, DRAINED, REFUSED, REPEATED, STALE};
use clients::{Clients, Order, config, declare};

/// The worlds and the simulation.
#[must_use]
pub fn protocol() -> Protocol {
    Protocol::new("broker", "Hohpe and Woolf 2003, Enterprise Integration Patterns")
        .model_world("attempts", "two messages use up two attempts, and a consumer crashes", attempts)
        .model_world("receipts", "a delivery times out, and goes to a second consumer", receipts)
        .model_world("keys", "a dead letter is redriven while its key has moved on", keys)
        .model_world("producer", "a producer repeats or gives up batches while the broker is full", producer)
        .model_world("expiry", "a producer is replaced while its batch is on its way", expiry)
        .model_world("fan-out", "groups with wildcards come and go, under retention", fan_out)
        .model_world("restore", "a backup replaces deliveries and producers", restore)
        .model_simulated::<Clients>()
}

fn more(level: Level) -> u32 {
    (level != Level::Quick).into()
}

fn attempts(level: Level) -> (Clients, Scope) {
    let mut config = config("a", 2);
    (config.backoff, config.max_backoff) = (Duration::from_millis(1), Duration::from_millis(1));
    let clients =
        Clients::default().group("g", config).backlog([None, None]).consumer("g", 2, [Verdict::Retry]);
    (clients, Scope::new(1).ticks(2 + more(level)).crashes(1).failures(more(level)).goals(&[DEAD, DRAINED]))
}

fn receipts(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().group("g", config("a", 2)).backlog([None]);
    let clients = clients.consumer("g", 1, [Verdict::Release]).consumer("g", 1, [Verdict::Extend]);
    (clients, Scope::new(2).ticks(1 + more(level)).duplicates(1).goals(&[STALE, DRAINED]))
}

fn keys(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().group("g", config("a", 2)).backlog([Some("k"), Some("k"), Some("l")]);
    let clients = clients.consumer("g", 2, [Verdict::Reject]).operator([Order::Redrive("g")]);
    (clients, Scope::new(2).ticks(more(level)).goals(&[DEAD, DRAINED]))
}

fn producer(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().limits(|it| it.max_bytes = 500).group("g", config("a", 1));
    let clients = clients.producer(false, [&["a", "a"], &["a"]]).consumer("g", 1, []);
    (clients, Scope::new(2).failures(1 + more(level)).goals(&[REPEATED, REFUSED]))
}

fn expiry(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().limits(|it| it.max_producers = 2);
    let clients = clients.producer(true, [&["a"], &["a"]]).producer(false, [&["a"]]);
    let open = Order::Send(BrokerCommand::OpenProducer { name: None });
    (clients.operator([open]), Scope::new(3).failures(1).crashes(more(level)).goals(&[REPEATED]))
}

fn fan_out(level: Level) -> (Clients, Scope) {
    let clients =
        Clients::default().limits(|it| (it.retain_bytes, it.retain_for) = (300, Duration::from_secs(1)));
    let clients = clients.group("all", config("#", 1)).group("g", config("a/#", 1));
    let orders = [BrokerCommand::DeleteGroup { group: "all".into() }, declare("all", config("+/b", 1))];
    let clients = clients.producer(false, [&["a", "$a/b"], &["a/b"]]).consumer("g", 2, []);
    (clients.operator(orders.map(Order::Send)), Scope::new(3).ticks(more(level)).goals(&[DRAINED]))
}

fn restore(level: Level) -> (Clients, Scope) {
    let clients = Clients::default().group("g", config("a", 2)).producer(true, [&["a"], &["a"]]);
    (clients.consumer("g", 2, []), Scope::new(2).restores(1).failures(more(level)).goals(&[STALE]))
}
