//! The clusters whose speed the manual reports. The summary of each test has the figure.

use quorate::testing::simulation::Simulation;

use super::{MILLISECOND, SECOND};

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn an_idle_cluster_never_restarts() {
    Simulation::new(0..3).default_limits().run(async |sim| {
        let nodes = sim.keyspace(3);
        sim.sleep(60 * SECOND).await;
        assert!(nodes.all().iter().all(|node| node.starts() == 1));
        assert_eq!(nodes.any().call(async |node| node.health().is_ready()).await, Ok(true));
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_loaded_cluster_orders_its_writes() {
    Simulation::new(0..2).default_limits().run(async |sim| {
        let nodes = sim.keyspace(3);
        let client = async |_| {
            let mut last = None;
            while sim.now() < 10 * SECOND {
                let revision = Some(nodes.retry(async |node| node.put("key", "value").await).await);
                assert!(revision > last);
                last = revision;
                sim.count("writes");
                sim.sleep(70 * MILLISECOND).await;
            }
        };
        sim.concurrently(8, client).await;
    });
}
