//! An event store and a queue continue from the directory that `EventNode::open` of `8ab20df7` or
//! `02338dec` created.
//!
//! Two streams have 36 events. The oldest are in the pages of the archive, and the last six are only in the log.
//! A named producer has published the orders 1 to 7 to one consumer group:
//!
//! | order | state | recorded in |
//! |---|---|---|
//! | 1 | acknowledged | the snapshot |
//! | 2 | a dead letter | the snapshot |
//! | 3 | in flight | the snapshot |
//! | 4 | acknowledged | the log |
//! | 5 | in flight | the log |
//! | 6, 7 | never delivered | the log |

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate::driver::events::{Delivery, EventNode, Subscription};
use quorate::driver::service::Setup;
use quorate::events::broker::{BrokerError, GroupConfig, MessageId};
use quorate::events::{EventId, EventLimits, EventPosition, NewEvent, StoredEvent, StreamVersion};
use quorate::raft::Index;

use crate::fixture::{Fixture, NODES, Network, PATIENCE, SMALL_LOG_BYTES, force_snapshot, ok, reply, stop};
use crate::snapshots::replay_and_restore;

const EVENTS: u64 = 36;
const GROUP: &str = "mailer";
const PRODUCER: &str = "shop";
/// The deliveries in the archive time out after this much log time.
const STORED_ACK_TIMEOUT: Duration = Duration::from_secs(3);

type Consumer = Subscription<Delivery<u32>, BrokerError>;

/// The event at `position`, with its stream and its version. The two streams take turns.
fn event(position: u64) -> (&'static str, StreamVersion, NewEvent) {
    let stream = if position.is_multiple_of(2) { "bob" } else { "ada" };
    let event = NewEvent::with_id(EventId(position.into()), "Deposited", format!("{position:0100}"));
    (stream, StreamVersion(position.div_ceil(2)), event.metadata(format!("by {stream}")))
}

/// Appends the event at `position`, and returns whether the store had it already.
fn append(node: &EventNode, position: u64) -> bool {
    let (stream, version, event) = event(position);
    let appended = ok(node.append(stream, StreamVersion(version.0 - 1), [event]));
    assert_eq!((appended.position, appended.version), (EventPosition(position), version));
    appended.is_repeat
}

fn declare_group(node: &EventNode, ack_timeout: Duration) {
    let mut config = GroupConfig::new("orders/#");
    config.ack_timeout = ack_timeout;
    config.backoff = Duration::from_millis(10);
    ok(node.declare_group(GROUP, config));
}

fn publish(node: &EventNode, orders: RangeInclusive<u32>) {
    let (producer, stored) = ok(node.resume_producer(PRODUCER));
    assert_eq!(stored + 1, u64::from(*orders.start()));
    for order in orders {
        ok(producer.publish_keyed("orders/eu", &format!("customer-{order}"), &order));
    }
}

fn receive(consumer: &mut Consumer) -> Delivery<u32> {
    reply(consumer.recv()).unwrap().unwrap()
}

/// Opens the directory as its application would, and returns a setup for the same node. Only a setup can change timeouts.
fn open_for_setup(fixture: &Fixture) -> Setup {
    let node = EventNode::open(fixture.store(NODES[0])).unwrap();
    let cluster = node.service().health().cluster;
    stop(node.service());
    Network::new().service_setup(cluster, NODES[0], &NODES[..1])
}

