//! What observers see after an outage, a lag, a clean stop, or a change of a job.

use std::time::Duration;

use quorate::coordination::jobs::{Job, JobError, Schedule};
use quorate::coordination::keyspace::{Get, Put, Revision, Txn};
use quorate::coordination::{Instance, RecipeError};
use quorate::driver::coordination::KeyspaceNode;
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{Fault, Sim, Simulation};

use super::fixture::{Cluster, MOMENT, NODES, SECOND, assert_margins, by_role, eventually, on_one_node};
use super::scenarios::at_a_follower;

const HOUR: Duration = Duration::from_secs(3600);
const STOPPED: RecipeError = RecipeError::Unavailable(Error::NotApplied(Cause::Stopped));

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_outages_of_the_registry() {
    Simulation::new(0..8).default_limits().run(async |sim| {
        let nodes = sim.keyspace(NODES);
        stay_listed(sim, &nodes, Duration::from_millis(sim.random(4_000..40_000))).await;
        assert_margins(sim, &nodes).await;
    });
}

#[test]
fn instances_stay_listed_after_an_outage() {
    crate::scenario(0..2).run(async |sim| stay_listed(sim, &sim.keyspace(NODES), 25 * SECOND).await);
}

/// Each node has an instance and a watch. All are isolated, and one instance changes meanwhile.
async fn stay_listed(sim: Sim, nodes: &Cluster, outage: Duration) {
    let all = by_role(sim, nodes).await;
    let changing = sim.pick(&[0, 1]);
    let begin = sim.now() + Duration::from_millis(sim.random(1_000..5_000));
    let serve = async |at: usize, node: &KeyspaceNode| {
        let registration = node.register("shop", Instance::new(format!("shop-{at}:80"))).await.unwrap();
        sim.sleep(begin - sim.now()).await;
        let mut observer = node.discover("shop");
        let mut roster = observer.next().await.unwrap();
        sim.sleep(MOMENT).await;
        sim.inject(Fault::Isolate(all[at].host()));
        if at == changing {
            drop(registration.set_healthy(false));
        }
        sim.sleep(outage).await;
        assert!(outage < 10 * SECOND || registration.check().is_err(), "an isolated instance is confirmed");
        sim.heal_all();

        let end = sim.now() + 15 * SECOND;
        while let Some(next) = sim.timeout(end.saturating_sub(sim.now()), observer.next()).await {
            roster = next.unwrap();
            assert_eq!(roster.instances.len(), NODES, "an instance has left the roster");
        }
        assert_eq!(roster.healthy().count(), NODES - 1);
        assert_eq!(registration.check(), Ok(()));
        // The other observers end first.
        sim.sleep(SECOND).await;
    };
    sim.concurrently(NODES, async |at| all[at].call(async |node| serve(at, node).await).await.unwrap()).await;
}

#[test]
fn a_compaction_spares_an_idle_watch_at_a_lagging_node() {
    at_a_follower(async |sim, node, [own, leader, _]| {
        let mut idle = node.watch("idle").await.unwrap();
        sim.inject(Fault::Isolate(own.host()));
        let compact = leader.call(async |node| {
            node.put("busy", "1").await.unwrap();
            node.compact(node.put("busy", "2").await.unwrap()).await.unwrap();
            node.put("idle", "").await.unwrap()
        });
        let revision = compact.await.unwrap();
        sim.heal_all();
        assert_eq!(idle.next().await.unwrap().events[0].revision(), revision);
    });
}

#[test]
fn resumed_watches_read_through_the_shared_index() {
    crate::scenario(0..1).must_reach(["watch: used a shared block"]).run(async |sim| {
        let script = async |node: &KeyspaceNode| {
            for _ in 0..3 {
                node.txn((0..100).map(|key| Put::new([key], "")).fold(Txn::new(), Txn::then)).await.unwrap();
            }
            for key in ["a", "b"] {
                let page = node.watch_from(key, Revision(1)).next().await.unwrap();
                assert_eq!(page.events[0].revision(), Revision(2));
            }
        };
        sim.keyspace(1).any().call(script).await.unwrap();
    });
}

