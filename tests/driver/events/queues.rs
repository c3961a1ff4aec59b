//! Producers and consumers on one real node, and on three.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::driver::events::{Delivery, EventNode, Subscription};
use quorate::events::broker::{BrokerError, BrokerLimits, GroupConfig, MessageId};
use quorate::id::ClusterId;
use quorate::raft::Index;
use quorate::wire::{DecodeError, Encoding};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::fixture::{Cluster, PATIENCE, eventually, patient_node, take};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Order {
    Placed { number: u32 },
}

/// No delivery times out, and a retry is due at once.
fn config(filter: &str) -> GroupConfig {
    let mut config = GroupConfig::new(filter);
    (config.ack_timeout, config.backoff) = (PATIENCE * 10, Duration::ZERO);
    config
}

/// A node with the group `g`, and the messages `0..count` in its backlog.
fn node_with(count: u32, change: impl FnOnce(&mut GroupConfig)) -> (EventNode, TempDir) {
    let (directory, mut config) = (tempfile::tempdir().unwrap(), config("a"));
    let node = patient_node(directory.path());
    change(&mut config);
    node.declare_group("g", config).wait().unwrap();
    let producer = node.producer();
    let replies: Vec<_> = (0..count).map(|number| producer.publish("a", &number)).collect();
    replies.into_iter().for_each(|reply| _ = reply.wait().unwrap());
    (node, directory)
}

fn next<T>(subscription: &mut Subscription<T, BrokerError>) -> Result<T, BrokerError> {
    subscription.recv_timeout(PATIENCE).unwrap().unwrap()
}

#[test]
fn each_group_gets_a_message_and_its_consumers_share_it() {
    let (node, _directory) = node_with(0, |_| {});
    node.declare_group("eu", config("orders/eu")).wait().unwrap();
    node.declare_group("all", config("orders/#")).wait().unwrap();
    let (producer, order) = (node.producer(), |number| Order::Placed { number });
    drop(producer.publish("orders/us", &order(1)));
    drop(producer.publish_keyed("orders/eu", "ada", &order(2)));

    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let delivery = node.consume::<Order>("eu", 8).recv().await.unwrap().unwrap();
        assert_eq!(
            (&*delivery.topic, delivery.key.as_deref(), &delivery.value),
            ("orders/eu", Some("ada"), &order(2))
        );
        delivery.ack().await.unwrap();
    });
    let shared = [(); 2].map(|()| node.consume::<Order>("all", 1).into_iter().next().unwrap().unwrap());
    assert_eq!(shared.each_ref().map(|it| it.value.clone()), [order(1), order(2)]);
    node.close().unwrap();
}

#[test]
fn publishes_deliveries_and_acks_share_entries() {
    let (node, _directory) = node_with(3000, |_| {});
    let mut consumer = node.consume::<u32>("g", 1000);
    let ack = |number| {
        let delivery = next(&mut consumer).unwrap();
        assert_eq!(delivery.value, number);
        delivery.ack()
    };
    (0..3000).map(ack).collect::<Vec<_>>().into_iter().for_each(|reply| reply.wait().unwrap());
    assert_eq!(node.group_status("g").wait().unwrap().backlog, 0);
    assert!(node.service().applied().0 < 3000, "{:?} for 9,000 operations", node.service().applied());
    node.close().unwrap();
}

#[test]
fn attempts_and_dead_letters_survive_restarts() {
    let (mut node, directory) = node_with(1, |config| config.max_attempts = 2);
    for attempt in 1..=2 {
        let delivery = next(&mut node.consume::<u32>("g", 1)).unwrap();
        assert_eq!(delivery.attempt(), attempt);
        delivery.extend().wait().unwrap();
        delivery.retry().wait().unwrap();
        node.close().unwrap();
        node = patient_node(directory.path());
    }
    let letter = node.dead_letters("g", MessageId::START).wait().unwrap().remove(0);
    assert_eq!((letter.attempts, Encoding::decode(&letter.message.data)), (2, Ok(0_u32)));
    assert_eq!(node.redrive("g", [letter.id, letter.id]).wait(), Ok(1));
    next(&mut node.consume::<u32>("g", 1)).unwrap().reject().wait().unwrap();
    assert_eq!(node.discard("g", [letter.id]).wait(), Ok(1));
    assert_eq!(node.broker_status().wait().unwrap().needed_bytes, 0);
    node.close().unwrap();
}

