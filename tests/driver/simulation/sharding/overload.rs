//! More writes than the groups can serve. A slow member gets no copies of a write, but a broken one is still
//! passed over after one timeout.

use std::iter::empty;
use std::time::Duration;

use quorate::driver::sharding::{Node, Setup};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure};
use quorate::testing::simulation::{Fault, Sim, Simulation};

use super::fixture::{Fixture, Member, launch, long_scenario, scenario, sleep};
use super::journals::{Name, append_slowly};
use crate::bursts::{COMMAND_BYTES, Excess, OVERLOADED, assert_recovery};

const SECOND: Duration = Duration::from_secs(1);
const NAME: Name = 0;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_burst() {
    Simulation::new(0..12).must_reach([OVERLOADED]).run(async |sim| {
        // A fourth node has no replica of the key, so its writes cross the network twice.
        let founders = sim.pick(&[3, 4]);
        let nodes = sim.nodes(founders, |boot| launch::<Sink>(boot, Setup::from(boot.service_setup())));
        let write = |node: &Node<Sink>| node.write("x".repeat(COMMAND_BYTES));
        assert_recovery(sim, &nodes, Excess::Repeated, write).await;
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

/// Discards its commands, which all have the same key.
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

impl Keyed for Sink {
    type Value = ();

    fn command_keys(_: &String) -> Vec<Key> {
        Self::query_keys(&())
    }
    fn query_keys((): &()) -> Vec<Key> {
        vec![Key::slot("key")]
    }
    fn export(&self, _: &KeyRange) -> impl Iterator<Item = (Key, ())> {
        empty()
    }
    fn import(&mut self, _: Key, (): ()) {}
    fn drop_range(&mut self, _: &KeyRange, _: usize) -> usize {
        0
    }
    fn measure(&self, _: &KeyRange) -> Measure {
        Measure::new(0, 0, None)
    }
}
