//! A producer stores each message at most once, and a named one exactly once. A group delivers each stored message, in order by key,
//! until it is acknowledged.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use quorate::driver::events::{Delivery, EventNode, Received};
use quorate::events::broker::{BrokerError, BrokerLimits, GroupConfig, MessageId};
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{Sim, Simulation};

use super::fixture::{
    Cluster, NODES, SECOND, Verdict, assert_recovered, assert_stops, beside, cluster, eventually,
    late_at_times,
};

const GROUP: &str = "workers";
/// The name of the named producer, and its topic.
const IMPORT: &str = "import";
const ORDERS: &str = "orders";
const KEYS: [&str; 4] = ["ada", "bob", "eve", "joe"];
const PRODUCERS: usize = 3;
const ACK_TIMEOUT: Duration = Duration::from_secs(2);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_producers_and_queues() {
    let rare =
        ["write: unknown", "publish: group full", "import: resumed", "delivery: repeated", "ack: stale"];
    Simulation::new(0..16).must_reach(rare).run(async |sim| {
        let nodes = broker(sim).await;
        let run = Run { sim, history: History::default() };
        let reader = async |role| match role {
            NODES => _ = nodes.any().call(async |node| run.subscribe(node).await).await,
            at => _ = nodes.all()[at].call(async |node| run.consume(node).await).await,
        };
        let producer = async |role| {
            while sim.faults_continue() {
                match role {
                    0 => _ = nodes.any().call(async |node| run.import(node).await).await,
                    _ => _ = nodes.any().call(async |node| run.publish(node).await).await,
                }
                sim.delay(2 * SECOND).await;
            }
        };
        let is_drained = async || {
            let last = nodes.retry(async |node| node.broker_status().await).await.last;
            let group = nodes.retry(async |node| node.group_status(GROUP).await).await;
            group.backlog == 0 && run.history.cursor() == last
        };
        let work = async {
            sim.with_faults(sim.concurrently(PRODUCERS, producer)).await;
            assert_recovered(sim, &nodes).await;
            eventually(sim, "the consumers and the subscriber have all messages", is_drained).await;
        };
        beside(sim, NODES + 1, reader, work).await;
        run.history.check_producers(sim);
        run.history.check_order();
        run.history.check_deliveries();
    });
}

/// In some seeds the group is soon full, and the unnamed producers evict each other.
async fn broker(sim: Sim) -> Cluster {
    let nodes = cluster(sim).await;
    let mut limits = BrokerLimits::default();
    limits.max_producers = sim.vary("max_producers", limits.max_producers, &[2]);
    nodes.retry(async |node| node.set_broker_limits(limits).await).await;
    let mut config = GroupConfig::new("#");
    config.ack_timeout = ACK_TIMEOUT;
    config.max_attempts = u32::MAX;
    config.backoff = SECOND / 10;
    config.max_backoff = SECOND;
    config.max_backlog_bytes = sim.vary("max_backlog_bytes", config.max_backlog_bytes, &[1500]);
    nodes.retry(async |node| node.declare_group(GROUP, config.clone()).await).await;
    nodes
}

struct Run {
    sim: Sim,
    history: History,
}

#[derive(Default)]
struct History {
    orders: RefCell<Vec<Verdict<MessageId>>>,
    /// The number of lines of the import that are known to be stored.
    imported: Cell<usize>,
    /// What the subscriber has received.
    stored: RefCell<Vec<Received<usize>>>,
    /// The deliveries, in the order in which the handlers got them.
    deliveries: RefCell<Vec<Handling>>,
    /// The messages for which a handler has called `ack`, with the number of deliveries before the first such call.
    handled: RefCell<BTreeMap<MessageId, usize>>,
}

#[derive(Debug)]
struct Handling {
    id: MessageId,
    value: usize,
    attempt: u32,
    ack: Verdict<()>,
}

impl Run {
    /// The life of one unnamed producer.
    async fn publish(&self, node: &EventNode) {
        let sim = self.sim;
        let orders = &self.history.orders;
        let producer = node.producer();
        let mut last = MessageId::START;
        while sim.faults_continue() && !sim.one_in(20) {
            let mut replies = Vec::new();
            for _ in 0..sim.random(1..4) {
                let number = orders.borrow().len();
                orders.borrow_mut().push(Verdict::Unknown);
                replies.push((number, producer.publish_keyed(ORDERS, sim.pick(&KEYS), &number)));
                sim.delay(SECOND / 100).await;
            }
            for (number, reply) in replies {
                let verdict = match late_at_times(sim, reply).await {
                    Ok(id) => {
                        assert!(id > last, "order {number} has overtaken an earlier one");
                        last = id;
                        Verdict::Stored(id)
                    }
                    Err(BrokerError::Request(error)) => Verdict::after(sim, error),
                    Err(BrokerError::GroupFull { .. }) => {
                        sim.count("publish: group full");
                        Verdict::NotStored
                    }
                    Err(error) => panic!("a valid publish is refused: {error}"),
                };
                orders.borrow_mut()[number] = verdict;
            }
            sim.delay(4 * SECOND).await;
        }
    }

    /// Publishes the next lines of an endless file, until the first error.
    async fn import(&self, node: &EventNode) -> Result<(), BrokerError> {
        let imported = &self.history.imported;
        let (producer, stored) = node.resume_producer(IMPORT).await?;
        let stored = usize::try_from(stored).unwrap();
        assert!(stored >= imported.replace(stored), "the count {stored} lacks acknowledged lines");
        if stored > 0 {
            self.sim.count("import: resumed");
        }
        while self.sim.faults_continue() {
            for reply in [0, 1].map(|ahead| producer.publish(IMPORT, &(imported.get() + ahead))) {
                late_at_times(self.sim, reply).await?;
                imported.set(imported.get() + 1);
            }
            self.sim.delay(4 * SECOND).await;
        }
        Ok(())
    }

