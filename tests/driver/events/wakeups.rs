//! A write wakes only the subscribers and consumers that it concerns.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::task::{Context, Wake, Waker};

use quorate::driver::events::{EventNode, Subscription};
use quorate::events::broker::{BrokerLimits, GroupConfig, MessageId};
use quorate::events::{EventPosition, ExpectedVersion};

use crate::fixture::{event, eventually, patient_node, take};

/// Counts the wake-ups of some subscriptions.
#[derive(Default)]
struct Wakeups(AtomicUsize);

impl Wake for Wakeups {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
    }
}

impl Wakeups {
    /// Polls subscriptions that have nothing to read, until all wait for a change.
    fn park<T, E>(self: &Arc<Self>, node: &EventNode, subscriptions: &mut [Subscription<T, E>]) {
        let waker = Waker::from(Arc::clone(self));
        // A chunk fits into the queue of the node.
        for chunk in subscriptions.chunks_mut(100) {
            eventually("they wait", || {
                let before = self.0.load(SeqCst);
                for subscription in &mut *chunk {
                    let mut next = Box::pin(subscription.recv());
                    assert!(Pin::new(&mut next).poll(&mut Context::from_waker(&waker)).is_pending());
                }
                // The node answers in order, and has woken the earlier readers by its second answer.
                (0..2).for_each(|_| _ = node.last_position().wait().unwrap());
                self.0.load(SeqCst) == before
            });
        }
    }
}

#[test]
fn a_write_wakes_none_of_ten_thousand_idle_subscribers() {
    const EACH: usize = 3334;
    let directory = tempfile::tempdir().unwrap();
    let node = patient_node(directory.path());
    let names: Vec<_> = (0..EACH).map(|number| format!("idle/{number}")).collect();
    for chunk in names.chunks(200).chain([&["busy".to_owned()][..]]) {
        let replies: Vec<_> =
            chunk.iter().map(|name| node.declare_group(name, GroupConfig::new(name))).collect();
        replies.into_iter().for_each(|reply| reply.wait().unwrap());
    }
    let mut streams: Vec<_> =
        names.iter().map(|name| node.subscribe_stream(name, EventPosition::START)).collect();
    let mut topics: Vec<_> =
        names.iter().map(|name| node.subscribe_topics::<u64>(name, MessageId::START)).collect();
    let mut consumers: Vec<_> = names.iter().map(|name| node.consume::<u64>(name, 1)).collect();
    let wakeups = Arc::<Wakeups>::default();
    wakeups.park(&node, &mut streams);
    wakeups.park(&node, &mut topics);
    wakeups.park(&node, &mut consumers);

    let before = wakeups.0.load(SeqCst);
    let producer = node.producer();
    let mut stream = node.subscribe_stream("busy", EventPosition::START);
    let mut consumer = node.consume::<u64>("busy", 1);
    for number in 0..20 {
        node.append("busy", ExpectedVersion::Any, [event(number)]).wait().unwrap();
        producer.publish("busy", &number).wait().unwrap();
        take(&mut stream, 1);
        take(&mut consumer, 1).remove(0).ack().wait().unwrap();
    }
    // Wake-ups follow the order of the log, so these three are the last.
    node.append("idle/7", ExpectedVersion::Any, [event(0)]).wait().unwrap();
    producer.publish("idle/7", &7).wait().unwrap();
    eventually("three are woken", || wakeups.0.load(SeqCst) >= before + 3);
    assert_eq!(take(&mut streams[7], 1).len(), 1);
    assert_eq!(take(&mut topics[7], 1)[0].value, 7);
    assert_eq!(take(&mut consumers[7], 1)[0].value, 7);
    assert_eq!(wakeups.0.load(SeqCst) - before, 3);
    node.close().unwrap();
}

#[test]
fn the_eviction_of_other_topics_is_no_loss() {
    let directory = tempfile::tempdir().unwrap();
    let node = EventNode::open(&directory).unwrap();
    let mut limits = BrokerLimits::default();
    limits.retain_bytes = 1000;
    node.set_broker_limits(limits).wait().unwrap();
    let mut rare = [node.subscribe_topics::<u64>("rare", MessageId::START)];
    let mut frequent = [node.subscribe_topics::<u64>("frequent", MessageId::START)];
    Arc::<Wakeups>::default().park(&node, &mut rare);
    let producer = node.producer();
    for number in 0..20 {
        // The node has looked at a message once its subscriber is woken.
        let wakeups = Arc::<Wakeups>::default();
        wakeups.park(&node, &mut frequent);
        let before = wakeups.0.load(SeqCst);
        producer.publish("frequent", &number).wait().unwrap();
        eventually("it is woken", || wakeups.0.load(SeqCst) > before);
        take(&mut frequent[0], 1);
    }
    producer.publish("rare", &7).wait().unwrap();
    assert_eq!(take(&mut rare[0], 1)[0].value, 7);
    node.close().unwrap();
}

#[test]
fn a_node_stops_with_its_last_subscription() {
    let directory = tempfile::tempdir().unwrap();
    let node = EventNode::open(&directory).unwrap();
    let mut subscriptions = [node.subscribe(EventPosition::START)];
    Arc::<Wakeups>::default().park(&node, &mut subscriptions);
    let stopped = node.service().applied_after(quorate::raft::Index(u64::MAX));
    drop(node);
    drop(subscriptions);
    assert!(matches!(stopped.wait_timeout(crate::fixture::PATIENCE), Ok(Err(_))));
}
