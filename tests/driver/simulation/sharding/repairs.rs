//! When replicas and votes are replaced, and when they are not.

use std::time::Duration;

use quorate::driver::sharding::{Error, Hindrance, Node, Objection, Timing};
use quorate::id::NodeId;
use quorate::sharding::MAP;

use super::fixture::{
    Fixture, Load, SAVED_PATH, eventually, gauge, is_used, launch, long_scenario, setup_of, sleep,
};

const DELAY: Duration = Duration::from_secs(3);

#[test]
fn the_map_spans_the_zones_again_after_an_outage() {
    long_scenario(|_| {
        let fixture: Fixture = Fixture::with_program(3, |boot| {
            let mut setup = setup_of(boot).in_domain(format!("zone-{}", boot.me().0 % 3));
            setup.timing.down_after = DELAY;
            launch(boot, setup)
        });
        fixture.join();
        let node = fixture.node(2);
        fixture.kill(3);
        eventually("one zone has two votes", || node.layout().voters() == [1, 2, 4].map(NodeId));
        fixture.start(3);
        node.await_progress("the node is up", |progress, _| progress.down.is_empty());
        node.rest();
        assert_eq!(node.layout().voters(), [1, 2, 3].map(NodeId));

        [1, 4, 3].into_iter().for_each(|id| fixture.kill(id));
        fixture.start(3);
        assert_eq!(fixture.node(3).append(0), Ok(1));
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_reboot_moves_no_data() {
    long_scenario(|_| {
        let fixture = Fixture::new(4, |setup| setup.timing = Timing::default());
        let node = fixture.node(1);
        node.fill(Load::names());
        sleep(DELAY);
        let before = node.rest().epoch;
        fixture.kill(4);
        sleep(Duration::from_secs(60));
        fixture.start(4);
        assert_eq!(node.rest().epoch, before);
    });
}

#[test]
fn maintenance_spares_one_node_and_blocks_no_repair() {
    long_scenario(|_| {
        let fixture = Fixture::new(5, |_| {});
        let node = fixture.node(1);
        let too_short = Error::Refused(Objection::DelayTooShort(Duration::from_secs(2)));
        assert_eq!(node.run(|node| node.set_repair_delay(Some(Duration::ZERO))), Err(too_short));
        node.run(|node| node.set_repair_delay(Some(DELAY))).unwrap();
        node.run(|node| node.set_maintenance(NodeId(5), true)).unwrap();
        // Both settings outlast the leader of the map.
        (1..=5).for_each(|id| fixture.kill(id));
        (1..=4).for_each(|id| fixture.start(id));
        sleep(3 * DELAY);
        assert_eq!(node.await_hindrance(&Hindrance::Maintenance(NodeId(5))).down, []);

        fixture.kill(4);
        let progress = node.await_progress("the groups with a majority are repaired", |_, layout| {
            layout.groups().all(|(_, it)| !it.members.contains(&NodeId(4)) || it.members.contains(&NodeId(5)))
        });
        assert_eq!(progress.down, [NodeId(4)]);
        fixture.start(4);
        node.run(|node| node.set_maintenance(NodeId(5), false)).unwrap();
        node.await_progress("the node is replaced", |_, layout| !is_used(layout, NodeId(5)));
    });
}

#[test]
fn a_new_node_does_not_dial_one_that_has_left() {
    long_scenario(|_| {
        let fixture = Fixture::new(3, |setup| {
            setup.timing.request_timeout = DELAY;
            // As with a long log, a new replica of the map passes through each former membership.
            setup.service.config.raft.max_append_entries = 1;
        });
        let node = fixture.node(1);
        // Node 6 learns of node 4 only from the log of the map.
        for (lost, voters) in [(3, [1, 2, 4]), (4, [1, 2, 5]), (5, [1, 2, 6])] {
            fixture.join();
            fixture.node(lost).0.destroy();
            eventually("the node is removed", || node.run(|node| node.remove(NodeId(lost))).is_ok());
            node.rest();
            assert_eq!(node.layout().voters(), voters.map(NodeId));
        }
        let peers = || fixture.node(6).with(Node::peers).into_iter().map(|peer| peer.node.0);
        eventually("only members are dialled", || peers().eq([1, 2]));
    });
}

#[test]
fn a_rotten_layout_file_is_saved_anew() {
    long_scenario(|_| {
        let fixture = Fixture::new(1, |_| {});
        let node = fixture.node(1);
        node.rest();
        sleep(DELAY);
        node.0.flip_bit(SAVED_PATH, 40).unwrap();
        assert!(node.saved().is_none());
        eventually("the file is sound", || node.saved().is_some());
        assert_eq!(node.with(Node::metrics).damage_found, 1);
    });
}

#[test]
fn readiness_waits_for_all_leaders_after_a_restart() {
    long_scenario(|_| {
        let fixture = Fixture::new(5, |_| {});
        let node = fixture.node(3);
        node.rest();
        sleep(DELAY);
        // One group of node 3 finds no leader, and its other groups do.
        let layout = node.layout();
        let (_, group) = layout.groups().find(|(_, it)| it.members.contains(&NodeId(3))).unwrap();
        group.members.iter().for_each(|id| fixture.kill(id.0));
        sleep(DELAY);
        fixture.start(3);
        sleep(DELAY);
        let replicas = node.with(Node::health);
        assert!(replicas.iter().any(|(_, replica)| replica.is_ready()));
        assert!(!node.with(Node::overall_health).is_ready(), "{replicas:?}");

        sleep(Timing::default().stuck_after);
        assert!(node.with(Node::overall_health).is_ready());
    });
}

#[test]
fn the_map_regains_its_voters() {
    long_scenario(|_| {
        let fixture = Fixture::new(5, |setup| setup.timing.down_after = DELAY);
        let node = fixture.node(1);
        for id in [4, 5] {
            fixture.kill(id);
            eventually("the node is replaced", || !is_used(&node.layout(), NodeId(id)));
        }
        (1..=3).for_each(|id| fixture.kill(id));
        [1, 2, 3, 5].into_iter().for_each(|id| fixture.start(id));
        fixture.join();
        node.await_progress("one node is down", |progress, _| progress.down == [NodeId(4)]);
        node.rest();
        assert_eq!(node.layout().voters(), [1, 2, 3, 5, 6].map(NodeId));
    });
}

#[test]
fn the_wait_for_a_dead_node_survives_a_rolling_restart() {
    const WAIT: Duration = Duration::from_secs(20);
    long_scenario(|sim| {
        let fixture = Fixture::new(3, |setup| setup.timing.down_after = WAIT);
        fixture.join().rest();
        fixture.kill(4);
        let died = sim.now();
        let is_down = || fixture.node(1).layout().node(NodeId(4)).unwrap().is_down;
        while !is_down() {
            assert!(sim.now() < died + 2 * WAIT);
            let leader = fixture.node(1).with(|node| node.leader_of(MAP)).unwrap();
            fixture.kill(leader.0);
            fixture.start(leader.0);
            sleep(2 * DELAY);
        }
        assert!(sim.now() > died + WAIT);
    });
}

#[test]
fn a_node_returns_after_all_others_were_replaced() {
    long_scenario(|sim| {
        // A drained node refuses to start again.
        sim.tolerate_node_errors();
        let fixture = Fixture::new(3, |setup| {
            setup.goals.replicas = 1;
            setup.timing.request_timeout = DELAY;
            setup.timing.down_after = DELAY;
        });
        fixture.join().stop_balancing();
        fixture.join();
        // Node 4 has no replica, and knows no node after 5.
        sleep(DELAY);
        fixture.kill(4);
        let new = fixture.join();
        for old in [1, 2, 3, 5] {
            eventually("the node drains", || new.run(|node| node.drain(NodeId(old))).is_ok());
            new.rest();
            fixture.node(old).0.destroy();
        }
        fixture.start(4);
        new.await_progress("the node is up", |progress, _| progress.down.is_empty());
    });
}

#[test]
fn shards_count_as_unavailable_while_requests_fail() {
    long_scenario(|_| {
        let fixture = Fixture::new(5, |setup| setup.timing.request_timeout = DELAY);
        let node = fixture.node(1);
        node.rest();
        let layout = node.layout();
        let mut dead = Vec::new();
        // With the third node, the map loses its majority too.
        for id in [5, 4, 3] {
            fixture.kill(id);
            dead.push(NodeId(id));
            sleep(2 * DELAY);
            let lost = layout
                .groups()
                .filter(|(_, it)| it.members.iter().filter(|id| dead.contains(id)).count() > 1);
            let shards: u64 = lost.map(|(_, group)| group.shards).sum();
            assert_eq!(node.with(|node| gauge(node, "shards_unavailable")), shards, "{dead:?}");
        }
        (3..=5).for_each(|id| fixture.start(id));
        eventually("the alert ends", || node.with(|node| gauge(node, "shards_unavailable")) == 0);
    });
}
