//! More writes than the links carry, from clients that repeat them.

use std::time::Duration;

use quorate::coordination::keyspace::Put;
use quorate::driver::coordination::KeyspaceNode;
use quorate::testing::simulation::{Fault, Sim, SimTask, Simulation};

use super::fixture::{MOMENT, NODES, SECOND, by_role, on_one_node};
use crate::bursts::{COMMAND_BYTES, Excess, OVERLOADED, assert_recovery};
use crate::sites::SLOWEST;

const SMALL_WINDOW: usize = 2;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_burst() {
    Simulation::new(0..12).must_reach([OVERLOADED]).run(async |sim| {
        let nodes = sim.nodes(NODES, |boot| {
            let mut setup = boot.service_setup();
            let raft = &mut setup.config.raft;
            // The limit that the rustdoc of `trailing_entries` states. Only a small window fills here.
            if raft.max_inflight_messages <= SMALL_WINDOW {
                raft.trailing_entries = raft.trailing_entries.max(raft.max_append_entries as u64);
            }
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(KeyspaceNode::start(setup, boot.directory())?)
        });
        // Some seeds send many snapshots. With the whole history, each one would be a burst of its own.
        let mut limits = nodes.retry(async |node| node.status().await).await.limits;
        limits.max_history_bytes = 1024;
        nodes.retry(async |node| node.set_limits(limits).await).await;
        let write = |node: &KeyspaceNode| node.put("key", vec![0; COMMAND_BYTES]).into_future();
        assert_recovery(sim, &nodes, Excess::Repeated, write).await;
    });
}

/// The import offers twice the rate of the link, for several times the life of the lease. It writes to the
/// service directly, because the node's limit of bytes would keep the congestion window from filling.
#[test]
fn a_lock_outlasts_an_import_at_its_node() {
    crate::scenario(0..2).run(async |sim| {
        let [_, follower, _] = by_role(sim, &sim.keyspace(NODES)).await;
        sim.set_links(MOMENT / 10, Some(SLOWEST));
        let import = async |node: &KeyspaceNode| {
            let guard = node.lock("import").await.unwrap();
            for _ in 0..300 {
                drop(node.service().write(Put::new("key", vec![0; 30_000]).into()));
                assert!(sim.timeout(SECOND / 8, guard.lost()).await.is_none(), "the lock is lost");
            }
            assert!(node.health().failed_requests["timed_out"] > 0, "the import overloads the link");
        };
        follower.call(import).await.unwrap();
    });
}

/// Begins `count` puts of `bytes` each. Their tasks return whether they have succeeded.
fn begin_puts(sim: Sim, node: &KeyspaceNode, count: usize, bytes: usize) -> Vec<SimTask<bool>> {
    let begin = |_| {
        let put = node.put("key", vec![0; bytes]);
        sim.spawn(async move { put.await.is_ok() })
    };
    (0..count).map(begin).collect()
}

/// The links need 12 s for the burst, which is longer than the lease lasts.
#[test]
fn a_burst_of_puts_costs_another_node_no_lock() {
    crate::scenario(0..2).run(async |sim| {
        let [leader, follower, _] = by_role(sim, &sim.keyspace(NODES)).await;
        sim.set_links(MOMENT / 10, Some(SLOWEST));
        let burst = async |node: &KeyspaceNode| {
            for put in begin_puts(sim, node, 50, 30_000) {
                assert!(put.await.unwrap(), "a put has failed");
            }
        };
        let hold = async |node: &KeyspaceNode| {
            let guard = node.lock("held").await.unwrap();
            // The first renewal also opens a session, which is not what this test is about.
            sim.sleep(4 * SECOND).await;
            leader.call(burst).await.unwrap();
            assert!(sim.timeout(SECOND, guard.lost()).await.is_none(), "the lock is lost");
        };
        follower.call(hold).await.unwrap();
    });
}

/// With the lowest limit of bytes, the import would take at least 16 syncs.
#[test]
fn the_limit_of_bytes_grows_with_the_throughput() {
    const SYNC: Duration = Duration::from_millis(100);
    crate::scenario(0..2).run(async |sim| {
        let node = sim.keyspace(1).any();
        let import = async |handle: &KeyspaceNode| {
            handle.put("key", "").await.unwrap();
            sim.inject(Fault::SlowDisk(node.host(), SYNC));
            let began = sim.now();
            for put in begin_puts(sim, handle, 64, 128 << 10) {
                assert!(put.await.unwrap(), "a put has failed");
            }
            assert!(sim.now() - began < 15 * SYNC, "{:?}", sim.now() - began);
        };
        node.call(import).await.unwrap();
    });
}

/// The limit of bytes needs several fsyncs to grow, which takes longer than these puts may wait.
#[test]
fn waiting_for_the_limit_of_bytes_fails_no_put() {
    crate::scenario(0..2).run(async |sim| {
        let node = sim.keyspace(1).any();
        let import = async |handle: &KeyspaceNode| {
            handle.put("key", "").await.unwrap();
            sim.inject(Fault::SlowDisk(node.host(), SECOND / 4));
            for put in begin_puts(sim, &handle.with_retry_timeout(SECOND), 300, 30_000) {
                assert!(put.await.unwrap(), "a put has failed");
            }
        };
        node.call(import).await.unwrap();
    });
}

#[test]
fn a_put_that_nobody_polls_blocks_no_other_for_long() {
    on_one_node(async |sim, node| {
        node.put("small", "").await.unwrap();
        let _unpolled = node.put("key", vec![0; 300_000]).wait_timeout(Duration::ZERO).unwrap_err();
        let began = sim.now();
        node.put("small", "").await.unwrap();
        assert!(sim.now() - began < MOMENT);
        node.put("key", vec![0; 2000]).await.unwrap();
        assert!(sim.now() - began < 6 * SECOND);
    });
}

/// The callers offer twice the rate of the link, and each gives up after 8 s.
#[test]
fn callers_that_give_up_are_served_under_overload() {
    crate::scenario(0..2).run(async |sim| {
        let [leader, ..] = by_role(sim, &sim.keyspace(NODES)).await;
        sim.set_links(MOMENT / 10, Some(SLOWEST));
        let offer = async |node: &KeyspaceNode| {
            let mut puts = Vec::new();
            for _ in 0..320 {
                let put = node.put("key", vec![0; 30_000]);
                puts.push(
                    sim.spawn(async move { matches!(sim.timeout(8 * SECOND, put).await, Some(Ok(_))) }),
                );
                sim.sleep(SECOND / 8).await;
            }
            // These puts arrive in the time that the link needs for 40.
            let mut served = 0;
            for put in puts.drain(200..280) {
                served += usize::from(put.await.unwrap());
            }
            assert!(served >= 30, "{served} puts have succeeded");
        };
        leader.call(offer).await.unwrap();
    });
}
