//! Idle consumers stand in a line: a message costs one fetch, and waits for no consumer that cannot take it.

use std::cell::RefCell;
use std::time::Duration;

use quorate::driver::events::{Delivery, EventNode, Subscription};
use quorate::events::broker::{BrokerError, GroupConfig};
use quorate::testing::simulation::{Fault, Sim};

use super::fixture::{MOMENT, NODES, SECOND, beside, eventually, next, on_one_node, scripted};

const GROUP: &str = "workers";
const TOPIC: &str = "orders";

async fn declare(node: &EventNode) {
    node.declare_group(GROUP, GroupConfig::new(TOPIC)).await.unwrap();
}

/// A consumer that has joined the line, and that nobody polls.
async fn parked(sim: Sim, node: &EventNode) -> Subscription<Delivery<usize>, BrokerError> {
    let mut consumer = node.consume(GROUP, 1);
    assert!(sim.timeout(Duration::from_millis(1), consumer.recv()).await.is_none());
    consumer
}

#[test]
fn a_message_costs_the_same_with_many_idle_consumers() {
    const MESSAGES: usize = 20;
    for consumers in [1, 200] {
        on_one_node(async move |sim, node| {
            declare(node).await;
            let handlers = RefCell::new(Vec::new());
            let consume = async |number| {
                let mut consumer = node.consume::<usize>(GROUP, 1);
                loop {
                    next(&mut consumer).await.ack().await.unwrap();
                    handlers.borrow_mut().push(number);
                }
            };
            let publish = async {
                sim.sleep(2 * SECOND).await;
                let producer = node.producer();
                let before = node.service().applied().0;
                for message in 0..MESSAGES {
                    producer.publish(TOPIC, &message).await.unwrap();
                    sim.sleep(MOMENT / 2).await;
                }
                node.service().applied().0 - before
            };
            let entries = beside(sim, consumers, consume, publish).await;
            // A publish, a fetch and an acknowledgement. The remainder is for the clock of the log.
            assert_eq!(entries / MESSAGES as u64, 3, "{entries} entries with {consumers} consumers");
            let mut handlers = handlers.take();
            assert_eq!(handlers.len(), MESSAGES);
            handlers.sort_unstable();
            handlers.dedup();
            assert_eq!(handlers.len(), consumers.min(MESSAGES), "the consumers take turns");
        });
    }
}

#[test]
fn a_burst_reaches_as_many_consumers_as_it_needs() {
    const BURST: usize = 30;
    on_one_node(async |sim, node| {
        declare(node).await;
        let held = RefCell::new(Vec::new());
        let consume = async |_| {
            let mut consumer = node.consume::<usize>(GROUP, 1);
            loop {
                let delivery = next(&mut consumer).await;
                held.borrow_mut().push(delivery);
            }
        };
        let publish = async {
            sim.sleep(SECOND).await;
            // Later batches arrive while messages are ready, so they cause no wake-up of their own.
            let producer = node.producer();
            for message in 0..BURST {
                drop(producer.publish(TOPIC, &message));
                sim.delay(Duration::from_millis(1)).await;
            }
            sim.sleep(MOMENT).await;
        };
        beside(sim, 2 * BURST, consume, publish).await;
        assert_eq!(held.take().len(), BURST);
    });
}

#[test]
fn consumers_that_nobody_polls_withhold_no_message() {
    on_one_node(async |sim, node| {
        declare(node).await;
        let mut abandoned = Vec::new();
        for _ in 0..200 {
            abandoned.push(parked(sim, node).await);
        }
        let mut last = parked(sim, node).await;
        node.producer().publish(TOPIC, &1).await.unwrap();
        let delivery = sim.timeout(SECOND / 2, next(&mut last)).await.expect("the message is withheld");
        delivery.ack().await.unwrap();

        // A consumer that has lost its place continues when it is polled again.
        node.producer().publish(TOPIC, &2).await.unwrap();
        assert_eq!(next(&mut abandoned[0]).await.value, 2);
    });
}

#[test]
fn the_whole_line_ends_with_its_group() {
    on_one_node(async |sim, node| {
        declare(node).await;
        let consumers = [parked(sim, node).await, parked(sim, node).await];
        node.delete_group(GROUP).await.unwrap();
        for mut consumer in consumers.into_iter().rev() {
            assert!(matches!(consumer.recv().await, Some(Err(BrokerError::NoSuchGroup { .. }))));
        }
    });
}

/// A message that has timed out is delivered alone. So the first fetch leaves the second message, although its credit covers both.
#[test]
fn a_slow_fetch_leaves_the_rest_to_the_next_consumer() {
    scripted().run(async |sim| {
        let script = async |node: &EventNode| {
            declare(node).await;
            for message in 0..2 {
                node.producer().publish(TOPIC, &message).await.unwrap();
            }
            let mut silent = node.consume::<usize>(GROUP, 2);
            let _unanswered = [next(&mut silent).await, next(&mut silent).await];
            eventually(sim, "both time out", async || node.group_status(GROUP).await.unwrap().ready == 2)
                .await;

            let outage = Fault::DropIncoming(sim.host());
            sim.inject(outage);
            let receive = async |_| next(&mut node.consume::<usize>(GROUP, 2)).await;
            let mut both = Box::pin(sim.concurrently(2, receive));
            assert!(sim.timeout(MOMENT, &mut both).await.is_none());
            sim.heal(outage);
            assert!(
                sim.timeout(10 * SECOND, both).await.is_some(),
                "a message waits beside an idle consumer"
            );
        };
        sim.events(NODES).any().call(script).await.unwrap();
    });
}
