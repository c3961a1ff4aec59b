//! Ids never repeat, whatever the clocks do, and the ids of one generator ascend.

use std::cell::RefCell;
use std::collections::BTreeSet;

use quorate::coordination::UnixMillis;
use quorate::coordination::ids::{IdConfig, IdError, Snowflake};
use quorate::driver::coordination::{IdGenerator, KeyspaceNode};
use quorate::testing::simulation::{Sim, Simulation};

use super::fixture::{NODES, SECOND, assert_recovered, cluster, eventually, on_one_node};

const RANGE_MS: u32 = 200;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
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

#[test]
fn a_restored_store_begins_at_the_floor() {
    on_one_node(async |_, _| {
        let config = IdConfig::default();
        let floor = config.floor_after_restore(UnixMillis::now());
        let id = IdGenerator::open_restored("ids", config, 0).unwrap().generate().await.unwrap();
        assert!(config.layout.parts(id).time >= floor);
    });
}

#[test]
fn a_restored_keyspace_repeats_no_lost_id() {
    crate::scenario(0..2).run(async |sim| {
        let config = config(sim);
        let last_of = async |node: &KeyspaceNode, count: u32| {
            let ids = node.ids("orders", config).unwrap();
            for _ in 1..count {
                ids.generate().await.unwrap();
            }
            ids.generate().await.unwrap()
        };
        let old = sim.keyspace(1);
        old.any().call(async |node| last_of(node, 1).await).await.unwrap();
        let backup = old.back_up().await;
        let lost = old.any().call(async |node| last_of(node, 10 * RANGE_MS).await).await.unwrap();

        let new = old.restore(&backup, 1).await;
        let floor = config.floor_after_restore(UnixMillis::now());
        let id = new.any().call(async |node| last_of(node, 1).await).await.unwrap();
        assert!(id > lost);
        assert!(config.layout.parts(id).time >= floor);
    });
}

/// As the program of the guide.
#[test]
fn one_generator_for_all_ids_does_not_wait() {
    on_one_node(async |sim, node| {
        let mut config = IdConfig::default();
        config.spread = true;
        let ids = node.ids("orders", config).unwrap();
        let mut last = ids.generate().await.unwrap();
        let began = sim.now();
        for _ in 0..300 {
            let next = ids.generate().await.unwrap();
            assert!(next > last);
            last = next;
        }
        assert!(sim.now() - began < SECOND);
    });
}
