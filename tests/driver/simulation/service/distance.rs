//! Nodes at distant sites, with the settings in the table of `docs/operate/network.md`.

use std::time::Duration;

use quorate::driver::service::Service;
use quorate::testing::simulation::{Fault, Sim, SimNodes, Simulation};

use super::fixture::{Bulky, Counter, MILLISECOND, SECOND, cluster, elected, health, scripted};
use crate::sites::{FAR, FARTHEST, SLOWEST, set_election_timeout};

#[test]
fn each_node_serves_at_160_ms_with_the_defaults() {
    scripted(async |sim| {
        sim.set_links(FAR, Some(SLOWEST));
        let nodes = sim.service::<Counter>(3);
        sim.sleep(10 * SECOND).await;
        assert_each_node_serves(sim, &nodes).await;
    });
}

#[test]
fn each_node_serves_at_300_ms_and_the_leadership_moves() {
    scripted(async |sim| {
        sim.set_links(FARTHEST, Some(SLOWEST));
        let nodes = cluster(sim, 3, |setup| set_election_timeout(&mut setup.config.raft, 2 * FARTHEST));
        sim.sleep(10 * SECOND).await;
        assert_each_node_serves(sim, &nodes).await;
        let [leader, follower, _] = elected(sim, &nodes).await;
        let transfer = leader.call(async |service| service.transfer_leadership(follower.id()).await).await;
        assert_eq!(transfer, Ok(Ok(())));
    });
}

async fn assert_each_node_serves(sim: Sim, nodes: &SimNodes<Service<Counter>>) {
    let all = nodes.all();
    let client = async |service: &Service<Counter>| {
        for _ in 0..3 {
            assert!(service.health().is_ready(), "{}", service.health());
            let sum = service.write(1).await.unwrap();
            assert!(service.read(()).await.unwrap() >= sum);
        }
    };
    sim.concurrently(all.len(), async |at| all[at].call(&client).await.unwrap()).await;
}

#[test]
fn a_write_takes_a_round_trip_and_the_time_of_its_bytes() {
    scripted(async |sim| {
        let [leader, ..] = elected(sim, &sim.service::<Bulky>(3)).await;
        let round_trip = 40 * MILLISECOND;
        sim.set_links(round_trip, Some(SLOWEST));
        for (bytes, sending) in [(1, Duration::ZERO), (125_000, SECOND)] {
            let began = sim.now();
            assert_eq!(leader.call(async |service| service.write("x".repeat(bytes)).await).await, Ok(Ok(())));
            let least = round_trip + sending;
            let taken = sim.now() - began;
            assert!((least..least + 50 * MILLISECOND).contains(&taken), "{bytes} bytes take {taken:?}");
        }
    });
}

#[test]
fn a_distant_follower_stays_ready_while_it_reconnects() {
    scripted(async |sim| {
        sim.set_links(FARTHEST, None);
        let nodes =
            cluster::<Counter>(sim, 3, |setup| set_election_timeout(&mut setup.config.raft, 2 * FARTHEST));
        sim.sleep(10 * SECOND).await;
        let [_, follower, _] = elected(sim, &nodes).await;
        sim.inject(Fault::Reset(follower.host()));
        // It may miss heartbeats meanwhile.
        for _ in 0..30 {
            sim.sleep(100 * MILLISECOND).await;
            let report = health(&follower).await;
            assert!(report.is_ready() || report.status.leader.is_none(), "{report}");
        }
    });
}

/// One entry in each round trip is less than a service appends for a single caller, so no request would end in time.
#[test]
fn no_seed_draws_a_window_that_one_caller_fills() {
    Simulation::new(0..30).must_reach(["one message in flight"]).run(async |sim| {
        sim.set_links(FARTHEST, None);
        let nodes = sim.nodes(1, move |boot| {
            let setup = boot.service_setup();
            let raft = &setup.config.raft;
            if raft.max_inflight_messages == 1 {
                sim.count("one message in flight");
                assert!(raft.max_append_entries >= 6, "fewer than 20 entries a second");
            }
            super::start_with(boot, setup)
        });
        nodes.any().started().await;
    });
}