fn write(fixture: &Fixture) {
    let mut setup = open_for_setup(fixture);
    setup.config.compact_after_bytes = SMALL_LOG_BYTES;
    let node = EventNode::start(setup, fixture.store(NODES[0])).unwrap();
    let mut limits = EventLimits::default();
    limits.page_bytes = 1000;
    limits.index_interval = 5;
    ok(node.set_limits(limits));
    (1..=30).for_each(|position| _ = append(&node, position));
    declare_group(&node, STORED_ACK_TIMEOUT);
    publish(&node, 1..=3);
    let mut consumer = node.consume(GROUP, 1);
    ok(receive(&mut consumer).ack());
    ok(receive(&mut consumer).reject());
    let in_flight = receive(&mut consumer);
    force_snapshot(node.service(), || declare_group(&node, STORED_ACK_TIMEOUT));
    // The node stops first, so the delivery cannot send a verdict.
    stop(node.service());
    drop(in_flight);

    let node = EventNode::open(fixture.store(NODES[0])).unwrap();
    (31..=EVENTS).for_each(|position| _ = append(&node, position));
    publish(&node, 4..=7);
    let mut consumer = node.consume(GROUP, 1);
    ok(receive(&mut consumer).ack());
    let in_flight = receive(&mut consumer);
    let status = ok(node.group_status(GROUP));
    assert_eq!((status.ready, status.in_flight, status.dead), (2, 2, 1));
    stop(node.service());
    drop(in_flight);
}

#[track_caller]
fn assert_events(found: Vec<StoredEvent>, positions: impl Iterator<Item = u64>) {
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.position.0)), Vec::from_iter(positions));
    for it in found {
        let content = NewEvent::with_id(it.id, it.kind, it.data).metadata(it.metadata);
        assert_eq!((&*it.stream, it.version, content), event(it.position.0));
    }
}

#[test]
fn streams_continue_with_their_archive_and_event_ids() {
    replay_and_restore("8ab20df7/events", write, assert_streams_continue);
}

#[test]
fn streams_of_0_1_4_continue() {
    replay_and_restore("02338dec/events", write, assert_streams_continue);
}

fn assert_streams_continue(fixture: &Fixture) {
    let node = EventNode::start(open_for_setup(fixture), fixture.store(NODES[0])).unwrap();

    assert_events(ok(node.read_all(EventPosition::START, usize::MAX)), 1..=EVENTS);
    assert_events(ok(node.read_stream("bob", StreamVersion(6), usize::MAX)), (14..=EVENTS).step_by(2));
    assert!(ok(node.service().status()).snapshot > Index(0));
    assert!(!ok(node.service().read_page(2)).is_empty());

    // The store recognises the retry of an event that the snapshot covers, and of one that is only in the log.
    assert!(append(&node, 1) && append(&node, EVENTS));

    // These events fill further pages, whose hashes cover the old ones.
    let last = EVENTS + 12;
    (EVENTS + 1..=last).for_each(|position| assert!(!append(&node, position)));
    assert_events(ok(node.read_all(EventPosition::START, usize::MAX)), 1..=last);
    stop(node.service());
}

#[test]
fn a_queue_delivers_exactly_its_unacknowledged_messages() {
    replay_and_restore("8ab20df7/events", write, assert_queue_continues);
}

#[test]
fn a_queue_of_0_1_4_continues() {
    replay_and_restore("02338dec/events", write, assert_queue_continues);
}

fn assert_queue_continues(fixture: &Fixture) {
    let node = EventNode::start(open_for_setup(fixture), fixture.store(NODES[0])).unwrap();
    assert_eq!(ok(node.group_status(GROUP)).backlog, 5);

    // New deliveries must not time out on a slow machine. The stored ones retain their deadlines.
    declare_group(&node, PATIENCE);
    publish(&node, 8..=8);
    let mut consumer = node.consume(GROUP, 1);
    let mut handle_next = || {
        let delivery = receive(&mut consumer);
        let order_and_attempt = (delivery.value, delivery.attempt());
        assert_eq!(delivery.topic, "orders/eu");
        assert_eq!(delivery.key.as_deref(), Some(&*format!("customer-{}", delivery.value)));
        ok(delivery.ack());
        order_and_attempt
    };
    let mut handled = [(); 5].map(|()| handle_next());
    handled.sort_unstable();
    assert_eq!(handled, [(3, 2), (5, 2), (6, 1), (7, 1), (8, 1)]);

    let dead = ok(node.dead_letters(GROUP, MessageId::START));
    assert_eq!(ok(node.redrive(GROUP, dead.iter().map(|letter| letter.id))), 1);
    assert_eq!(handle_next(), (2, 1));
    assert_eq!(ok(node.group_status(GROUP)).backlog, 0);
    stop(node.service());
}
