//! More writes than the groups can serve. A slow member gets no copies of a write, but a broken one is still
//! passed over after one timeout.

use std::time::Duration;

use quorate::driver::Limits;
use quorate::driver::sharding::{Node, Setup};
use quorate::sharding::Keyed;
use quorate::testing::simulation::{Fault, Sim, SimNode, Simulation};

use super::fixture::{Fixture, Member, launch, long_scenario, scenario, sleep};
use super::journals::{Name, append_slowly};
use super::sink::Sink;
use crate::arrivals::{assert_latency_limits_no_burst, evenly, goodput, offer};
use crate::bursts::{COMMAND_BYTES, Excess, OVERLOADED, assert_recovery};
use crate::sites::SLOWEST;

const SECOND: Duration = Duration::from_secs(1);
const NAME: Name = 0;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_burst() {
    Simulation::new(0..12).must_reach([OVERLOADED]).run(async |sim| {
        // A fourth node has no replica of the key, so its writes cross the network twice.
        let founders = sim.pick(&[3, 4]);
        let nodes = sim.nodes(founders, |boot| {
            let mut setup = Setup::from(boot.service_setup());
            // A host drops the messages that do not fit into a group's inbox. With a tiny inbox, Raft's
            // retransmissions fill the link, and a follower cannot keep up even without a burst.
            setup.service.options.limits.messages_in = Limits::default().messages_in;
            launch::<Sink>(boot, setup)
        });
        let write = |node: &Node<Sink>| node.write("x".repeat(COMMAND_BYTES));
        assert_recovery(sim, &nodes, Excess::Repeated, write).await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_lasting_overload() {
    const CAPACITY: u32 = 20;
    Simulation::new(0..2).default_limits().repeat_first(0).run(async |sim| {
        let (mut nodes, outsider) = members_and_outsider(sim).await;
        let mut load = 10;
        if sim.seed() % 2 == 1 {
            nodes = vec![outsider];
            load = 2;
        }
        sim.set_links(Duration::from_millis(20), Some(SLOWEST));
        let write = |node: &Node<Sink>| node.write("x".repeat(COMMAND_BYTES));
        let arrivals = offer(sim, &nodes, &evenly(load * CAPACITY, 0..54), write).await;
        let share = goodput(&arrivals, 36..54) / f64::from(CAPACITY);
        assert!(share >= 0.75, "{share} of the capacity succeeds at a load of {load}");
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_high_latency() {
    Simulation::new(0..2).default_limits().repeat_first(0).run(async |sim| {
        let (mut nodes, outsider) = members_and_outsider(sim).await;
        nodes.insert(sim.pick(&[0, 3]), outsider);
        assert_latency_limits_no_burst(sim, &nodes, |node| node.write(String::new())).await;
    });
}

/// Four nodes with default settings: the three that have a replica of the key of `Sink`, and the other one.
async fn members_and_outsider(sim: Sim) -> (Vec<SimNode<Node<Sink>>>, SimNode<Node<Sink>>) {
    let cluster = sim.nodes(4, |boot| launch::<Sink>(boot, Setup::from(boot.service_setup())));
    cluster.retry(async |node| node.write(String::new()).await).await;
    sim.sleep(5 * SECOND).await;
    let layout = cluster.any().call(async |node| node.layout()).await.unwrap();
    let shard = layout.shard(&Sink::command_keys(&String::new())[0]).unwrap();
    let members = &layout.group(shard.group).unwrap().members;
    let (members, mut others): (Vec<_>, Vec<_>) =
        cluster.all().into_iter().partition(|node| members.contains(&node.id()));
    (members, others.pop().unwrap())
}

/// The write occupies the link for longer than an attempt timeout, so its first attempt counts as lost.
#[test]
fn a_large_write_succeeds_with_its_first_attempt() {
    Simulation::new(0..1).default_limits().repeat_first(0).run(async |sim| {
        let (_, outsider) = members_and_outsider(sim).await;
        sim.set_links(Duration::from_millis(20), Some(SLOWEST));
        let write = |node: &Node<Sink>| node.write("x".repeat(30 * COMMAND_BYTES));
        let arrivals = offer(sim, &[outsider], &[Duration::ZERO], write).await;
        assert!(arrivals[0].is_ok && arrivals[0].ended < SECOND * 7 / 2, "{arrivals:?}");
    });
}

/// Three nodes with the default timeouts.
fn cluster() -> Fixture {
    Fixture::with_program(3, |boot| {
        let mut setup = Setup::from(boot.service_setup());
        setup.goals.max_moves = 0;
        launch(boot, setup)
    })
}

fn time_of_a_write(node: &Member) -> Duration {
    let sim = Sim::current().unwrap();
    let began = sim.now();
    node.append(NAME).unwrap();
    sim.now() - began
}

#[test]
fn twice_the_capacity_is_served_at_the_capacity() {
    const WORK: Duration = Duration::from_millis(50);
    long_scenario(|_| {
        let results: Vec<_> = cluster().node(1).with(|node| {
            let write = |_| {
                sleep(WORK / 2);
                node.write(append_slowly(NAME, WORK))
            };
            let replies: Vec<_> = (0..1200).map(write).collect();
            replies.into_iter().map(|reply| reply.wait().is_ok()).collect()
        });
        // These writes arrive in the time that the group needs for 200.
        let served = results[600..1000].iter().filter(|is_ok| **is_ok).count();
        assert!(served >= 150, "{served} writes have succeeded");
    });
}

#[test]
fn a_write_that_outlasts_its_attempts_succeeds() {
    scenario(|sim| {
        let fixture = cluster();
        let node = fixture.node(1);
        node.append(NAME).unwrap();
        for slow in fixture.0.all() {
            sim.inject(Fault::SlowDisk(slow.host(), SECOND * 9 / 10));
        }
        for _ in 0..3 {
            let time = time_of_a_write(&node);
            assert!(time < 5 * SECOND, "{time:?}");
        }
    });
}

#[test]
fn a_broken_member_costs_a_write_one_timeout() {
    scenario(|sim| {
        let fixture = cluster();
        let outsider = fixture.join();
        outsider.append(NAME).unwrap();
        let group = outsider.owner(NAME);
        let leader = fixture.node(outsider.with(|node| node.leader_of(group)).unwrap().0);
        let follower = fixture.node(leader.0.id().0 % 3 + 1);
        let faults =
            [(Fault::HungDisk(follower.0.host()), &follower), (Fault::PowerCut(leader.0.host()), &outsider)];
        for (fault, writer) in faults {
            writer.fill([NAME; 10].into_iter());
            sim.inject(fault);
            let time = time_of_a_write(writer);
            assert!(time < SECOND * 3 / 2, "{fault:?}: {time:?}");
            sim.heal_all();
            sleep(3 * SECOND);
        }
    });
}

/// One lost message can delay a write this long, so the delay is no sign of a backlog.
#[test]
fn one_slow_write_does_not_delay_a_failover() {
    scenario(|sim| {
        let fixture = cluster();
        let outsider = fixture.join();
        outsider.append(NAME).unwrap();
        // A new cluster still moves its leaders, which could stretch the slow write beyond one timeout.
        sleep(3 * SECOND);
        let group = outsider.owner(NAME);
        let began = sim.now();
        outsider.with(|node| node.write(append_slowly(NAME, SECOND * 8 / 10)).wait().map(drop)).unwrap();
        assert!(sim.now() - began < SECOND, "the slow write must not look like a backlog");
        let leader = fixture.node(outsider.with(|node| node.leader_of(group)).unwrap().0);
        sim.inject(Fault::PowerCut(leader.0.host()));
        let time = time_of_a_write(&outsider);
        assert!(time < SECOND * 3 / 2, "{time:?}");
        sim.heal_all();
    });
}

/// Only the oldest of these writes is retried at first. Its success shows that the others are lost.
#[test]
fn concurrent_writes_all_leave_a_broken_member() {
    scenario(|sim| {
        let fixture = cluster();
        let node = fixture.node(1);
        node.append(NAME).unwrap();
        let group = node.owner(NAME);
        let leader = node.with(|node| node.leader_of(group)).unwrap();
        let follower = fixture.node(leader.0 % 3 + 1);
        follower.append(NAME).unwrap();
        sim.inject(Fault::HungDisk(follower.0.host()));
        let began = sim.now();
        follower.with(|node| {
            let replies: Vec<_> = (0..20).map(|_| node.write(append_slowly(NAME, Duration::ZERO))).collect();
            assert!(replies.into_iter().all(|reply| reply.wait().is_ok()));
        });
        let time = sim.now() - began;
        assert!(time < SECOND * 3 / 2, "{time:?}");
        sim.heal_all();
    });
}

/// While the group applies one slow write, it answers nothing, so each member looks broken. Only the oldest
/// write may try other members, because each copy of a write is one more entry in the log.
#[test]
fn writes_to_a_silent_group_are_not_all_copied() {
    const WRITES: u64 = 40;
    scenario(|_| {
        let fixture = cluster();
        let outsider = fixture.join();
        outsider.append(NAME).unwrap();
        // Each change of leader adds an entry too, so let the new cluster settle first.
        sleep(3 * SECOND);
        let group = outsider.owner(NAME);
        let last_index = || {
            let replicas = fixture.node(1).with(Node::health);
            replicas.into_iter().find(|(id, _)| *id == group).unwrap().1.last.0
        };
        let before = last_index();
        outsider.with(|node| {
            let work = |at| if at == 0 { 3 * SECOND } else { Duration::ZERO };
            let replies: Vec<_> = (0..WRITES).map(|at| node.write(append_slowly(NAME, work(at)))).collect();
            assert!(replies.into_iter().all(|reply| reply.wait().is_ok()));
        });
        sleep(SECOND);
        let entries = last_index() - before;
        assert!(entries < WRITES * 3 / 2, "{entries} entries for {WRITES} writes");
    });
}
