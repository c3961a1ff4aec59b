//! The credit, the prefetch and the timeouts of a consumer.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use quorate::driver::events::EventNode;
use quorate::events::broker::{BrokerError, BrokerLimits, GroupConfig, GroupStatus};

use super::fixture::{MOMENT, SECOND, next, on_one_node};

const GROUP: &str = "workers";
const TOPIC: &str = "orders";
const ACK_TIMEOUT: Duration = Duration::from_secs(8);
/// A timeout may be late by a tenth.
const LATEST_TIMEOUT: Duration = Duration::from_secs(9);
const ONE_ATTEMPT: u32 = 1;
const MANY_ATTEMPTS: u32 = 10;

/// Declares a group whose retries are due at once, and publishes these messages.
async fn fill(node: &EventNode, max_attempts: u32, messages: impl IntoIterator<Item = u32>) {
    let mut config = GroupConfig::new(TOPIC);
    config.ack_timeout = ACK_TIMEOUT;
    config.backoff = Duration::ZERO;
    config.max_attempts = max_attempts;
    node.declare_group(GROUP, config).await.unwrap();
    let producer = node.producer();
    for message in messages {
        producer.publish(TOPIC, &message).await.unwrap();
    }
}

async fn status(node: &EventNode) -> GroupStatus {
    node.group_status(GROUP).await.unwrap()
}

#[test]
fn an_idle_consumer_writes_nothing() {
    const IDLE: Duration = Duration::from_secs(10);
    on_one_node(async |sim, node| {
        fill(node, MANY_ATTEMPTS, []).await;
        sim.sleep(IDLE).await;
        // The clock of the log may write entries of its own.
        let applied = || node.service().applied().0;
        let start = applied();
        sim.sleep(IDLE).await;
        let middle = applied();
        assert!(sim.timeout(IDLE, node.consume::<u32>(GROUP, 1).recv()).await.is_none());
        assert_eq!(applied() - middle, middle - start);
    });
}

#[test]
fn credit_bounds_a_consumer_and_a_drop_returns_its_prefetch() {
    on_one_node(async |sim, node| {
        fill(node, MANY_ATTEMPTS, 0..5).await;
        let mut consumer = node.consume::<u32>(GROUP, 2);
        let first = next(&mut consumer).await;
        let second = next(&mut consumer).await;
        assert!(sim.timeout(SECOND, consumer.recv()).await.is_none());
        first.ack().await.unwrap();
        let third = next(&mut consumer).await;
        assert_eq!(status(node).await.in_flight, 2);
        second.ack().await.unwrap();
        third.ack().await.unwrap();

        drop(next(&mut consumer).await);
        drop(consumer);
        sim.sleep(MOMENT).await;
        assert_eq!(status(node).await.ready, 2);
        let mut consumer = node.consume::<u32>(GROUP, 2);
        let again = [next(&mut consumer).await, next(&mut consumer).await];
        assert_eq!(again.map(|it| (it.value, it.attempt())), [(3, 2), (4, 1)]);
    });
}

#[test]
fn a_silent_consumer_loses_its_delivery() {
    on_one_node(async |sim, node| {
        fill(node, MANY_ATTEMPTS, [0]).await;
        let mut consumer = node.consume::<u32>(GROUP, 2);
        let began = sim.now();
        let first = next(&mut consumer).await;
        let second = next(&mut consumer).await;
        assert!((ACK_TIMEOUT..LATEST_TIMEOUT).contains(&(sim.now() - began)));
        assert_eq!((first.id, second.attempt()), (second.id, 2));
        assert_eq!(first.extend().await, Err(BrokerError::StaleReceipt));
        assert_eq!(first.ack().await, Err(BrokerError::StaleReceipt));
        sim.sleep(LATEST_TIMEOUT).await;
        assert_eq!(status(node).await.ready, 1);
        second.ack().await.unwrap();
    });
}

#[test]
fn a_busy_consumer_returns_its_prefetch_in_time() {
    on_one_node(async |sim, node| {
        fill(node, ONE_ATTEMPT, []).await;
        let producer = node.producer();
        for (key, number) in [("report", 0), ("ada", 1), ("ada", 2)] {
            producer.publish_keyed(TOPIC, key, &number).await.unwrap();
        }
        let mut busy = node.consume::<u32>(GROUP, 16);
        let long = next(&mut busy).await;
        let mut other = node.consume::<u32>(GROUP, 16);
        assert!(sim.timeout(ACK_TIMEOUT / 2 - MOMENT, other.recv()).await.is_none());
        long.extend().await.unwrap();
        for number in [1, 2] {
            let delivery = sim.timeout(2 * MOMENT, next(&mut other)).await.expect("the prefetch returns");
            assert_eq!((delivery.value, delivery.attempt()), (number, 1));
            delivery.ack().await.unwrap();
        }
        long.ack().await.unwrap();
        assert!(sim.timeout(LATEST_TIMEOUT, busy.recv()).await.is_none());
    });
}

#[test]
fn a_fetch_that_nobody_polls_costs_no_attempt() {
    on_one_node(async |sim, node| {
        fill(node, ONE_ATTEMPT, [0]).await;
        let mut consumer = node.consume::<u32>(GROUP, 1);
        while status(node).await.in_flight == 0 {
            assert!(pin!(consumer.recv()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
            sim.sleep(MOMENT).await;
        }
        sim.sleep(LATEST_TIMEOUT).await;
        let status = status(node).await;
        assert_eq!((status.in_flight, status.dead), (0, 0));
        assert_eq!(next(&mut consumer).await.attempt(), 1);
    });
}

#[test]
fn a_message_that_has_waited_gets_a_whole_timeout() {
    on_one_node(async |sim, node| {
        fill(node, MANY_ATTEMPTS, 0..2).await;
        let mut consumer = node.consume::<u32>(GROUP, 2);
        next(&mut consumer).await.ack().await.unwrap();
        sim.sleep(ACK_TIMEOUT / 4).await;
        let _held = next(&mut consumer).await;
        sim.sleep(ACK_TIMEOUT).await;
        assert_eq!(status(node).await.in_flight, 1);
        sim.sleep(LATEST_TIMEOUT - ACK_TIMEOUT).await;
        assert_eq!(status(node).await.in_flight, 0);
    });
}

#[test]
fn a_shorter_retention_applies_to_stored_messages() {
    on_one_node(async |sim, node| {
        let id = node.producer().publish(TOPIC, &1).await.unwrap();
        let mut limits = BrokerLimits::default();
        limits.retain_for = 10 * SECOND;
        node.set_broker_limits(limits).await.unwrap();
        sim.sleep(9 * SECOND).await;
        assert_ne!(node.broker_status().await.unwrap().retained_bytes, 0);
        sim.sleep(3 * SECOND).await;
        let status = node.broker_status().await.unwrap();
        assert_eq!((status.retained_bytes, status.last), (0, id));
    });
}
