//! More writes than the cluster can serve, and more entries than a restarted node can receive at once.

use quorate::driver::service::Service;
use quorate::raft::Index;
use quorate::replicated::{Cause, Error, StateMachine};
use quorate::testing::simulation::{Fault, Simulation};

use super::fixture::{Counter, MILLISECOND, SECOND, SLOW, SLOW_TIME, elected, health, scripted};
use crate::bursts::{COMMAND_BYTES, Excess, OVERLOADED, assert_recovery};
use crate::sites::SLOWEST;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_burst() {
    Simulation::new(0..12).must_reach([OVERLOADED]).run(async |sim| {
        let write = |service: &Service<Sink>| service.write("x".repeat(COMMAND_BYTES));
        assert_recovery(sim, &sim.service(3), Excess::Refused, write).await;
    });
}

#[test]
fn one_node_serves_its_capacity_and_counts_the_rest() {
    scripted(async |sim| {
        let offer_twice_the_capacity = async |service: &Service<Counter>| {
            let mut replies = Vec::new();
            for _ in 0..1500 {
                replies.push(service.write(SLOW));
                sim.sleep(SLOW_TIME / 2).await;
            }
            let mut results = Vec::new();
            for reply in replies {
                results.push(reply.await);
            }
            let late = &results[800..1200];
            assert!(late.iter().flatten().count() >= 150, "{late:?}");
            assert!(late.contains(&Err(Error::NotApplied(Cause::TimedOut))));

            let failures = results.iter().filter(|result| result.is_err()).count();
            let labels = format!("cluster=\"1\",node=\"{}\",cause=\"timed_out\"", service.health().node.0);
            let page = service.health().to_prometheus();
            assert!(
                page.contains(&format!("quorate_requests_failed_total{{{labels}}} {failures}\n")),
                "{page}"
            );
        };
        sim.service(1).any().call(offer_twice_the_capacity).await.unwrap();
    });
}

#[test]
fn a_restarted_node_is_ready_only_with_all_that_it_missed() {
    scripted(async |sim| {
        let [leader, follower, _] = elected(sim, &sim.service::<Sink>(3)).await;
        for _ in 0..3 {
            sim.inject(Fault::Kill(follower.host()));
            leader.call(async |service| service.write("x".repeat(200_000)).await).await.unwrap().unwrap();
            sim.sleep(2 * SECOND).await;
            let missed = health(&leader).await.commit;
            sim.set_links(MILLISECOND, Some(SLOWEST));
            sim.heal_all();
            follower.started().await;
            while !health(&follower).await.is_ready() {
                sim.sleep(20 * MILLISECOND).await;
            }
            assert!(health(&follower).await.status.applied.index >= missed);
        }
    });
}

/// Discards its commands.
#[derive(Default)]
struct Sink;

impl StateMachine for Sink {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [u8; 0];

    fn apply(&mut self, _: Index, _: String) {}
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> [u8; 0] {
        []
    }
    fn restore(&mut self, _: u8) {}
}
