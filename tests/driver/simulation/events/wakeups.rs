//! A subscriber misses nothing when it, or the job that wakes it, is slow.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use quorate::events::broker::MessageId;
use quorate::events::{EventPosition, ExpectedVersion, NewEvent};
use quorate::testing::simulation::Sim;

use super::fixture::{MOMENT, SECOND, next, on_one_node};

#[test]
fn a_subscriber_that_is_woken_twice_skips_nothing() {
    on_one_node(async |sim, node| {
        let producer = node.producer();
        producer.publish("other", &0_u32).await.unwrap();
        let mut subscription = node.subscribe_topics::<u32>("a", MessageId::START);
        assert!(sim.timeout(MOMENT, subscription.recv()).await.is_none());
        for value in [1_u32, 2] {
            producer.publish("a", &value).await.unwrap();
            sim.sleep(MOMENT).await;
        }
        for value in [1, 2] {
            assert_eq!(next(&mut subscription).await.value, value);
        }
    });
}

#[test]
fn an_append_during_a_wake_up_wakes_its_subscriber() {
    on_one_node(async |sim, node| {
        let append = |stream: &str| node.append(stream, ExpectedVersion::Any, [NewEvent::new("Added", "")]);
        append("other").await.unwrap();
        let mut subscriptions = ["a", "b"].map(|stream| node.subscribe_stream(stream, EventPosition::START));
        for subscription in &mut subscriptions {
            assert!(sim.timeout(MOMENT, subscription.recv()).await.is_none());
        }
        let [first, second] = &mut subscriptions;
        let waker = Waker::from(Arc::new(SlowWaker(sim)));
        assert!(pin!(first.recv()).poll(&mut Context::from_waker(&waker)).is_pending());

        append("a").await.unwrap();
        sim.sleep(MOMENT).await;
        append("b").await.unwrap();
        assert!(sim.timeout(2 * SECOND, next(second)).await.is_some(), "the wake-up is lost");
    });
}

/// Delays the thread that calls it, as a preemption would.
struct SlowWaker(Sim);

impl Wake for SlowWaker {
    fn wake(self: Arc<Self>) {
        self.0.block_on(self.0.sleep(SECOND));
    }
}
