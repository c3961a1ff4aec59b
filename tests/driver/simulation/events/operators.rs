//! Replacement of nodes, backup and restore of an event store, under random faults.

use std::cell::RefCell;

use quorate::driver::events::EventNode;
use quorate::events::broker::{BrokerError, GroupConfig, MessageId};
use quorate::events::{EventError, EventPosition, NewEvent};
use quorate::testing::simulation::{FaultMix, Sim, simulate};

use super::fixture::{Cluster, NODES, SECOND, assert_recovered, cluster, in_time, next};

const STREAM: &str = "a";
const GROUP: &str = "workers";
const MESSAGE: u32 = 7;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_that_replaces_every_founder() {
    simulate(0..6, async |sim| {
        let nodes = with_a_queued_message(sim).await;
        let positions = RefCell::default();
        let work = sim.concurrently(2, async |role| {
            if role == 0 {
                positions.replace(append_during_faults(sim, &nodes).await);
                return;
            }
            for founder in nodes.all() {
                sim.delay(4 * SECOND).await;
                nodes.replace(founder.id()).await;
            }
        });
        sim.with_fault_mix(faults(), work).await;
        assert_contents(sim, &nodes, &positions.take()).await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_backup_and_restore() {
    simulate(0..6, async |sim| {
        let nodes = with_a_queued_message(sim).await;
        let mut positions = Vec::new();
        let back_up = sim.with_fault_mix(faults(), async {
            loop {
                positions.push(append(&nodes).await);
                let backup = nodes.back_up().await;
                sim.delay(SECOND).await;
                if !sim.faults_continue() {
                    return backup;
                }
            }
        });
        let backup = back_up.await;
        let lost = append(&nodes).await;
        let retained = nodes.retry(async |node| node.broker_status().await).await.last;
        let lost_message = nodes.retry(async |node| node.producer().publish("a", &0).await).await;

        let restore = sim.with_fault_mix(faults(), async {
            let restored = nodes.restore(&backup, NODES).await;
            let first = append(&restored).await;
            assert!(first > lost, "a position repeats after the restore");
            positions.push(first);
            positions.extend(append_during_faults(sim, &restored).await);
            restored
        });
        let restored = restore.await;
        assert_contents(sim, &restored, &positions).await;
        for node in restored.all() {
            let resumed = node.call(async |node| node.subscribe(lost).recv().await).await.unwrap();
            assert!(matches!(resumed, Some(Err(EventError::PositionLost { .. }))), "{resumed:?}");
        }
        assert_topic_cursors(&restored, retained, lost_message).await;
    });
}

/// Only the lost cursor gets an error. Both continue with the first new message.
async fn assert_topic_cursors(nodes: &Cluster, last_in_backup: MessageId, lost: MessageId) {
    const NEW: u32 = 8;
    nodes.retry(async |node| node.producer().publish("a", &NEW).await).await;
    let resume = async |node: &EventNode| {
        assert_eq!(next(&mut node.subscribe_topics::<u32>("#", last_in_backup)).await.value, NEW);
        let mut subscription = node.subscribe_topics::<u32>("#", lost);
        let first = subscription.recv().await.unwrap();
        let Err(BrokerError::CursorLost { cursor, retained, .. }) = first else { panic!("{first:?}") };
        assert_eq!((cursor, retained), (lost, last_in_backup));
        assert_eq!(next(&mut subscription).await.value, NEW);
    };
    for node in nodes.all() {
        node.call(&resume).await.unwrap();
    }
}

fn faults() -> FaultMix {
    FaultMix::default().lasting(12 * SECOND)
}

async fn with_a_queued_message(sim: Sim) -> Cluster {
    let nodes = cluster(sim).await;
    assert_recovered(sim, &nodes).await;
    nodes.retry(async |node| node.declare_group(GROUP, GroupConfig::new("#")).await).await;
    nodes.retry(async |node| node.producer().publish("a", &MESSAGE).await).await;
    nodes
}

/// Appends one event. Its id and the expected version make the retries safe.
async fn append(nodes: &Cluster) -> EventPosition {
    let version = nodes.retry(async |node| node.stream_version(STREAM).await).await;
    let event = NewEvent::new("Added", "x".repeat(100));
    nodes.retry(async |node| node.append(STREAM, version, [event.clone()]).await).await.position
}

async fn append_during_faults(sim: Sim, nodes: &Cluster) -> Vec<EventPosition> {
    let mut positions = Vec::new();
    while sim.faults_continue() {
        positions.push(append(nodes).await);
        sim.delay(SECOND / 2).await;
    }
    positions
}

/// Checks that each node has exactly these events, and that the queued message is delivered.
async fn assert_contents(sim: Sim, nodes: &Cluster, positions: &[EventPosition]) {
    assert_recovered(sim, nodes).await;
    for node in nodes.all() {
        let read = node.call(async |node| node.read_all(EventPosition::START, usize::MAX).await);
        let events = read.await.unwrap().unwrap();
        assert_eq!(Vec::from_iter(events.iter().map(|event| event.position)), positions);
    }
    let consume = async |node: &EventNode| next(&mut node.consume::<u32>(GROUP, 1)).await.value;
    assert_eq!(in_time(sim, "the message is delivered", nodes.any().call(consume)).await, Ok(MESSAGE));
}