    async fn subscribe(&self, node: &EventNode) {
        let mut subscription = node.subscribe_topics("#", self.history.cursor());
        while !self.sim.one_in(40)
            && let Some(message) = unless_ended(self.sim, node, subscription.recv().await).await
        {
            assert!(message.id > self.history.cursor(), "the subscriber receives {message:?} again");
            self.history.stored.borrow_mut().push(message);
        }
    }

    async fn consume(&self, node: &EventNode) {
        let mut consumer = node.consume(GROUP, self.sim.vary("credit", 4, &[1, 2]));
        while !self.sim.one_in(40)
            && let Some(delivery) = unless_ended(self.sim, node, consumer.recv().await).await
        {
            self.handle(delivery).await;
        }
    }

    async fn handle(&self, delivery: Delivery<usize>) {
        let Self { sim, history } = self;
        let at = history.deliveries.borrow().len();
        let attempt = delivery.attempt();
        history.deliveries.borrow_mut().push(Handling {
            id: delivery.id,
            value: delivery.value,
            attempt,
            ack: Verdict::NotStored,
        });
        if attempt > 1 {
            sim.count("delivery: repeated");
        }
        match sim.random(0..40) {
            0 | 1 => return drop(delivery),
            2 => return drop(delivery.retry()),
            3 if sim.faults_continue() => sim.sleep(ACK_TIMEOUT + SECOND).await,
            _ => {}
        }
        history.handled.borrow_mut().entry(delivery.id).or_insert(history.deliveries.borrow().len());
        history.deliveries.borrow_mut()[at].ack = Verdict::Unknown;
        let ack = match late_at_times(*sim, delivery.ack()).await {
            Ok(()) => Verdict::Stored(()),
            Err(BrokerError::Request(error)) => Verdict::after(*sim, error),
            Err(BrokerError::StaleReceipt) => {
                sim.count("ack: stale");
                Verdict::NotStored
            }
            Err(error) => panic!("a valid acknowledgement is refused: {error}"),
        };
        history.deliveries.borrow_mut()[at].ack = ack;
    }
}

/// A reader waits through all faults but the stop of its node, and a disk without room for the entry of a fetch.
async fn unless_ended<T>(sim: Sim, node: &EventNode, item: Option<Result<T, BrokerError>>) -> Option<T> {
    match item.expect("only an error ends a subscription") {
        Ok(item) => Some(item),
        Err(BrokerError::Request(Error::NotApplied(Cause::Stopped) | Error::Unknown(Cause::Stopped))) => {
            assert_stops(sim, node).await;
            None
        }
        Err(BrokerError::Request(Error::NotApplied(Cause::DiskFull(_)))) => None,
        Err(error) => panic!("a reader ends at a running node: {error:?}"),
    }
}

impl History {
    fn cursor(&self) -> MessageId {
        self.stored.borrow().last().map_or(MessageId::START, |message| message.id)
    }

    fn check_producers(&self, sim: Sim) {
        let stored = self.stored.borrow();
        let (lines, orders): (Vec<_>, Vec<_>) = stored.iter().partition(|message| &*message.topic == IMPORT);
        let lines: Vec<_> = lines.iter().map(|line| line.value).collect();
        assert!(lines.iter().copied().eq(0..lines.len()), "the import has a gap or a repeat: {lines:?}");
        assert!(lines.len() >= self.imported.get(), "acknowledged lines are lost");
        for (number, verdict) in self.orders.take().into_iter().enumerate() {
            let places: Vec<_> = orders.iter().filter(|it| it.value == number).map(|it| it.id).collect();
            verdict.check(sim, number, &places);
        }
    }

    /// A message is delivered only after the acknowledgement of its predecessor with the same key.
    fn check_order(&self) {
        let (deliveries, handled) = (self.deliveries.borrow(), self.handled.borrow());
        let stored = self.stored.borrow();
        let mut latest = BTreeMap::new();
        for message in stored.iter().filter(|message| message.key.is_some()) {
            if let Some(earlier) = latest.insert(&message.key, message) {
                let first = deliveries.iter().position(|it| it.id == message.id);
                let is_in_order = handled.get(&earlier.id).is_some_and(|at| Some(*at) <= first);
                assert!(is_in_order, "{message:?} has overtaken {earlier:?}");
            }
        }
    }

    /// The backlog is empty, so exactly the last attempt of each message was acknowledged.
    fn check_deliveries(&self) {
        let deliveries = self.deliveries.take();
        for message in self.stored.take() {
            let mut attempts: Vec<_> = deliveries.iter().filter(|it| it.id == message.id).collect();
            attempts.sort_by_key(|it| it.attempt);
            assert!(
                attempts.iter().all(|it| it.value == message.value),
                "{message:?} differs from {attempts:?}"
            );
            assert!(attempts.is_sorted_by(|a, b| a.attempt < b.attempt), "an attempt repeats: {attempts:?}");
            let last = attempts.pop();
            let may_be_acknowledged = last.is_some_and(|last| last.ack != Verdict::NotStored);
            assert!(
                may_be_acknowledged,
                "a message is gone without an acknowledgement: {last:?} of {message:?}"
            );
            let is_repeated = attempts.iter().any(|it| it.ack == Verdict::Stored(()));
            assert!(!is_repeated, "an acknowledged message is delivered again: {message:?}");
        }
    }
}
