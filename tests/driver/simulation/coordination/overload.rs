//! More writes than the links carry, from clients that repeat them.

use quorate::driver::coordination::KeyspaceNode;
use quorate::testing::simulation::Simulation;

use super::fixture::{MOMENT, NODES, SECOND, by_role};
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

/// The import offers twice the rate of the link, for several times the life of the lease.
#[test]
fn a_lock_outlasts_an_import_at_its_node() {
    crate::scenario(0..2).run(async |sim| {
        let [_, follower, _] = by_role(sim, &sim.keyspace(NODES)).await;
        sim.set_links(MOMENT / 10, Some(SLOWEST));
        let import = async |node: &KeyspaceNode| {
            let guard = node.lock("import").await.unwrap();
            for _ in 0..300 {
                let put = node.put("key", vec![0; 30_000]);
                drop(sim.spawn(put.into_future()));
                assert!(sim.timeout(SECOND / 8, guard.lost()).await.is_none(), "the lock is lost");
            }
            assert!(node.health().failed_requests["timed_out"] > 0, "the import overloads the link");
        };
        follower.call(import).await.unwrap();
    });
}