#[test]
fn a_consumer_survives_a_wrong_type_and_ends_with_its_group() {
    let (node, _directory) = node_with(1, |config| config.max_attempts = 1);
    node.producer().publish("a", &"text".to_owned()).wait().unwrap();
    let mut consumer = node.consume::<String>("g", 4);
    assert!(matches!(next(&mut consumer), Err(BrokerError::NotDecodable { .. })));
    next(&mut consumer).unwrap().ack().wait().unwrap();
    assert_eq!(node.group_status("g").wait().unwrap().dead, 1);

    assert!(matches!(next(&mut node.consume::<u32>("g", 0)), Err(BrokerError::OutOfRange { .. })));
    node.delete_group("g").wait().unwrap();
    assert!(matches!(next(&mut consumer), Err(BrokerError::NoSuchGroup { .. })));
    assert!(consumer.into_iter().next().is_none());
    node.close().unwrap();
}

#[test]
fn a_refusal_concerns_only_its_own_message() {
    let (node, _directory) = node_with(1, |config| config.max_backlog_bytes = 300);
    let (producer, large) = (node.producer(), "x".repeat(400 << 10));
    let replies = [
        producer.publish("b", &large),
        producer.publish("a", &1),
        producer.publish("b/#", &1),
        producer.publish("b", &large.repeat(2)),
        producer.publish("b", &large),
        producer.publish("b", &large),
        producer.publish("b", &large),
    ];
    use BrokerError::{GroupFull, OutOfRange, Wildcard};
    let results = replies.map(|reply| reply.wait());
    assert!(
        matches!(
            results,
            [Ok(_), Err(GroupFull { .. }), Err(Wildcard { .. }), Err(OutOfRange { .. }), Ok(_), Ok(_), Ok(_)]
        ),
        "{results:?}"
    );
    node.close().unwrap();
}

#[test]
fn a_named_producer_resumes_without_gap_or_repeat() {
    let (node, _directory) = node_with(0, |config| config.max_backlog_bytes = 300);
    let resume = || node.resume_producer("import").wait().unwrap();
    let (first, 0) = resume() else { panic!() };
    let stored = ["a", "a", "b"].map(|topic| first.publish(topic, &1)).map(|reply| reply.wait().is_ok());
    assert_eq!(stored, [true, false, false]);

    let ((second, 1), (third, 1)) = (resume(), resume()) else { panic!() };
    assert_eq!(second.publish("b", &1).wait(), Err(BrokerError::ProducerExpired));
    let stored = ["b", "+", "b"].map(|topic| third.publish(topic, &1)).map(|reply| reply.wait().is_ok());
    assert_eq!((stored, resume().1), ([true, false, false], 2));
    node.delete_producer("import").wait().unwrap();
    assert_eq!(resume().1, 0);
    node.close().unwrap();
}

#[test]
fn a_subscriber_learns_what_retention_has_taken() {
    let (node, _directory) = node_with(0, |_| {});
    let mut limits = BrokerLimits::default();
    (limits.retain_bytes, limits.max_producers) = (600, 1);
    node.set_broker_limits(limits).wait().unwrap();
    // Each publish replaces the other producer, which opens again.
    let producers = [node.producer(), node.producer()];
    let publish = |number: usize| producers[number % 2].publish("b/c", &number).wait().unwrap();
    (0..3).for_each(|number| _ = publish(number));

    let mut subscriber = node.subscribe_topics::<usize>("b/+", MessageId::START);
    assert_eq!(take(&mut subscriber, 2).iter().map(|it| it.value).collect::<Vec<_>>(), [1, 2]);
    let ids = [3, 4, 5].map(publish);
    assert_eq!(next(&mut subscriber), Err(BrokerError::Missed { up_to: ids[0] }));
    assert_eq!(take(&mut subscriber, 2).iter().map(|it| it.id).collect::<Vec<_>>(), ids[1..]);
    node.close().unwrap();
}

