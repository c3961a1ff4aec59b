//! A flush speaks for the publishes whose replies were dropped.

use quorate::driver::events::EventNode;
use quorate::events::broker::{BrokerError, GroupConfig};

use super::fixture::on_one_node;

#[test]
fn a_flush_waits_for_earlier_publishes() {
    on_one_node(async |_, node| {
        node.declare_group("all", GroupConfig::new("#")).await.unwrap();
        let producer = node.producer();
        producer.flush().await.unwrap();
        // These need two batches.
        (0..1100).for_each(|number| drop(producer.publish("a", &number)));
        producer.flush().await.unwrap();
        assert_eq!(node.group_status("all").await.unwrap().backlog, 1100);
    });
}

#[test]
fn each_clone_learns_once_of_a_failed_publish() {
    on_one_node(async |_, node| {
        declare_full_group(node).await;
        // The broker refuses the first topic, and the producer itself the second.
        for topic in ["full", "#"] {
            let producer = node.producer();
            let refused = producer.publish(topic, &1);
            drop(producer.publish("a", &2));
            let clone = producer.clone();
            let flushes = [producer.flush().await, clone.flush().await];
            let error = refused.await.unwrap_err();
            assert_eq!(flushes, [Err(error.clone()), Err(error)]);

            drop(producer.publish("a", &3));
            assert_eq!([producer.clone().flush().await, producer.flush().await], [Ok(()), Ok(())]);
        }
    });
}

#[test]
fn a_flush_ends_with_its_node() {
    on_one_node(async |_, node| {
        let producer = node.producer();
        drop(producer.publish("a", &1));
        let flush = producer.flush();
        node.service().shutdown_now();
        assert!(matches!(flush.await, Err(BrokerError::Request(_))));
    });
}

#[test]
fn a_new_clone_inherits_only_unreported_failures() {
    on_one_node(async |_, node| {
        declare_full_group(node).await;
        for topic in ["full", "#"] {
            let producer = node.producer();
            // The second round begins after a flush has reported a failure.
            for _ in 0..2 {
                let error = producer.clone().publish(topic, &1).await.unwrap_err();
                assert_eq!(producer.clone().flush().await, Ok(()));
                assert_eq!(producer.flush().await, Err(error.clone()));

                let flushed = producer.publish(topic, &2);
                producer.flush().await.unwrap_err();
                drop(producer.publish(topic, &3));
                // Neither a later failure nor one that is received twice stands for the dropped one.
                producer.publish(topic, &4).await.unwrap_err();
                flushed.await.unwrap_err();
                assert_eq!(producer.clone().flush().await, Err(error));
            }
        }
    });
}

#[test]
fn a_new_clone_skips_failures_received_out_of_order() {
    on_one_node(async |_, node| {
        declare_full_group(node).await;
        let producer = node.producer();
        let queued = producer.publish("full", &1);
        producer.publish("#", &2).await.unwrap_err();
        queued.await.unwrap_err();
        assert_eq!(producer.clone().flush().await, Ok(()));
    });
}

#[test]
fn many_received_failures_hide_no_dropped_one() {
    on_one_node(async |_, node| {
        let producer = node.producer();
        drop(producer.publish("#", &0));
        let replies: Vec<_> = (1..=1024).map(|number| producer.publish("#", &number)).collect();
        for reply in replies {
            reply.await.unwrap_err();
        }
        producer.clone().flush().await.unwrap_err();
        assert_eq!(producer.clone().flush().await, Ok(()));
    });
}

#[test]
fn a_dropped_flush_hides_no_failure() {
    on_one_node(async |_, node| {
        let producer = node.producer();
        drop(producer.publish("#", &1));
        drop(producer.flush());
        producer.flush().await.unwrap_err();
    });
}

#[test]
fn a_flush_ignores_the_failure_of_a_later_publish() {
    on_one_node(async |_, node| {
        declare_full_group(node).await;
        let producer = node.producer();
        drop(producer.publish("a", &1));
        let flush = producer.flush();
        producer.publish("full", &2).await.unwrap_err();
        assert_eq!(flush.await, Ok(()));
        producer.flush().await.unwrap_err();
    });
}

async fn declare_full_group(node: &EventNode) {
    let mut config = GroupConfig::new("full");
    config.max_backlog_bytes = 0;
    node.declare_group("full", config).await.unwrap();
}
