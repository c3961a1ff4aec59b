//! Ids never repeat, whatever the clocks do, and the ids of one generator ascend.

use std::cell::RefCell;
use std::collections::BTreeSet;

use quorate::coordination::ids::{IdConfig, IdError, Snowflake};
use quorate::driver::coordination::KeyspaceNode;
use quorate::testing::simulation::{Sim, Simulation};

use super::fixture::{NODES, SECOND, assert_recovered, cluster, eventually};

const RANGE_MS: u32 = 200;

#[test]
fn workload_of_ids() {
    Simulation::new(0..16).must_reach(["id: issued", "id: unavailable"]).run(async |sim| {
        let nodes = cluster(sim).await;
        let issued = RefCell::default();
        let client = async |at: usize| {
            while sim.faults_continue() {
                _ = nodes.all()[at].call(async |node| generate(sim, node, &issued).await).await;
                sim.delay(SECOND).await;
            }
        };
        sim.with_faults(sim.concurrently(NODES, client)).await;
        assert_recovered(sim, &nodes).await;
    });
}

/// Few workers, and two ids in a millisecond. So ranges that overlap soon repeat an id.
fn config(sim: Sim) -> IdConfig {
    let mut config = IdConfig::default();
    config.layout.worker_bits = sim.vary("worker_bits", 0, &[1]);
    config.layout.sequence_bits = 1;
    config.spread = sim.vary("spread", false, &[true]);
    config.range = SECOND * RANGE_MS / 1000;
    config.max_ahead = sim.vary("max_ahead", config.max_ahead, &[SECOND]);
    config
}

/// The life of one generator.
async fn generate(sim: Sim, node: &KeyspaceNode, issued: &RefCell<BTreeSet<Snowflake>>) {
    let ids = node.ids("orders", config(sim)).unwrap();
    let mut last = None;
    while sim.faults_continue() {
        let replies: Vec<_> = (0..sim.random(1..u64::from(RANGE_MS))).map(|_| ids.generate()).collect();
        for reply in replies {
            match reply.await {
                Ok(id) => {
                    sim.count("id: issued");
                    assert!(issued.borrow_mut().insert(id), "{id:?} is issued twice");
                    assert!(last.replace(id) < Some(id), "{id:?} is below its predecessor");
                }
                Err(IdError::Unavailable(_)) => sim.count("id: unavailable"),
                Err(IdError::ClockBehind(_)) => sim.count("id: clock behind"),
                Err(error) => panic!("a valid generator fails: {error}"),
            }
        }
        if sim.one_in(20) {
            return;
        }
        sim.delay(3 * SECOND).await;
    }
    eventually(sim, "the generator works again", async || ids.generate().await.is_ok()).await;
}
