//! One node half works, and never recovers. Writes must resume, and the cluster must repair itself.

use std::time::Duration;

use quorate::driver::sharding::{Hindrance, Node, Setup};
use quorate::id::NodeId;
use quorate::sharding::{Layout, MAP};
use quorate::testing::simulation::{Fault, Sim, Simulation};

use super::fixture::{Fixture, Load, Member, eventually, is_used, long_scenario, scenario, sleep};
use super::history::{History, Method};
use super::journals::{Name, key};

const NAMES: [Name; 5] = [20, 70, 120, 170, 220];
const SECOND: Duration = Duration::from_secs(1);

fn impatient(setup: &mut Setup) {
    setup.timing.down_after = 8 * SECOND;
    setup.timing.stuck_after = 3 * SECOND;
    setup.timing.request_timeout = 5 * SECOND;
    setup.service.config.request_timeout = 5 * SECOND;
}

/// The fault of this seed, and the nodes of which one must be replaced.
fn draw_fault(sim: Sim, victim: &Member, other: &Member) -> (Fault, Vec<NodeId>) {
    let host = victim.0.host();
    let alone = vec![victim.0.id()];
    let either = vec![victim.0.id(), other.0.id()];
    match sim.seed() % 8 {
        0 => (Fault::HungDisk(host), alone),
        1 => (Fault::Cut(host, other.0.host()), either),
        2 => (Fault::Flap(host, 5 * SECOND), alone),
        3 => (Fault::DropIncoming(host), alone),
        4 => (Fault::DropOutgoing(host), alone),
        5 => (Fault::CutOneWay(host, other.0.host()), either),
        6 => (Fault::SlowDisk(host, 20 * SECOND), alone),
        _ => (Fault::Pause(host), alone),
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_one_half_dead_node() {
    Simulation::new(0..4).default_limits().repeat_first(0).run(async |sim| {
        let fixture = Fixture::new(4, impatient);
        let first = sim.random(0..4);
        let [victim, other, witness] = [0, 1, 2].map(|step| fixture.node((first + step) % 4 + 1));
        let history = History::new(sim);
        let write =
            |node: &Member, name| sim.block_on(history.call(&node.0, Method::Write, name)) == Ok(Ok(()));
        assert!(NAMES.iter().all(|name| write(&witness, *name)));

        // In some seeds the fault strikes a move, and in some the cluster is idle afterwards.
        if sim.one_in(2) {
            let to = witness.owner(sim.pick(&NAMES));
            _ = witness.run(|node| node.move_shard(key(sim.pick(&NAMES)), to));
            sim.delay(SECOND / 20).await;
        }
        let is_idle = sim.one_in(3);
        let (fault, suspects) = draw_fault(sim, &victim, &other);
        sim.inject(fault);
        let replaced = |layout: &Layout| suspects.iter().copied().find(|node| !is_used(layout, *node));
        witness.await_progress("the node is replaced", |progress, layout| {
            if !is_idle {
                write(sim.pick(&[&other, &witness]), sim.pick(&NAMES));
            }
            progress.moves == 0 && replaced(layout).is_some()
        });

        // The repair is real: the cluster survives the loss of one more node.
        let spare = replaced(&witness.layout());
        let next = (1..=4).map(NodeId).find(|node| Some(*node) != spare && *node != witness.0.id()).unwrap();
        fixture.kill(next.0);
        for name in NAMES {
            eventually("writes resume", || write(&witness, name));
            history.check(name, &witness.run(|node| node.read(name)).unwrap());
        }
    });
}

#[test]
fn a_hung_disk_is_named_and_its_node_may_return() {
    long_scenario(|sim| {
        let fixture = Fixture::new(3, impatient);
        let node = fixture.node(1);
        sim.inject(Fault::HungDisk(fixture.node(3).0.host()));
        node.await_hindrance(&Hindrance::HungDisk(NodeId(3)));
        node.await_progress("it is down", |progress, _| progress.down == [NodeId(3)]);
        let is_ready = |id| fixture.node(id).with(Node::overall_health).is_ready();
        assert_eq!([1, 3].map(is_ready), [true, false]);
        let metrics = node.with(Node::to_prometheus);
        assert!(metrics.contains(r#"quorate_sharding_nodes_down{cluster="1",node="1"} 1"#), "{metrics}");
        assert!(metrics.contains(r#"quorate_ready{cluster="1",node="1",group="1"} 1"#), "{metrics}");
        sim.heal_all();
        node.await_hindrance(&Hindrance::Probation(NodeId(3)));
        node.await_progress("it is sound", |progress, _| {
            progress.down.is_empty() && progress.hindrances.is_empty()
        });
    });
}

#[test]
fn a_node_cut_from_the_leader_of_the_map_is_not_down() {
    long_scenario(|sim| {
        let fixture = Fixture::new(3, impatient);
        let cut = fixture.join();
        cut.rest();
        let leader = fixture.node(cut.with(|node| node.leader_of(MAP)).unwrap().0);
        sim.inject(Fault::Cut(cut.0.host(), leader.0.host()));
        let progress = leader.await_hindrance(&Hindrance::Unreliable(NodeId(4)));
        assert!(progress.hindrances.contains(&Hindrance::BrokenLink(leader.0.id(), NodeId(4))), "{progress}");
        assert_eq!(cut.run(Node::progress).unwrap().down, []);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_group_with_a_dead_member_and_a_broken_link_is_repaired() {
    scenario(|sim| {
        let fixture = Fixture::new(5, impatient);
        let layout = fixture.node(1).layout();
        let members = &layout.groups().next().unwrap().1.members;
        let [dead, one, other] = members[..] else { panic!("{members:?}") };
        let witness = fixture.node((1..=5).find(|id| !members.contains(&NodeId(*id))).unwrap());
        witness.fill(NAMES.into_iter());
        sim.inject(Fault::Cut(fixture.node(one.0).0.host(), fixture.node(other.0).0.host()));
        fixture.kill(dead.0);

        witness.await_progress("the dead node is replaced", |_, layout| !is_used(layout, dead));
        for name in NAMES {
            eventually("the journal is served", || witness.length(name) == Ok(1));
        }
    });
}

#[test]
fn a_follower_that_a_relay_carries_is_ready() {
    scenario(|sim| {
        let fixture = Fixture::new(3, |_| {});
        let node = fixture.node(1);
        assert_eq!(node.append(0), Ok(1));
        let group = node.owner(0);
        let leader = node.with(|node| node.leader_of(group)).unwrap();
        let follower = fixture.node(leader.0 % 3 + 1);
        sim.inject(Fault::Cut(follower.0.host(), leader.into()));
        sleep(10 * SECOND);
        let (_, report) = follower.with(Node::health).into_iter().find(|(id, _)| *id == group).unwrap();
        assert!(report.is_ready() && report.status.leader == Some(leader), "{report}");
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_relay_that_works_is_retained() {
    scenario(|sim| {
        let fixture = Fixture::new(5, |_| {});
        let node = fixture.node(1);
        let layout = node.layout();
        let members = &layout.group(node.owner(0)).unwrap().members;
        let [dead, one, other] = members[..] else { panic!("{members:?}") };
        let mut outsiders = (1..=5).filter(|id| !members.contains(&NodeId(*id))).map(|id| fixture.node(id));
        let [useless, relay] = [(); 2].map(|()| outsiders.next().unwrap());
        for host in [fixture.node(one.0).0.host(), useless.0.host()] {
            sim.inject(Fault::Cut(host, fixture.node(other.0).0.host()));
        }
        fixture.kill(dead.0);
        sleep(30 * SECOND);

        // The relays would take four turns in this time.
        for length in 1..=32 {
            let began = sim.now();
            assert_eq!(relay.append(0), Ok(length));
            assert!(sim.now() - began < SECOND, "write {length} took {:?}", sim.now() - began);
            sleep(SECOND);
        }
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_group_without_a_leader_blocks_no_other_repair() {
    let simulation = Simulation::new(0..2).default_limits().repeat_first(0);
    simulation.must_reach(["sharding: a source resumes by itself"]).run(async |_| {
        let fixture = Fixture::new(5, impatient);
        let node = fixture.node(1);
        node.stop_balancing();
        node.fill(Load::names());
        let layout = node.layout();
        let stuck = node.owner(0);
        let to = node.owner(NAMES[2]);
        let [sources, destinations] = [stuck, to].map(|id| &layout.group(id).unwrap().members);
        // Both groups lose one member. Only the source loses another one, which does not count as down.
        let dead = *sources.iter().find(|id| destinations.contains(id)).unwrap();
        let away = *sources.iter().find(|id| !destinations.contains(id)).unwrap();
        let witness = fixture.node((1..=5).find(|id| !sources.contains(&NodeId(*id))).unwrap());
        witness.run(|node| node.set_maintenance(away, true)).unwrap();
        // Each node has met all others.
        sleep(SECOND);

        witness.run(|node| node.move_shard(key(0), to)).unwrap();
        while sources.iter().all(|id| fixture.node(id.0).with(Node::copied_bytes) == 0) {
            sleep(SECOND / 2000);
        }
        fixture.kill(dead.0);
        fixture.kill(away.0);
        witness.await_hindrance(&Hindrance::NoLeader(stuck));
        witness.await_progress("the other groups are repaired", |_, layout| {
            layout.groups().all(|(_, it)| !it.members.contains(&dead) || it.members.contains(&away))
        });

        // The source has missed the end of its move.
        fixture.start(away.0);
        witness.await_progress("the last group is repaired", |_, layout| !is_used(layout, dead));
        Load::names().for_each(|name| assert_eq!(witness.append(name), Ok(2)));
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_slow_disk_is_named_and_emptied() {
    long_scenario(|sim| {
        let fixture = Fixture::new(4, |setup| setup.timing.down_after = 8 * SECOND);
        let node = fixture.node(1);
        sim.inject(Fault::SlowDisk(fixture.node(3).0.host(), 4 * SECOND));
        node.await_hindrance(&Hindrance::HungDisk(NodeId(3)));
        node.await_progress("it is replaced", |_, layout| !is_used(layout, NodeId(3)));
    });
}

#[test]
fn a_node_outlives_a_layout_that_it_cannot_save() {
    long_scenario(|sim| {
        let fixture = Fixture::new(3, |setup| setup.goals.max_moves = 0);
        let full = fixture.join();
        full.stop_balancing();
        full.rest();
        sim.inject(Fault::FullDisk(full.0.host()));
        full.run(|node| node.split(key(7))).unwrap();
        full.await_hindrance(&Hindrance::DiskFull(NodeId(4)));
        let is_saved = || full.saved().unwrap().3.shard(&key(7)).unwrap().range.start == key(7);
        assert!(!is_saved());
        sim.heal_all();
        eventually("the layout is saved", is_saved);
        assert_eq!(full.0.starts(), 1);
    });
}
