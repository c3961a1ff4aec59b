//! Snapshots contain the state and the sessions.

use quorate::replicated::{Cause, Config, Error, Notice};

use crate::bench::{Bench, Item, item};

pub fn compacting(config: &mut Config) {
    (config.compact_after_bytes, config.raft.max_chunk_bytes, config.raft.trailing_entries) = (100, 7, 0);
}

#[test]
fn a_retry_finds_its_response_in_a_snapshot() {
    let mut bench = Bench::new(compacting);
    bench.cluster.crash(bench.other, 0);
    let session = bench.open(bench.leader);
    assert_eq!(bench.numbered(bench.leader, session, 0, 0), Ok(1));
    (2..=10).for_each(|expected| assert_eq!(bench.write(bench.leader, item()), Ok(expected)));
    for node in [bench.other, bench.follower, bench.leader] {
        bench.cluster.restart(node);
        assert_eq!(bench.numbered(node, session, 0, 0), Ok(1));
        assert_eq!(bench.read(node), Ok(10));
        assert!(bench.cluster.machine(node).status().snapshots_restored > 0);
    }
}

#[test]
fn a_write_inside_a_received_snapshot_ends_as_unknown() {
    let mut bench = Bench::new(compacting);
    bench.submit(bench.leader);
    bench.cluster.deliver_round();
    bench.cluster.network.partition([bench.leader]);
    (2..=10).for_each(|expected| assert_eq!(bench.write(bench.other, item()), Ok(expected)));
    bench.cluster.network.heal();
    assert_eq!(bench.result(bench.leader), Err(Error::Unknown(Cause::TimedOut)));
}

#[test]
fn a_leader_compacts_while_its_disk_lags() {
    let mut bench =
        Bench::new(|config| (config.compact_after_bytes, config.raft.trailing_entries) = (100, 0));
    bench.cluster.node_mut(bench.leader).disk_works = false;
    (1..=10).for_each(|expected| assert_eq!(bench.write(bench.leader, item()), Ok(expected)));
}

#[test]
fn an_undecodable_snapshot_replaces_nothing() {
    let mut bench = Bench::new(compacting);
    (1..=5).for_each(|expected| assert_eq!(bench.write(bench.leader, Item::Spoil), Ok(expected)));
    bench.cluster.expect_notice(bench.other, |notice| *notice == Notice::SnapshotFailed);
    bench.cluster.restart(bench.other);
    assert_eq!(bench.read(bench.other), Ok(5));
}
