//! Clusters with members that stay at level 0.

use std::sync::Arc;

use quorate::replicated::{Message, Operation, Request};

use crate::bench::Bench;

fn levels(bench: &Bench) -> Vec<u32> {
    bench.cluster.nodes.values().map(|node| node.machine.status().level).collect()
}

#[test]
fn the_level_rises_once_all_members_have_it() {
    let mut bench = Bench::new(|config| config.max_level = 0);
    let session = bench.open(bench.leader);
    for node in bench.cluster.ids() {
        let leader = bench.cluster.find(|replica| replica.raft().is_leader()).unwrap();
        bench.cluster.request(leader, Request::ReleaseSession(session));
        bench.cluster.deliver_to(leader, node, Message::Forward(Operation::Release(session)));
        bench.wait(5);
        assert_eq!((levels(&bench), bench.numbered(node, session, 0, 0)), (vec![0; 3], Ok(1)));
        Arc::make_mut(&mut bench.cluster.node_mut(node).config.config).max_level = 1;
        bench.cluster.restart(node);
        bench.wait(2);
    }
    assert_eq!((levels(&bench), bench.numbered(bench.other, session, 0, 0)), (vec![1; 3], Ok(1)));
}
