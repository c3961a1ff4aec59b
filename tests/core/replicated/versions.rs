//! Rolling upgrades.

use std::sync::Arc;

use quorate::id::NodeId;
use quorate::raft::MemberChange;
use quorate::replicated::Error::NotApplied;
use quorate::replicated::{Cause, Halt, Notice, Request};

use crate::bench::{Bench, ID, Item, item};
use crate::snapshots::compacting;

fn restart_with(bench: &mut Bench, node: NodeId, version: u32) {
    Arc::make_mut(&mut bench.cluster.node_mut(node).config.config).max_version = version;
    bench.cluster.restart(node);
    bench.wait(1);
}

#[test]
fn a_version_begins_once_all_members_support_it() {
    let mut bench = Bench::new(|_| {});
    for node in bench.cluster.ids() {
        assert_eq!(bench.write(bench.other, Item::New), Err(NotApplied(Cause::NeedsVersion(1))));
        restart_with(&mut bench, node, 1);
    }
    assert_eq!(bench.write(bench.other, Item::New), Ok(1));
    assert!(bench.cluster.nodes.values().all(|node| node.machine.state().version == 1));
}

#[test]
fn a_removed_member_blocks_no_upgrade() {
    let mut bench = Bench::new(|_| {});
    let changes = vec![MemberChange::Remove { node: bench.other }];
    bench.cluster.crash(bench.other, 0);
    bench.cluster.request(bench.leader, Request::ChangeMembers { id: ID, changes });
    assert_eq!(bench.answer(bench.leader), Notice::Done { id: ID });
    for node in [bench.leader, bench.follower] {
        restart_with(&mut bench, node, 1);
    }
    assert_eq!(bench.write(bench.follower, Item::New), Ok(1));
}

#[test]
fn a_downgraded_replica_halts_and_loses_nothing() {
    // The version is in the log, or in a snapshot.
    for configure in [|_: &mut _| {}, compacting] {
        let mut bench = Bench::new(|config| {
            configure(config);
            config.max_version = 1;
        });
        let node = bench.other;
        (1..=5).for_each(|expected| assert_eq!(bench.write(node, Item::New), Ok(expected)));
        restart_with(&mut bench, node, 0);
        bench.cluster.expect_notice(node, |notice| *notice == Notice::Halted(Halt::UnsupportedVersion(1)));
        assert_eq!(bench.write(node, item()), Err(NotApplied(Cause::Stopped)));
        restart_with(&mut bench, node, 1);
        assert_eq!(bench.read(node), Ok(5));
        assert_eq!(bench.cluster.machine(node).state().version, 1);
    }
}

#[test]
fn a_node_that_has_not_rebuilt_its_state_demands_no_upgrade() {
    let mut bench = Bench::new(|config| config.max_version = 1);
    let node = bench.other;
    assert_eq!(bench.write(node, Item::New), Ok(1));
    [bench.leader, bench.follower].into_iter().for_each(|node| bench.cluster.crash(node, 0));
    bench.cluster.restart(node);
    assert_eq!(bench.cluster.machine(node).status().version, 0);
    assert_eq!(bench.write(node, Item::New), Err(NotApplied(Cause::TimedOut)));
}
