//! More writes than the cluster can serve, and more entries than a restarted node can receive at once.

use quorate::driver::service::Service;
use quorate::raft::Index;
use quorate::replicated::{Cause, Error, StateMachine};
use quorate::testing::simulation::{Fault, Sim, SimNode, Simulation};

use super::fixture::{Counter, MILLISECOND, SECOND, SLOW, SLOW_TIME, elected, health, scripted};
use crate::arrivals::{assert_latency_limits_no_burst, evenly, goodput, offer};
use crate::bursts::{COMMAND_BYTES, Excess, OVERLOADED, assert_recovery};
use crate::sites::SLOWEST;

/// How many `SLOW` commands a service applies in a second.
const CAPACITY: u32 = 50;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_burst() {
    Simulation::new(0..12).must_reach([OVERLOADED]).run(async |sim| {
        let write = |service: &Service<Sink>| service.write("x".repeat(COMMAND_BYTES));
        assert_recovery(sim, &sim.service(3), Excess::Refused, write).await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_backlog() {
    Simulation::new(0..8).default_limits().run(async |sim| {
        let nodes = elected(sim, &sim.service(3)).await;
        let importer = sim.pick(&[0, 1]);
        let pending = sim.pick(&[75, 125, 200]);
        assert_ready_during_import(sim, &nodes, &nodes[importer], pending).await;
    });
}

/// The load is half of the capacity. While all attempts fail, the retries make it one and a half times that.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_impatient_callers() {
    Simulation::new(0..8).default_limits().run(async |sim| {
        let nodes = elected(sim, &sim.service::<Counter>(3)).await;
        let (per_second, end) = sim.pick(&[(4 * CAPACITY, 3), (CAPACITY, 12)]);
        let mut times = [evenly(CAPACITY / 2, 0..end + 30), evenly(per_second, 2..end)].concat();
        times.sort();
        let arrivals = offer(sim, &nodes, &times, |service| write_impatiently(service.clone())).await;
        let failures = arrivals.iter().filter(|arrival| !arrival.is_ok);
        let last = failures.map(|arrival| arrival.began).max().expect("the burst is an overload");
        assert!(last < (end + 20) * SECOND, "a caller fails at {last:?}, after a burst until {end} s");
    });
}

/// Makes three attempts, and gives each up after 2 s.
async fn write_impatiently(service: Service<Counter>) -> Result<u64, Error> {
    let sim = Sim::current().unwrap();
    for _ in 0..3 {
        if let Some(Ok(sum)) = sim.timeout(2 * SECOND, service.write(SLOW)).await {
            return Ok(sum);
        }
        sim.delay(100 * MILLISECOND).await;
    }
    Err(Error::Unknown(Cause::TimedOut))
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_lasting_overload() {
    Simulation::new(0..2).default_limits().repeat_first(0).run(async |sim| {
        let nodes = elected(sim, &sim.service::<Counter>(3)).await;
        let times = evenly(CAPACITY * 6 / 5, 0..90);
        let arrivals = offer(sim, &nodes, &times, |service| service.write(SLOW)).await;
        let share = goodput(&arrivals, 60..90) / f64::from(CAPACITY);
        assert!(share >= 0.85, "{share} of the capacity succeeds");
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_high_latency() {
    Simulation::new(0..4).default_limits().run(async |sim| {
        let mut nodes = elected(sim, &sim.service::<Counter>(3)).await;
        nodes.rotate_left(sim.pick(&[0, 1]));
        assert_latency_limits_no_burst(sim, &nodes, |service| service.write(1)).await;
    });
}

/// Each write takes over a second even without a queue, so the window must grow again in few round trips.
#[test]
fn slow_disks_recover_from_a_hang_under_load() {
    scripted(async |sim| {
        let nodes = elected(sim, &sim.service::<Counter>(3)).await;
        for node in &nodes {
            node.call(async |service| service.write(1).await).await.unwrap().unwrap();
            sim.inject(Fault::SlowDisk(node.host(), 600 * MILLISECOND));
        }
        let hang = async || {
            sim.sleep(2 * SECOND).await;
            nodes.iter().for_each(|node| sim.inject(Fault::HungDisk(node.host())));
            sim.sleep(6 * SECOND).await;
            nodes.iter().for_each(|node| sim.heal(Fault::HungDisk(node.host())));
        };
        let load = async || {
            let arrivals = offer(sim, &nodes[1..2], &evenly(100, 0..35), |service| service.write(1)).await;
            let last = arrivals.iter().filter(|arrival| !arrival.is_ok).map(|arrival| arrival.began).max();
            assert!(last.is_some_and(|last| last < 20 * SECOND), "{last:?}");
        };
        super::both(sim, load, hang).await;
        sim.heal_all();
    });
}

/// After a timeout, a node sends its newest writes first. The older ones then time out, which must not keep it
/// doing so for as long as the import lasts.
#[test]
fn a_bounded_import_recovers_from_a_hung_disk() {
    scripted(async |sim| {
        let [node] = sim.service::<Counter>(1).all().try_into().unwrap();
        let import = async |service: &Service<Counter>| {
            service.write(1).await.unwrap();
            let start = sim.now();
            let caller = async |_| {
                while sim.now() < start + 35 * SECOND {
                    let began = sim.now() - start;
                    let result = service.write(SLOW).await;
                    assert!(result.is_ok() || began < 25 * SECOND, "{result:?} at {began:?}");
                }
            };
            sim.concurrently(125, caller).await;
        };
        let hang = async || {
            sim.sleep(3 * SECOND).await;
            sim.inject(Fault::HungDisk(node.host()));
            sim.sleep(6 * SECOND).await;
            sim.heal_all();
        };
        super::both(sim, async || node.call(&import).await.unwrap(), hang).await;
    });
}

/// Each write waits for 4.5 s of its 5 s, so it would time out if younger ones overtook it.
#[test]
fn a_bounded_import_fails_no_write_and_no_node() {
    scripted(async |sim| {
        let nodes = elected(sim, &sim.service(3)).await;
        assert_ready_during_import(sim, &nodes, &nodes[0], 225).await;
    });
}

/// Keeps `pending` slow writes open at `importer`. All must succeed, and all nodes must stay ready.
async fn assert_ready_during_import(
    sim: Sim,
    nodes: &[SimNode<Service<Counter>>],
    importer: &SimNode<Service<Counter>>,
    pending: usize,
) {
    const ROUNDS: u32 = 4;

    let import = async |service: &Service<Counter>| {
        let caller = async |_| {
            for _ in 0..ROUNDS {
                service.write(SLOW).await.unwrap();
            }
        };
        sim.concurrently(pending, caller).await;
    };
    let end = sim.now() + SLOW_TIME * ROUNDS * u32::try_from(pending).unwrap();
    let probe = async || {
        while sim.now() < end {
            for node in nodes {
                let health = health(node).await;
                assert!(health.is_ready(), "{health}");
            }
            sim.sleep(SECOND / 4).await;
        }
    };
    super::both(sim, async || importer.call(&import).await.unwrap(), probe).await;
}

/// The follower receives what it has missed immediately, but takes 4 s to apply it.
#[test]
fn a_returning_node_is_unready_while_it_applies() {
    scripted(async |sim| {
        let [leader, follower, _] = elected(sim, &sim.service::<Counter>(3)).await;
        sim.inject(Fault::Isolate(follower.host()));
        let import = async |service: &Service<Counter>| {
            sim.concurrently(200, async |_| service.write(SLOW).await.unwrap()).await;
        };
        leader.call(import).await.unwrap();
        let missed = health(&leader).await.commit;
        sim.heal_all();
        while health(&follower).await.commit < missed {
            sim.sleep(20 * MILLISECOND).await;
        }
        sim.sleep(2 * SECOND).await;
        let report = health(&follower).await;
        assert!(report.status.applied.index < missed && !report.is_ready(), "{report}");
        sim.sleep(3 * SECOND).await;
        assert!(health(&follower).await.is_ready());
    });
}

/// The first appends that the follower receives are those that have waited in the connection since the
/// partition began. They must not make it mistake what it has missed for an ordinary backlog.
#[test]
fn a_node_that_returns_under_load_catches_up_first() {
    // Only about one seed in ten has such appends.
    crate::scenario(1..21).run(async |sim| {
        let [leader, follower, _] = elected(sim, &sim.service::<Counter>(3)).await;
        let offer_half_the_capacity = async |service: &Service<Counter>| {
            for _ in 0..400 {
                drop(service.write(SLOW));
                sim.sleep(2 * SLOW_TIME).await;
            }
        };
        let partition = async || {
            sim.sleep(2 * SECOND).await;
            sim.inject(Fault::Isolate(follower.host()));
            sim.sleep(7 * SECOND).await;
            let missed = health(&leader).await.commit;
            sim.heal_all();
            while health(&follower).await.commit < missed {
                sim.sleep(20 * MILLISECOND).await;
            }
            let mut report = health(&follower).await;
            while !report.is_ready() {
                sim.sleep(20 * MILLISECOND).await;
                report = health(&follower).await;
            }
            assert!(report.status.applied.index >= missed, "{report}");
        };
        super::both(sim, async || leader.call(&offer_half_the_capacity).await.unwrap(), partition).await;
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
