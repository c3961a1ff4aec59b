//! A clean stop waits for no reader, and reports the writes that it cannot finish.

use quorate::driver::NodeError;
use quorate::driver::events::EventNode;
use quorate::driver::service::Setup;
use quorate::events::broker::{BrokerError, GroupConfig};
use quorate::events::{EventError, EventPosition, ExpectedVersion, NewEvent};
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::Sim;

use super::fixture::{MOMENT, PATIENCE, SECOND, cluster_with, next, on_one_node, scripted};

const STOPPED: Error = Error::NotApplied(Cause::Stopped);

/// Runs a script at a node of two whose peer is lost.
fn without_quorum(change: fn(&mut Setup), script: impl AsyncFn(Sim, &EventNode) + Send + Sync + 'static) {
    scripted().run(async move |sim| {
        let nodes = cluster_with(sim, 2, change);
        nodes.any().destroy();
        nodes.any().call(async |node| script(sim, node).await).await.unwrap();
    });
}

fn events() -> [NewEvent; 1] {
    [NewEvent::new("Counted", "")]
}

#[test]
fn a_subscription_waits_for_events_and_ends_with_its_node() {
    on_one_node(async |sim, node| {
        let mut subscription = node.subscribe_stream("b", EventPosition::START);
        node.append("a", ExpectedVersion::Any, events()).await.unwrap();
        assert_eq!(sim.timeout(SECOND, subscription.recv()).await, None);
        let appended = node.append("b", ExpectedVersion::Any, events()).await.unwrap();
        assert_eq!(next(&mut subscription).await.position, appended.position);
        let waiting = sim.spawn(async move { subscription.into_iter().collect::<Vec<_>>() });
        sim.sleep(SECOND).await;
        node.close().unwrap();
        let received = sim.timeout(MOMENT, waiting).await.expect("the stop wakes the subscriber");
        assert_eq!(received.unwrap(), [Err(EventError::Request(STOPPED))]);
    });
}

#[test]
fn waiting_readers_do_not_delay_a_stop() {
    on_one_node(async |sim, node| {
        node.declare_group("g", GroupConfig::new("#")).await.unwrap();
        let mut consumer = node.consume::<u32>("g", 1);
        let mut subscription = node.subscribe(EventPosition::START);
        assert!(consumer.recv_timeout(SECOND).is_err());
        assert!(subscription.recv_timeout(SECOND).is_err());
        let began = sim.now();
        node.close().unwrap();
        assert!(sim.now() - began < MOMENT);
    });
}

#[test]
fn a_stop_counts_unfinished_writes_without_a_reply() {
    let hurry = |setup: &mut Setup| setup.options.limits.stop_timeout = SECOND;
    without_quorum(hurry, async |sim, node| {
        let producer = node.producer();
        (0..3).for_each(|number: u32| drop(producer.publish("a", &number)));
        drop(node.append("s", ExpectedVersion::Any, events()));
        drop(node.last_position());
        let held = producer.publish("a", &3);
        let began = sim.now();
        let result = node.close();
        assert!(matches!(result, Err(NodeError::Unfinished { count: 4, .. })), "{result:?}");
        assert!((SECOND..SECOND + MOMENT).contains(&(sim.now() - began)));
        assert_eq!(held.await, Err(BrokerError::Request(STOPPED)));
    });
}

#[test]
fn a_write_that_times_out_during_a_stop_is_reported() {
    let wait = |setup: &mut Setup| setup.options.limits.stop_timeout = PATIENCE;
    without_quorum(wait, async |_, node| {
        drop(node.append("s", ExpectedVersion::Any, events()));
        let result = node.close();
        assert!(matches!(result, Err(NodeError::Unfinished { count: 1, .. })), "{result:?}");
    });
}

#[test]
fn an_abrupt_stop_neither_waits_nor_reports() {
    let wait = |setup: &mut Setup| setup.options.limits.stop_timeout = PATIENCE;
    without_quorum(wait, async |sim, node| {
        drop(node.producer().publish("a", &0));
        drop(node.append("s", ExpectedVersion::Any, events()));
        sim.sleep(MOMENT).await;
        let began = sim.now();
        node.service().shutdown_now();
        node.close().unwrap();
        assert!(sim.now() - began < MOMENT);
    });
}

#[test]
fn a_stop_counts_dropped_writes_that_a_full_queue_refused() {
    let narrow = |setup: &mut Setup| {
        setup.options.limits.stop_timeout = MOMENT;
        setup.options.limits.requests = 1;
    };
    without_quorum(narrow, async |_, node| {
        for _ in 0..100 {
            drop(node.append("s", ExpectedVersion::Any, events()));
            drop(node.declare_group("g", GroupConfig::new("#")));
        }
        let result = node.close();
        assert!(matches!(result, Err(NodeError::Unfinished { count: 200, .. })), "{result:?}");
    });
}
