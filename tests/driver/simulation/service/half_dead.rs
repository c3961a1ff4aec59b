//! One node is half dead, and stays so: writes resume, and each node's health agrees with what its clients get.

use std::time::Duration;

use quorate::driver::service::{Condition, Obstacle, Service};
use quorate::replicated::{Cause, Error};
use quorate::retryable::Retryable;
use quorate::testing::simulation::{Fault, HostId, SimNode, Simulation};

use super::clients::Clients;
use super::fixture::{Counter, SECOND, elected, health, scripted};
use super::journal::Journal;
use super::{TIME_LIMIT, both, start_service};

/// Longer than `disk_timeout`, and an election after it.
const DETECTION: Duration = Duration::from_secs(5);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_half_dead_node() {
    Simulation::new(0..16).time_limit(TIME_LIMIT).run(async |sim| {
        let nodes = sim.nodes(3, start_service);
        let clients = Clients::new(sim, &nodes, 0);
        clients.wait_until_ready().await;
        let [leader, follower, _] = elected(sim, &nodes).await;
        let (victim, peer) = if sim.seed() % 2 == 0 { (leader, follower) } else { (follower, leader) };
        let faults = half_deaths(victim.host(), peer.host());
        let fault = faults[usize::try_from(sim.seed() / 2).unwrap() % faults.len()];
        let strike = async || {
            sim.delay(SECOND).await;
            sim.inject(fault);
        };
        let end = sim.now() + 2 * SECOND;
        both(sim, strike, async || clients.run_while(3, || sim.now() < end).await).await;

        let write = async |service: &Service<Journal>| clients.write(|value| service.write(value)).await;
        // Only a write reveals some faults of a disk.
        let all = nodes.all();
        let writes = async || _ = sim.concurrently(3, async |at| all[at].call(&write).await).await;
        both(sim, writes, async || sim.sleep(DETECTION).await).await;

        let probe = async |service: &Service<Journal>| {
            let before = service.health();
            let result = write(service).await;
            let after = service.health();
            // An election may cost a write at any node.
            if before.is_ready() == after.is_ready() && before.status.term == after.status.term {
                assert!(
                    result.is_ok() || !after.is_ready(),
                    "{fault:?}: {result:?} at a ready node:\n{after}"
                );
            }
            assert!(after.is_live() || sim.host() == victim.host(), "{after}");
            // A client may have stopped the node, which then waits for its disk.
            let names_disk = matches!(after.condition, Condition::DiskHangs(_) | Condition::Stopped);
            assert!(names_disk || fault != Fault::HungDisk(sim.host()), "{after}");
            result.is_ok() && after.is_ready()
        };
        let deadline = sim.now() + DETECTION;
        loop {
            let is_late = sim.now() > deadline;
            let verdicts = sim.concurrently(3, async |at| all[at].call(&probe).await).await;
            if verdicts.iter().filter(|works| **works == Ok(true)).count() >= 2 {
                break;
            }
            assert!(!is_late, "{fault:?}: no majority is ready and writes: {verdicts:?}");
            sim.sleep(SECOND / 2).await;
        }
        sim.heal(fault);
        clients.judge().await;
    });
}

const fn half_deaths(host: HostId, peer: HostId) -> [Fault; 8] {
    [
        Fault::HungDisk(host),
        Fault::FullDisk(host),
        Fault::FailingDisk(host),
        Fault::SlowDisk(host, Duration::from_secs(8)),
        Fault::DropIncoming(host),
        Fault::DropOutgoing(host),
        Fault::CutOneWay(host, peer),
        Fault::Cut(host, peer),
    ]
}

async fn add_one(node: &SimNode<Service<Counter>>) -> Result<u64, Error> {
    node.call(async |service| service.write(1).await).await.unwrap()
}

async fn obstacle(leader: &SimNode<Service<Counter>>, of: &SimNode<Service<Counter>>) -> Option<Obstacle> {
    health(leader).await.members.iter().find(|member| member.node == of.id())?.waits_for
}

#[test]
fn a_hung_disk_ends_readiness_and_later_liveness() {
    scripted(async |sim| {
        let node = sim.service::<Counter>(1).any();
        assert_eq!(add_one(&node).await, Ok(1));
        sim.inject(Fault::HungDisk(node.host()));
        assert!(add_one(&node).await.is_err());
        let report = health(&node).await;
        assert!(matches!(report.condition, Condition::DiskHangs(_)) && report.is_live(), "{report}");
        sim.sleep(60 * SECOND).await;
        assert!(!health(&node).await.is_live());

        sim.heal_all();
        sim.sleep(SECOND).await;
        let report = health(&node).await;
        assert!(report.is_ready(), "{report}");
        let page = report.to_prometheus();
        let batches = report.metrics.batches;
        for (bound, count) in [("10", batches - 1), ("+Inf", batches)] {
            let sample =
                format!("quorate_batch_seconds_bucket{{cluster=\"1\",node=\"1\",le=\"{bound}\"}} {count}\n");
            assert!(page.contains(&sample), "{sample} in {page}");
        }
    });
}

#[test]
fn a_leader_names_the_follower_whose_disk_hangs() {
    scripted(async |sim| {
        let [leader, hung, sound] = elected(sim, &sim.service::<Counter>(3)).await;
        sim.inject(Fault::HungDisk(hung.host()));
        assert_eq!(add_one(&leader).await, Ok(1));
        sim.sleep(DETECTION).await;
        assert!(matches!(health(&hung).await.condition, Condition::DiskHangs(_)));
        assert_eq!(obstacle(&leader, &hung).await, Some(Obstacle::Stuck));
        assert_eq!(obstacle(&leader, &sound).await, None);
        sim.heal_all();
    });
}

/// The caller cannot know whether the other disks have room, so a loop must not repeat the write until an operator has acted.
#[test]
fn a_full_disk_is_not_transient_although_another_node_writes() {
    scripted(async |sim| {
        let [leader, full, other] = elected(sim, &sim.service::<Counter>(3)).await;
        sim.inject(Fault::FullDisk(full.host()));
        sim.sleep(DETECTION).await;
        assert_eq!(add_one(&leader).await, Ok(1));
        let error = add_one(&full).await.unwrap_err();
        assert!(!error.may_have_run() && !error.may_retry(true), "{error:?}");
        assert_eq!(add_one(&other).await, Ok(2));
    });
}

#[test]
fn a_full_follower_falls_behind_until_it_has_room() {
    scripted(async |sim| {
        let [leader, full, other] = elected(sim, &sim.service::<Counter>(3)).await;
        sim.inject(Fault::FullDisk(full.host()));
        sim.sleep(DETECTION).await;
        assert_eq!(add_one(&leader).await, Ok(1));
        assert_eq!(add_one(&other).await, Ok(2));
        assert_eq!(add_one(&full).await, Err(Error::NotApplied(Cause::DiskFull(full.id()))));
        let report = health(&full).await;
        assert_eq!(report.condition, Condition::DiskFull);
        assert!(report.last < health(&leader).await.commit, "{report}");
        assert_eq!(obstacle(&leader, &full).await, Some(Obstacle::DiskFull));

        sim.heal_all();
        sim.sleep(DETECTION).await;
        assert_eq!(add_one(&full).await, Ok(3));
        assert_eq!(full.starts(), 1);
    });
}
