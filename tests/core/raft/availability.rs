//! Availability: how long elections take, and how many writes commit, in virtual time.

use std::time::Duration;

use quorate::time::Delay;

use crate::cluster::{Cluster, n};
use crate::node::{Queries, RaftNode, StoredState};
use crate::virtual_time::{Simulation, ms};

/// The leader that a majority of the nodes follows in its term.
fn followed_leader(cluster: &Cluster) -> Option<u64> {
    cluster.leaders().into_iter().find(|leader| {
        let term = cluster.node(*leader).term();
        let follows = |node: &&RaftNode| node.term() == term && node.leader() == Some(*leader);
        cluster.nodes.values().filter(follows).count() >= cluster.config.quorum()
    })
}

fn has_leader(cluster: &Cluster) -> bool {
    followed_leader(cluster).is_some()
}

/// Three nodes that have a leader.
fn with_leader(seed: u32) -> Simulation {
    // With a small cache, the check of the invariants after each step is cheap.
    let mut simulation = Simulation::new(Cluster::seeded(seed, 3, |config| config.max_cached_entries = 128));
    let elected = simulation.run_until(ms(5_000), has_leader);
    elected.expect("a leader within 5 s");
    simulation
}

/// A cluster in which each sync lasts 200 ms commits at least 2,900 of 3,000 writes.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn syncs_above_the_election_timeout_lose_few_writes() {
    let mut simulation = with_leader(1);
    simulation.sync_time = ms(200);
    for command in 0..3_000 {
        simulation.run_for(ms(10));
        if let Some(leader) = followed_leader(&simulation.cluster) {
            simulation.cluster.propose(leader, &[command]);
        }
    }
    simulation.run_for(ms(1_000));
    let committed = simulation.cluster.nodes.values().map(|node| node.applied().len()).max();
    assert!(committed >= Some(2_900), "{committed:?} of 3,000 writes are committed");
}

/// Elections succeed even if each vote waits for a sync that takes an election timeout or much longer.
#[test]
fn a_restarted_cluster_with_slow_disks_elects_a_leader() {
    let past: StoredState<'_> = (3, Some(1), &[1, 1, 3]);
    for sync_time in [150, 300, 1_000] {
        for seed in 0..10 {
            let mut simulation = Simulation::new(Cluster::restarted(seed, &[past; 3], |_| {}));
            simulation.sync_time = ms(sync_time);
            let elected = simulation.run_until(Duration::from_secs(30), has_leader);
            assert!(elected.is_some(), "syncs of {sync_time} ms, seed {seed}");
        }
    }
}

/// After the leader fails, the others elect another one within the longest election timeout in at least 90 of 100 runs.
#[test]
fn a_dead_leader_is_replaced_within_an_election_timeout() {
    let mut in_time = 0;
    for seed in 0..100 {
        let mut simulation = with_leader(seed);
        // The leader fails at any moment between two heartbeats.
        simulation.run_for(ms(400 + u64::from(seed) % 50));
        let dead = followed_leader(&simulation.cluster).expect("the leader is stable");
        simulation.cluster.network.cut_off = vec![n(dead)];
        let longest = simulation.cluster.config.election_timeout.max;
        let is_replaced = |cluster: &Cluster| followed_leader(cluster).is_some_and(|leader| leader != dead);
        in_time += u32::from(simulation.run_until(longest, is_replaced).is_some());
    }
    assert!(in_time >= 90, "{in_time} of 100 leaders are replaced in time");
}

/// Repairs a follower's log over links on which an answer takes any part of a heartbeat interval, or several.
///
/// The third node is down, so nothing commits before the repair.
#[test]
fn slow_links_do_not_stop_log_repair() {
    let pasts: [StoredState<'_>; 3] = [(3, None, &[1, 1, 1, 3]), (3, None, &[1, 1, 2, 2]), (0, None, &[])];
    for latency in [5, 20, 32, 40, 64, 130] {
        for seed in 0..10 {
            let mut simulation = Simulation::new(Cluster::restarted(seed, &pasts, |config| {
                config.election_timeout = Delay::between(ms(600), ms(1_200));
            }));
            simulation.latency = ms(latency);
            simulation.cluster.network.cut_off = vec![n(3)];
            let repaired = simulation.run_until(ms(20_000), |cluster| cluster.commits()[..2] == [5, 5]);
            assert!(repaired.is_some(), "{latency} ms, seed {seed}: {:?}", simulation.cluster.logs());
        }
    }
}