#[test]
fn a_clean_stop_removes_its_waiters_and_not_its_holders() {
    at_a_follower(async |sim, node, [.., other]| {
        let _leader = node.campaign("a", "").await.unwrap();
        let lease = node.grant(HOUR).await.unwrap();
        let stop = other.call(async |node| {
            let _held = node.lock("held").await.unwrap();
            let _listed = node.register("shop", Instance::new("shop:80")).await.unwrap();
            let mut waiter = node.campaign("a", "").into_future();
            let mut remote = node.enqueue("a", lease, "");
            assert!(sim.timeout(MOMENT, &mut waiter).await.is_none());
            assert!(sim.timeout(MOMENT, &mut remote).await.is_none());
            node.shutdown();
            assert_eq!(node.lock("late").await.unwrap_err(), STOPPED);
            node.join_async().await.unwrap();
            assert_eq!(waiter.await.unwrap_err(), STOPPED);
            assert_eq!(remote.await.unwrap_err(), STOPPED);
        });
        stop.await.unwrap();
        for prefix in ["a/", "held/", "services/"] {
            assert_eq!(node.range(Get::prefix(prefix)).await.unwrap().count, 1, "{prefix}");
        }
        assert_eq!(node.status().await.unwrap().leases, 4);
    });
}

#[test]
fn a_clean_stop_leaves_a_key_for_which_another_call_waits() {
    at_a_follower(async |sim, node, [.., other]| {
        let guard = node.lock("a").await.unwrap();
        eventually(sim, "the level is 2", async || node.health().status.level >= 2).await;
        let lease = node.grant(HOUR).await.unwrap();
        let waiter = sim.spawn(node.enqueue("a", lease, ""));
        sim.sleep(MOMENT).await;
        let place = node.status().await.unwrap().revision;
        let stop = other.call(async |node| {
            let repeated = sim.spawn(node.enqueue("a", lease, ""));
            sim.sleep(MOMENT).await;
            node.shutdown();
            assert_eq!(repeated.await.unwrap(), Err(STOPPED));
        });
        stop.await.unwrap();
        drop(guard);
        assert_eq!(waiter.await.unwrap().unwrap().create_revision(), place);
    });
}

fn every(interval: Duration) -> Job {
    Job::new("report", Schedule::every(interval).unwrap()).unwrap()
}

#[test]
fn a_job_that_is_declared_again_retains_its_runners() {
    on_one_node(async |sim, node| {
        let runner = node.job(every(1000 * HOUR)).await.unwrap();
        let waiting = sim.spawn(runner.next_run());
        for interval in [1000 * HOUR, SECOND] {
            sim.sleep(6 * SECOND).await;
            node.remove_job("report").await.unwrap();
            sim.sleep(SECOND).await;
            node.job(every(interval)).await.unwrap();
        }
        assert!(waiting.await.unwrap().unwrap().is_some());
        node.remove_job("report").await.unwrap();
        assert!(sim.timeout(6 * SECOND, runner.next_run()).await.unwrap().unwrap().is_none());
    });
}

#[test]
fn a_run_finishes_under_a_new_schedule_if_it_has_the_lock() {
    on_one_node(async |sim, node| {
        let runner = node.job(every(SECOND)).await.unwrap();
        let deposed = runner.next_run().await.unwrap().unwrap();
        node.job(every(2 * SECOND)).await.unwrap();
        node.delete(deposed.guard().key()).await.unwrap();
        assert_eq!(deposed.finish().await, Err(JobError::Superseded));

        let run = runner.next_run().await.unwrap().unwrap();
        node.job(every(1000 * HOUR)).await.unwrap();
        assert_eq!(run.finish().await, Ok(()));
        assert!(sim.timeout(5 * SECOND, runner.next_run()).await.is_none());
    });
}
