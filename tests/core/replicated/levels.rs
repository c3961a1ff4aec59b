//! Clusters with members whose library has level 0.

use std::sync::Arc;

use quorate::id::NodeId;
use quorate::machine::{Capabilities, Machine as _};
use quorate::raft::{self, MemberChange, Status};
use quorate::replicated::{Member, Message, Notice, Operation, Replica, Request};

use crate::bench::{Bench, ID, List, item};
use crate::snapshots::compacting;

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

#[test]
fn an_outdated_learner_is_reported_and_not_promoted() {
    // The level is in the log, or in a snapshot.
    for configure in [|_: &mut _| {}, compacting] {
        let mut bench = Bench::new(configure);
        let (node, leader) = (NodeId(4), bench.leader);
        (1..=5).for_each(|expected| assert_eq!(bench.write(leader, item()), Ok(expected)));
        let mut config = Arc::clone(&bench.cluster.node(leader).config.config);
        Arc::make_mut(&mut config).raft.voters.clear();
        bench.cluster.add(node, Member { me: node, config });
        let upgraded = std::mem::replace(&mut bench.cluster.node_mut(node).capabilities, Capabilities::NONE);
        let [Notice::Raft(raft::Notice::Joining { store })] = bench.cluster.take_notices(node)[..] else {
            panic!("no store")
        };
        let add = MemberChange::Add { node, store, address: Vec::new().into() };
        let changes = vec![add, MemberChange::Promote { node, replaces: None }];
        bench.cluster.request(leader, Request::ChangeMembers { id: ID, changes });
        let votes = |bench: &Bench| {
            bench.cluster.machine(leader).raft().membership().get(node).unwrap().status == Status::Voter
        };
        bench.wait(3);
        // The reply of this release may be late, and says nothing about the level. That of an old release does.
        assert!(!bench.cluster.take_notices(leader).iter().any(|it| matches!(it, Notice::Outdated { .. })));
        let mut replies = bench.cluster.delivered.iter().filter(|(from, ..)| *from == node);
        let (.., reply) = replies.find(|(.., it)| matches!(it, Message::SupportsVersion(_))).unwrap();
        let old = Replica::<List>::for_peer(reply.clone(), Capabilities::NONE).unwrap();
        bench.cluster.deliver_to(leader, node, old);
        bench.cluster.expect_notice(leader, |notice| *notice == Notice::Outdated { peer: node, level: 3 });
        assert!(!votes(&bench) && bench.cluster.machine(node).state().items.is_empty());
        bench.cluster.node_mut(node).capabilities = upgraded;
        bench.wait(5);
        assert_eq!((votes(&bench), bench.read(node)), (true, Ok(5)));
    }
}
