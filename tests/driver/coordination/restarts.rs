//! Nodes that restart, and clusters that are created anew or restored.

use std::time::Duration;

use quorate::coordination::keyspace::{Command, LeaseId, Outcome, Put};
use quorate::driver::coordination::KeyspaceNode;

use crate::fixture::Fixture;

fn grant(node: &KeyspaceNode) -> LeaseId {
    match node.execute(Command::Grant { id: None, ttl: Duration::from_secs(3600) }).wait().unwrap() {
        Outcome::Granted(granted) => granted.id,
        other => panic!("{other:?}"),
    }
}

fn is_renewed(node: &KeyspaceNode, lease: LeaseId) -> bool {
    match node.execute(Command::Renew(vec![lease])).wait().unwrap() {
        Outcome::Renewed(renewed) => renewed.ttls[0].is_some(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_first_lease_of_another_cluster_is_not_renewed() {
    for size in [1, 3] {
        let stale = grant(&Fixture::new(size).nodes[0]);
        let new = Fixture::new(size);
        let lease = grant(&new.nodes[0]);
        assert_eq!([stale, lease].map(|id| is_renewed(&new.nodes[0], id)), [false, true]);
        assert!(i64::try_from(lease.0).is_ok());
    }
}

#[test]
fn clusters_with_an_old_leader_issue_different_lease_ids() {
    let [(_, stale), (new, lease)] = [(); 2].map(|()| {
        let fixture = Fixture::mixed(vec![Some(1), None, None]);
        fixture.make_leader(0);
        let lease = grant(&fixture.nodes[1]);
        (fixture, lease)
    });
    for node in &new.nodes {
        assert_eq!([stale, lease].map(|id| is_renewed(node, id)), [false, true]);
    }
    assert!(i64::try_from(lease.0).is_ok());
}

#[test]
fn lease_ids_jump_ahead_in_a_restored_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let [old, backup, new] = ["old", "backup", "new"].map(|name| directory.path().join(name));
    let node = KeyspaceNode::open(old).unwrap();
    grant(&node);
    node.service().backup(&backup, |_, _| {}).unwrap();
    let lost = grant(&node);
    node.close().unwrap();

    let restored = KeyspaceNode::restore(&backup, &new).unwrap();
    let node = KeyspaceNode::open(new).unwrap();
    // The difference is exact only if the offset has survived.
    assert_eq!(grant(&node).0 - lost.0, restored.index.0.max(restored.jump() + 1) - 1);
    node.close().unwrap();
}

#[test]
fn a_view_needs_no_majority_after_the_catching_up() {
    let mut fixture = Fixture::new(3);
    fixture.nodes[0].execute(Put::new("leader", "db1")).wait().unwrap();
    fixture.stop(2);
    fixture.restart(0);
    // The node catches up by itself, before any local read. The second read is ordered after that.
    for _ in 0..2 {
        assert!(fixture.nodes[0].get("leader").wait().unwrap().is_some());
    }
    fixture.stop(1);
    assert!(fixture.nodes[0].view_local().wait().unwrap().get(b"leader").is_some());
}