#[test]
fn a_topic_cursor_beyond_the_log_is_an_error() {
    let (node, _directory) = node_with(1, |_| {});
    let (last, cursor) =
        (node.broker_status().wait().unwrap().last, MessageId { index: Index(999), offset: 0 });
    assert_eq!(
        next(&mut node.subscribe_topics::<u32>("a", cursor)),
        Err(BrokerError::CursorAhead { cursor, last })
    );
    node.close().unwrap();
}

#[test]
fn a_worker_starts_on_a_full_disk_and_frees_it() {
    let (directory, mut setup) = (tempfile::tempdir().unwrap(), EventNode::single(ClusterId(1)));
    setup.config.max_disk_bytes = 24 << 20;
    setup.create(&directory).unwrap();
    let node = EventNode::start(setup, &directory).unwrap();
    node.declare_group("g", config("a")).wait().unwrap();
    let (producer, text) = (node.producer(), "x".repeat(200_000));
    let publish = || producer.publish("a", &text).wait();
    let refusal = (0..200).find_map(|_| publish().err()).unwrap();
    assert!(refusal.to_string().contains("retain_bytes"), "{refusal}");

    node.declare_group("g", config("a")).wait().unwrap();
    node.resume_producer("p").wait().unwrap();
    let backlog = node.group_status("g").wait().unwrap().backlog;
    let mut consumer = node.consume::<String>("g", 16);
    (0..backlog).for_each(|_| next(&mut consumer).unwrap().ack().wait().unwrap());
    let mut limits = BrokerLimits::default();
    limits.retain_bytes = 0;
    node.set_broker_limits(limits).wait().unwrap();
    eventually("there is room", || publish().is_ok());
    node.close().unwrap();
}

#[test]
fn three_nodes_keep_order_by_key_through_restarts() {
    const COUNT: u32 = 240;
    let (mut cluster, mut config) = (Cluster::new(), config("jobs/+"));
    (config.ack_timeout, config.max_attempts) = (Duration::from_secs(1), 1000);
    eventually("the group is declared", || {
        cluster.nodes[0].declare_group("g", config.clone()).wait().is_ok()
    });
    let mut handled = BTreeMap::<u32, Vec<u32>>::new();
    let mut handle = |delivery: Delivery<u32>| {
        handled.entry(delivery.value % 8).or_default().push(delivery.value);
        drop(delivery.ack());
    };
    let resume = |node: &EventNode| {
        let mut resumed = None;
        eventually("the producer opens", || {
            resumed = node.resume_producer("p").wait().ok();
            resumed.is_some()
        });
        resumed.unwrap()
    };
    // The leader restarts while publishes and deliveries are in flight: twice at another node, and twice at the leader.
    for round in 1.. {
        let leader = cluster.leader();
        let node = cluster.nodes[(leader + round as usize % 2) % 3].clone();
        let (producer, stored) = resume(&node);
        if stored == u64::from(COUNT) && round > 4 {
            break;
        }
        let numbers = u32::try_from(stored).unwrap()..COUNT.min(round * COUNT / 4);
        let replies: Vec<_> =
            numbers.map(|it| producer.publish_keyed("jobs/a", &(it % 8).to_string(), &it)).collect();
        if round <= 4 {
            let mut held = take(&mut node.consume("g", 3), 2);
            handle(held.remove(0));
            cluster.restart(leader);
        }
        replies.into_iter().for_each(|reply| _ = reply.wait());
    }
    let mut consumers = cluster.nodes.each_ref().map(|node| node.consume("g", 8));
    eventually("the backlog is empty", || {
        for consumer in &mut consumers {
            while let Ok(delivery) = consumer.recv_timeout(Duration::from_millis(20)) {
                handle(delivery.unwrap().unwrap());
            }
        }
        cluster.nodes[0].group_status("g").wait().is_ok_and(|status| status.backlog == 0)
    });
    let stored = take(&mut cluster.nodes[2].subscribe_topics::<u32>("#", MessageId::START), COUNT as usize);
    assert!(stored.iter().map(|it| it.value).eq(0..COUNT));
    assert_eq!(handled.len(), 8);
    for (key, mut values) in handled {
        // A delivery that has timed out may be handled late, but no message is handled first before its predecessor.
        let mut seen = std::collections::BTreeSet::new();
        values.retain(|value| seen.insert(*value));
        assert_eq!(values, (key..COUNT).step_by(8).collect::<Vec<_>>());
    }
}

