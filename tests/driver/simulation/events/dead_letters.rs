//! A dead letter stays until an operator redrives or discards it. In a strict group, no message of its key overtakes it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use quorate::driver::events::{Delivery, EventNode};
use quorate::events::broker::{BrokerError, GroupConfig, MessageId};
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{FaultMix, Sim, Simulation};

use super::fixture::{
    NODES, SECOND, assert_recovered, beside, cluster, cluster_with, eventually, next, on_one_node, scripted,
};

const STRICT: &str = "ledger";
const LENIENT: &str = "mailer";
const TOPIC: &str = "orders";
/// The keys take turns, so the predecessor of a message is this far before it.
const KEYS: u64 = 3;
const MESSAGES: u64 = 24;
const MAX_ATTEMPTS: u32 = 2;

fn config() -> GroupConfig {
    let mut config = GroupConfig::new(TOPIC);
    config.ack_timeout = 2 * SECOND;
    config.max_attempts = MAX_ATTEMPTS;
    config.backoff = SECOND / 10;
    config
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_dead_letters() {
    let rare = ["dead: out of attempts", "dead: redriven", "dead: discarded", "dead: overtaken"];
    Simulation::new(0..6).must_reach(rare).run(async |sim| {
        let nodes = cluster(sim).await;
        nodes.retry(async |node| node.declare_strict_group(STRICT, config()).await).await;
        nodes.retry(async |node| node.declare_group(LENIENT, config()).await).await;
        let groups = [STRICT, LENIENT].map(|name| Group { sim, name, finished: RefCell::default() });
        // Each group has one operator, and more consumers than there are nodes.
        let client = async |role: usize| {
            let group = &groups[role % groups.len()];
            if role < groups.len() {
                _ = nodes.any().call(async |node| group.operate(node).await).await;
            } else {
                _ = nodes.any().call(async |node| group.consume(node).await).await;
            }
        };
        let work = async {
            let import = nodes.retry(async |node| import(sim, node).await);
            sim.with_fault_mix(FaultMix::default().lasting(12 * SECOND), import).await;
            assert_recovered(sim, &nodes).await;
            for group in &groups {
                let status = async |node: &EventNode| node.group_status(group.name).await;
                eventually(sim, "the group is empty", async || nodes.retry(&status).await.backlog == 0).await;
            }
        };
        beside(sim, groups.len() * (NODES + 2), client, work).await;
        for group in groups {
            assert_eq!(
                group.finished.take(),
                BTreeSet::from_iter(0..MESSAGES),
                "{} lost a message",
                group.name
            );
        }
    });
}

/// Publishes each number once. Only the flush reports a failure.
async fn import(sim: Sim, node: &EventNode) -> Result<(), BrokerError> {
    let (producer, stored) = node.resume_producer("import").await?;
    for number in stored..MESSAGES {
        drop(producer.publish_keyed(TOPIC, &(number % KEYS).to_string(), &number));
        sim.delay(SECOND).await;
    }
    producer.flush().await
}

struct Group {
    sim: Sim,
    name: &'static str,
    /// The messages for which an acknowledgement or a discard was sent.
    finished: RefCell<BTreeSet<u64>>,
}

impl Group {
    async fn consume(&self, node: &EventNode) {
        let mut consumer = node.consume(self.name, 2);
        while let Some(Ok(delivery)) = consumer.recv().await {
            self.handle(delivery);
        }
    }

    fn handle(&self, delivery: Delivery<u64>) {
        let (number, delivery) = delivery.into_parts();
        assert!(delivery.attempt() <= MAX_ATTEMPTS, "message {number} gets too many attempts");
        if number >= KEYS && !self.finished.borrow().contains(&(number - KEYS)) {
            assert_ne!(self.name, STRICT, "message {number} has overtaken its predecessor");
            self.sim.count("dead: overtaken");
        }
        match self.sim.random(0..6) {
            0 => drop(delivery.reject()),
            1 | 2 => drop(delivery.retry()),
            _ => {
                self.finished.borrow_mut().insert(number);
                drop(delivery.ack());
            }
        }
    }

    async fn operate(&self, node: &EventNode) -> Result<(), BrokerError> {
        let sim = self.sim;
        sim.sleep(SECOND).await;
        for letter in node.dead_letters(self.name, MessageId::START).await? {
            if letter.attempts == MAX_ATTEMPTS {
                sim.count("dead: out of attempts");
            }
            if sim.one_in(3) {
                let number = quorate::wire::Encoding::decode_message(&letter.message.data).unwrap();
                self.finished.borrow_mut().insert(number);
                if node.discard(self.name, [letter.id]).await? == 1 {
                    sim.count("dead: discarded");
                }
            } else if node.redrive(self.name, [letter.id]).await? == 1 {
                sim.count("dead: redriven");
            }
        }
        Ok(())
    }
}

#[test]
fn an_outage_of_the_handler_reorders_no_strict_key() {
    on_one_node(async |sim, node| {
        node.declare_strict_group(STRICT, config()).await.unwrap();
        let producer = node.producer();
        (1..=3).for_each(|number| drop(producer.publish_keyed(TOPIC, "ada", &number)));
        let mut consumer = node.consume::<u32>(STRICT, 16);
        for _ in 0..MAX_ATTEMPTS {
            next(&mut consumer).await.retry().await.unwrap();
        }
        assert!(sim.timeout(10 * SECOND, consumer.recv()).await.is_none());
        let mut handle_next = async || {
            let (number, delivery) = next(&mut consumer).await.into_parts();
            delivery.ack().await.unwrap();
            number
        };
        producer.publish_keyed(TOPIC, "bob", &4).await.unwrap();
        assert_eq!(handle_next().await, 4);

        let dead = node.dead_letters(STRICT, MessageId::START).await.unwrap();
        assert_eq!(node.redrive(STRICT, dead.iter().map(|letter| letter.id)).await, Ok(1));
        assert_eq!([handle_next().await, handle_next().await, handle_next().await], [1, 2, 3]);
    });
}

#[test]
fn a_postponed_upgrade_refuses_strict_groups() {
    scripted().run(async |sim| {
        let nodes = cluster_with(sim, NODES, |setup| setup.config.max_level = 1);
        nodes.retry(async |node| node.declare_group(LENIENT, config()).await).await;
        let declared = nodes.any().call(async |node| node.declare_strict_group(STRICT, config()).await).await;
        assert_eq!(declared.unwrap(), Err(Error::NotApplied(Cause::NeedsVersion(1)).into()));
    });
}

/// These are the settings with which a cluster of `0423ce6b` retains its way back.
#[test]
fn staying_at_level_2_permits_version_1() {
    scripted().run(async |sim| {
        let nodes = cluster_with(sim, NODES, |setup| {
            setup.config.max_level = 2;
            setup.config.max_version = 1;
        });
        nodes.retry(async |node| node.declare_group(LENIENT, config()).await).await;
        sim.sleep(3 * SECOND).await;
        let declared = nodes.any().call(async |node| node.declare_strict_group(STRICT, config()).await).await;
        assert_eq!(declared.unwrap().err(), None);
    });
}
