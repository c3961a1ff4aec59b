//! Replacement of nodes, backup and restore of a keyspace, under random faults.

use std::cell::RefCell;
use std::time::Duration;

use quorate::coordination::FencingToken;
use quorate::coordination::keyspace::{Get, KeyspaceError};
use quorate::driver::coordination::CoordinationError;
use quorate::testing::simulation::{FaultMix, Sim, simulate};

use super::fixture::{Cluster, NODES, SECOND, assert_recovered, in_time};

const HOUR: Duration = Duration::from_secs(3600);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_that_replaces_every_founder() {
    simulate(0..6, async |sim| {
        let nodes = sim.keyspace(NODES);
        assert_recovered(sim, &nodes).await;
        let lease = nodes.retry(async |node| node.grant(HOUR).await).await;
        let token = next_token(&nodes).await;
        let keys = Keys::default();
        let work = sim.concurrently(2, async |role| {
            if role == 0 {
                return keys.add_during_faults(sim, &nodes).await;
            }
            for founder in nodes.all() {
                sim.delay(4 * SECOND).await;
                nodes.replace(founder.id()).await;
            }
        });
        sim.with_fault_mix(faults(), work).await;
        keys.assert_stored(sim, &nodes).await;
        nodes.retry(async |node| node.renew(lease).await).await;
        assert!(next_token(&nodes).await > token);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_backup_and_restore() {
    simulate(0..6, async |sim| {
        let nodes = sim.keyspace(NODES);
        let lease = nodes.retry(async |node| node.grant(HOUR).await).await;
        let keys = Keys::default();
        let back_up = sim.with_fault_mix(faults(), async {
            loop {
                keys.add(&nodes).await;
                let backup = nodes.back_up().await;
                sim.delay(SECOND).await;
                if !sim.faults_continue() {
                    return backup;
                }
            }
        });
        let backup = back_up.await;
        let lost_revision = nodes.retry(async |node| node.put("keys/lost", "").await).await;
        let lost_token = next_token(&nodes).await;

        let restore = sim.with_fault_mix(faults(), async {
            let restored = nodes.restore(&backup, NODES).await;
            assert!(next_token(&restored).await > lost_token, "a token repeats after the restore");
            keys.add_during_faults(sim, &restored).await;
            restored
        });
        let restored = restore.await;
        keys.assert_stored(sim, &restored).await;
        for node in restored.all() {
            let old_client = node.call(async |node| {
                assert_eq!(node.renew(lease).await, Err(KeyspaceError::LeaseNotFound(lease).into()));
                node.watch_from("keys/lost", lost_revision).next().await
            });
            let page = in_time(sim, "the old watch fails", old_client).await.unwrap();
            assert!(
                matches!(page, Err(CoordinationError::Refused(KeyspaceError::Compacted { .. }))),
                "{page:?}"
            );
        }
    });
}

fn faults() -> FaultMix {
    FaultMix::default().lasting(12 * SECOND)
}

async fn next_token(nodes: &Cluster) -> FencingToken {
    nodes.retry(async |node| node.lock("lock").ttl(2 * SECOND).await.map(|guard| guard.token())).await
}

/// The acknowledged keys, in ascending order.
#[derive(Default)]
struct Keys(RefCell<Vec<String>>);

impl Keys {
    async fn add(&self, nodes: &Cluster) {
        let key = format!("keys/{:04}", self.0.borrow().len());
        nodes.retry(async |node| node.put(key.as_str(), "").await).await;
        self.0.borrow_mut().push(key);
    }

    async fn add_during_faults(&self, sim: Sim, nodes: &Cluster) {
        while sim.faults_continue() {
            self.add(nodes).await;
            sim.delay(SECOND / 2).await;
        }
    }

    /// Checks that each node has exactly these keys.
    async fn assert_stored(&self, sim: Sim, nodes: &Cluster) {
        assert_recovered(sim, nodes).await;
        for node in nodes.all() {
            let found =
                node.call(async |node| node.range(Get::prefix("keys/")).await).await.unwrap().unwrap();
            let stored =
                Vec::from_iter(found.entries.iter().map(|entry| String::from_utf8_lossy(entry.key())));
            assert_eq!(stored, *self.0.borrow());
        }
    }
}