#[test]
fn readers_ignore_fields_that_a_producer_has_added() {
    let (node, _directory) = node_with(0, |_| {});
    let newer = serde_json::json!({"kind": "Placed", "number": 7, "coupon": {"codes": ["SPRING"]}});
    node.producer().publish("a", &newer).wait().unwrap();
    assert_eq!(next(&mut node.consume::<Order>("g", 1)).unwrap().value, Order::Placed { number: 7 });
    let received = next(&mut node.subscribe_topics::<Order>("a", MessageId::START));
    assert_eq!(received.unwrap().value, Order::Placed { number: 7 });

    // Stored state keeps its check, and a message is never read as another value.
    let stored = Encoding::SelfDescribing.encode(&newer).unwrap();
    assert_eq!(Encoding::decode::<Order>(&stored), Err(DecodeError::Lossy));
    let precise = Encoding::SelfDescribing.encode(&BTreeMap::from([("price".to_owned(), 0.1_f64)])).unwrap();
    assert_eq!(Encoding::decode_message::<BTreeMap<String, f32>>(&precise), Err(DecodeError::Lossy));
    node.close().unwrap();
}

#[test]
fn an_added_field_may_have_the_name_of_another_one() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Line {
        Item { cents: u32 },
        Gift { text: String },
    }
    let (node, _directory) = node_with(0, |_| {});
    let newer =
        serde_json::json!([{"kind": "Item", "cents": 5}, {"kind": "Gift", "text": "hat", "cents": 9}]);
    node.producer().publish("a", &newer).wait().unwrap();
    let lines = next(&mut node.consume::<Vec<Line>>("g", 1)).unwrap();
    assert_eq!(lines.value, [Line::Item { cents: 5 }, Line::Gift { text: "hat".into() }]);
    node.close().unwrap();
}

#[test]
#[cfg(feature = "tokio")]
fn a_prefetch_follows_the_paused_clock_of_tokio() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(release_a_prefetch());
}

#[cfg(feature = "tokio")]
async fn release_a_prefetch() {
    const ACK_TIMEOUT: Duration = Duration::from_secs(60);
    let directory = tempfile::tempdir().unwrap();
    let setup = EventNode::single(ClusterId(1)).on_tokio();
    setup.create(&directory).unwrap();
    let node = EventNode::start(setup, &directory).unwrap();
    let mut config = config("a");
    config.ack_timeout = ACK_TIMEOUT;
    node.declare_group("g", config).await.unwrap();
    let producer = node.producer();
    for number in 0..2_u32 {
        producer.publish("a", &number).await.unwrap();
    }
    let mut busy = node.consume::<u32>("g", 2);
    let began = tokio::time::Instant::now();
    busy.recv().await.unwrap().unwrap().ack().await.unwrap();

    let released = node.consume::<u32>("g", 1).recv().await.unwrap().unwrap();
    assert_eq!((released.value, released.attempt()), (1, 1));
    assert!(began.elapsed() >= ACK_TIMEOUT / 2);
    node.service().shutdown();
    node.service().join_async().await.unwrap();
}

#[test]
fn a_handler_that_panics_fails_its_attempt() {
    let (node, _directory) = node_with(1, |_| {});
    let producer = node.producer();
    let mut consumer = node.consume::<u32>("g", 1);
    let delivery = next(&mut consumer).unwrap();
    let handled = std::panic::catch_unwind(move || {
        producer.publish("b", &delivery.value).wait().unwrap();
        panic!("the handler fails on {delivery:?}");
    });
    assert!(handled.is_err());
    assert_eq!(next(&mut consumer).unwrap().attempt(), 2);
    node.close().unwrap();
}
