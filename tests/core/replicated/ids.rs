//! Level 2: the id offset of a cluster.

use std::sync::Arc;

use quorate::id::NodeId;
use quorate::replicated::{ActiveLevel, Cause, Error, Request};

use crate::bench::{Bench, ID, item};
use crate::snapshots::compacting;

fn active_levels(bench: &Bench) -> Vec<ActiveLevel> {
    bench.cluster.nodes.values().map(|node| node.machine.state().level).collect()
}

fn restart_at_level(bench: &mut Bench, node: NodeId, level: u32) {
    Arc::make_mut(&mut bench.cluster.node_mut(node).config.config).max_level = level;
    bench.cluster.restart(node);
    bench.wait(3);
}

#[test]
fn a_session_of_another_cluster_is_unknown() {
    let [mut old, mut new] = [1, 2].map(|seed| Bench::seeded(seed, |_| {}));
    let stale = old.open(old.leader);
    let session = new.open(new.leader);
    assert_eq!(new.numbered(new.leader, session, 0, 0), Ok(1));
    assert_eq!(new.numbered(new.leader, stale, 0, 0), Err(Error::Unknown(Cause::SessionExpired)));
    assert!(session.0.max(stale.0) < 1 << 53);
}

#[test]
fn the_offset_survives_restarts_and_snapshots() {
    for configure in [|_: &mut _| {}, compacting] {
        let mut bench = Bench::new(configure);
        let active = bench.cluster.machine(bench.leader).state().level;
        assert!(active.level == 3 && active.id_offset > 0);
        bench.cluster.network.partition([bench.other]);
        (1..=9).for_each(|expected| assert_eq!(bench.write(bench.leader, item()), Ok(expected)));
        bench.cluster.network.heal();
        for node in bench.cluster.ids() {
            restart_at_level(&mut bench, node, 3);
        }
        assert_eq!(active_levels(&bench), [active; 3]);
    }
}

#[test]
fn ids_keep_their_old_sequence_while_a_member_is_old() {
    let mut bench = Bench::new(|config| config.max_level = 1);
    let old = bench.other;
    for node in [bench.follower, bench.leader] {
        restart_at_level(&mut bench, node, 2);
    }
    let mut sessions = Vec::new();
    for leader in [bench.follower, old] {
        bench.cluster.request(bench.leader_now(), Request::TransferLeadership { id: ID, to: leader });
        bench.wait(3);
        for node in bench.cluster.ids() {
            bench.cluster.take_notices(node);
        }
        assert_eq!(bench.leader_now(), leader);
        let session = bench.open(leader);
        assert!(session.0 <= bench.cluster.machine(leader).applied().0);
        sessions.push(session);
    }
    assert_eq!(active_levels(&bench), [ActiveLevel::default(); 3]);

    restart_at_level(&mut bench, old, 2);
    let active = bench.cluster.machine(old).state().level;
    assert_eq!((active.level, active_levels(&bench)), (2, vec![active; 3]));
    assert!(bench.open(old).0 > active.id_offset);
    let responses: Vec<_> = sessions.into_iter().map(|session| bench.numbered(old, session, 0, 0)).collect();
    assert_eq!(responses, [Ok(1), Ok(2)]);
}

#[test]
fn a_silent_member_does_not_block_a_new_cluster() {
    // No node has applied an operation, so the cluster is still new when two of them learn level 2.
    let mut bench = Bench::new(|config| config.max_level = 0);
    bench.cluster.network.partition([bench.other]);
    for node in [bench.follower, bench.leader] {
        Arc::make_mut(&mut bench.cluster.node_mut(node).config.config).max_level = 2;
        bench.cluster.restart(node);
    }
    assert_eq!(bench.write(bench.follower, item()), Ok(1));
}
