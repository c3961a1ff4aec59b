//! A write that has run, but whose reply is lost, is never reported as failed.

use quorate::driver::events::EventNode;
use quorate::events::EventQuery;
use quorate::events::broker::{BrokerError, GroupConfig};
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{Fault, Sim};

use super::fixture::{MOMENT, NODES, assert_recovered, next, scripted};

const GROUP: &str = "workers";

/// Runs a script at a follower, and then checks the backlog of the group at the leader.
fn leaves_backlog(backlog: u64, script: impl AsyncFn(Sim, &EventNode) + Send + Sync + 'static) {
    scripted().run(async move |sim| {
        let nodes = sim.events(NODES);
        assert_recovered(sim, &nodes).await;
        nodes.retry(async |node| node.declare_group(GROUP, GroupConfig::new("#")).await).await;
        let leader = nodes.retry(async |node| node.health().status.leader.ok_or("no leader")).await;
        let follower = nodes.all().into_iter().find(|node| node.id() != leader).unwrap();
        follower.call(async |node| script(sim, node).await).await.unwrap();
        let status = nodes.get(leader).call(async |node| node.group_status(GROUP).await.unwrap()).await;
        assert_eq!(status.unwrap().backlog, backlog);
    });
}

/// Waits until the attempt that has just begun at a node without replies has timed out.
async fn outlast_attempt(sim: Sim, node: &EventNode) {
    sim.sleep(MOMENT / 100).await;
    assert!(node.service().read(EventQuery::Last).await.is_err());
}

#[test]
fn a_repeated_ack_is_not_reported_as_stale() {
    leaves_backlog(0, async |sim, node| {
        node.producer().publish("a", &0).await.unwrap();
        let delivery = next(&mut node.consume::<u32>(GROUP, 1)).await;
        sim.inject(Fault::DropIncoming(sim.host()));
        let ack = delivery.ack();
        outlast_attempt(sim, node).await;
        sim.heal_all();
        assert_eq!(ack.await, Err(BrokerError::Request(Error::Unknown(Cause::TimedOut))));
    });
}

#[test]
fn a_stop_between_two_attempts_leaves_a_publish_unknown() {
    leaves_backlog(2, async |sim, node| {
        let producer = node.producer();
        producer.publish("a", &0).await.unwrap();
        sim.inject(Fault::DropIncoming(sim.host()));
        let sent = producer.publish("a", &1);
        outlast_attempt(sim, node).await;
        let unsent = producer.publish("a", &2);
        node.service().shutdown_now();
        assert_eq!(sent.await, Err(BrokerError::Request(Error::Unknown(Cause::Stopped))));
        assert_eq!(unsent.await, Err(BrokerError::Request(Error::NotApplied(Cause::Stopped))));
    });
}
