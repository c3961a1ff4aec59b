//! Tests a graceful stop in a cluster. The test is here because the layering rules allow only this module to
//! import both a protocol and `testing`.

use core::time::Duration;

use super::{StopReport, Stopping};
use crate::id::{ClusterId, NodeId, RequestId};
use crate::raft::{self, Raft};
use crate::replicated::{Config, Operation};
use crate::testing::Cluster;
use crate::time::Time;

#[test]
fn a_leader_has_handed_over_once_another_one_is_elected() {
    let nodes = [1, 2, 3].map(NodeId);
    let config = Config::new(raft::Config::new(ClusterId(1), nodes));
    let mut cluster = Cluster::<Raft<Operation>>::new(1);
    nodes.into_iter().for_each(|node| cluster.add(node, config.raft_member(node)));
    cluster.advance(Duration::from_secs(2));
    let now = Time::ZERO.after(Duration::from_secs(2));
    let old = cluster.find(Raft::is_leader).unwrap();
    let mut stopping = Stopping::new(&config, now);
    assert_eq!(stopping.report(cluster.machine(old), now), None);

    let to = stopping.next_transfer(cluster.machine(old), now).unwrap();
    assert_eq!(stopping.next_transfer(cluster.machine(old), now), None);
    cluster.request(old, raft::Request::TransferLeadership { id: RequestId(1), to });
    cluster.deliver_all();
    assert_eq!(cluster.find(Raft::is_leader), Some(to));
    assert_eq!(stopping.report(cluster.machine(old), now), Some(StopReport::HandedOver(true)));
    let late = now.after(config.request_timeout);
    assert_eq!(stopping.report(cluster.machine(old), late), Some(StopReport::Overdue));
}
