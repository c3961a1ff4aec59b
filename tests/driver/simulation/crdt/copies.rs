//! Two processes with one id.

use std::time::Duration;

use quorate::crdt::MapOp;
use quorate::driver::crdt::Setup;
use quorate::id::NodeId;
use quorate::testing::simulation::{Fault, Sim};

use super::Stock;

/// Hosts 2 and above run as node 2, and host 2 restarts often. Returns the number of reports at node 1.
async fn reports(sim: Sim, hosts: usize) -> u64 {
    let nodes = sim.nodes(hosts, |boot| {
        let second = format!("n{}:7100", boot.me().0.max(2));
        let members = [(NodeId(1), "n1:7100"), (NodeId(2), second.as_str())];
        Ok(Setup::new(boot.cluster(), boot.me().min(NodeId(2)), members).open::<Stock>(boot.directory())?)
    });
    for _ in 0..10 {
        let original = nodes.get(NodeId(2));
        sim.inject(Fault::Kill(original.host()));
        sim.heal(Fault::Kill(original.host()));
        original.started().await;
        for host in (2..=hosts as u64).map(|host| nodes.get(NodeId(host))) {
            host.call(async |replica| replica.change(MapOp::Update(0, 1)).await).await.unwrap().unwrap();
        }
        sim.sleep(Duration::from_secs(4)).await;
    }
    nodes.get(NodeId(1)).call(async |replica| replica.metrics().rejected_identity).await.unwrap()
}

#[test]
fn a_second_process_with_one_id_is_reported() {
    crate::scenario(0..1).run(async |sim| assert!(reports(sim, 3).await > 0));
}

#[test]
fn restarts_are_not_reported_as_copies() {
    crate::scenario(0..1).run(async |sim| assert_eq!(reports(sim, 2).await, 0));
}
