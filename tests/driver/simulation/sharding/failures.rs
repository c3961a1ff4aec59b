//! Nodes join, leave, restart and die.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate::driver::service::Condition;
use quorate::driver::sharding::{Error, Node};
use quorate::id::NodeId;
use quorate::sharding::{GroupInfo, Layout, MAP, MovePhase};
use quorate::testing::simulation::Fault;
use quorate::time::Delay;
use quorate::wire;

use super::fixture::{
    Fixture, Load, PATIENCE, SAVED_FORMAT, SAVED_PATH, Saved, eventually, launch, scenario, setup_of, sleep,
};
use super::journals::{Flaw, Journals, WEIGHT, append, key};

const DOWN_AFTER: Duration = Duration::from_secs(2);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn three_nodes_grow_to_five_and_shrink_under_load() {
    scenario(|sim| {
        let fixture = Fixture::new(3, |_| {});
        let load = Load::start(&fixture);
        fixture.join();
        // Node 5 joins through node 4, which is no member of the map.
        let last = fixture.join();
        let restart_in_a_move = |id| {
            eventually("a shard moves", || last.layout().moves().count() > 0);
            fixture.kill(id);
            fixture.start(id);
        };
        restart_in_a_move(2);
        restart_in_a_move(4);
        assert_eq!(last.rest().shortfalls, []);
        let even = Load::names().len() as u64 * WEIGHT * 3 / 5;
        for id in 1..=5 {
            assert!(last.weight_of(id).abs_diff(even) < even / 3, "node {id} has {}", last.weight_of(id));
        }

        // Two of the map's three voters leave. They stop without an error, and refuse to start again.
        sim.tolerate_node_errors();
        let leaving = [1, 2].map(|id| (id, fixture.node(id).with(Node::clone)));
        leaving.iter().for_each(|(id, _)| last.run(|node| node.drain(NodeId(*id))).unwrap());
        restart_in_a_move(3);
        last.rest();
        for (id, handle) in leaving {
            let node = fixture.node(id).0;
            eventually("its start fails", || {
                node.last_error().is_some_and(|it| it.contains("has left the cluster"))
            });
            node.destroy();
            sim.block_on(handle.join_async()).unwrap();
        }
        load.verify(&last);
        assert_eq!(last.layout().nodes().map(|(id, _)| id.0).collect::<Vec<_>>(), [3, 4, 5]);
        assert_eq!(last.layout().voters(), [3, 4, 5].map(NodeId));
        eventually("retired groups are removed, and the preferred leaders lead", || {
            let layout = last.layout();
            let groups = [MAP].into_iter().chain(layout.groups().map(|(id, _)| id));
            groups.eq(last.with(Node::health).into_iter().map(|(id, _)| id))
                && layout
                    .groups()
                    .all(|(id, group)| last.with(|node| node.leader_of(id)) == Some(group.leader))
        });
        for id in 3..=5 {
            assert_eq!(fixture.node(id).0.last_error(), None);
        }
    });
}

#[test]
fn a_replica_that_moves_away_leaves_the_disk() {
    scenario(|_| {
        let is_inspecting = Arc::new(AtomicBool::new(false));
        let stored = Arc::new(OnceLock::new());
        let fixture = Fixture::<Journals>::with_program(3, {
            let (is_inspecting, stored) = (Arc::clone(&is_inspecting), Arc::clone(&stored));
            move |boot| {
                if is_inspecting.load(Relaxed) {
                    let host = boot.service_setup().start_host(boot.directory())?;
                    _ = stored.set(host.groups());
                    host.shutdown();
                    host.join()?;
                }
                launch(boot, setup_of(boot))
            }
        });
        fixture.node(1).fill(Load::names());
        fixture.node(1).rest();
        let joined = fixture.join();
        joined.rest();
        sleep(DOWN_AFTER);
        let layout = joined.layout();
        let is_member = |id, group: &GroupInfo| group.members.contains(&NodeId(id));
        let has_lost = |id: &u64| layout.groups().any(|(_, group)| !is_member(*id, group));
        let giver = (1..=3).find(has_lost).expect("a replica has moved");

        is_inspecting.store(true, Relaxed);
        fixture.kill(giver);
        fixture.start(giver);
        let own = layout.groups().filter(|(_, group)| is_member(giver, group)).map(|(id, _)| id);
        assert_eq!(stored.get(), Some(&Vec::from_iter([MAP].into_iter().chain(own))));
    });
}

#[test]
fn a_dead_node_is_replaced_and_may_return() {
    scenario(|_| {
        let fixture = Fixture::new(3, |setup| setup.timing.down_after = DOWN_AFTER);
        let load = Load::start(&fixture);
        let spare = fixture.join();
        let dead = spare.with(|node| node.leader_of(MAP)).unwrap();
        fixture.kill(dead.0);
        eventually("the node is down", || spare.layout().node(dead).unwrap().is_down);
        eventually("its replicas and its vote are replaced", || {
            let layout = spare.layout();
            !layout.voters().contains(&dead)
                && layout.groups().all(|(_, group)| !group.members.contains(&dead))
        });
        fixture.start(dead.0);
        eventually("it has shards again", || spare.weight_of(dead.0) > 0);
        load.verify(&fixture.node(dead.0));
    });
}

#[test]
fn an_invited_replica_gets_ready_although_the_voter_returns() {
    scenario(|sim| {
        let fixture = Fixture::new(3, |setup| {
            setup.timing.down_after = DOWN_AFTER;
            setup.goals.max_moves = 0;
        });
        let spare = fixture.join();
        let is_down = || fixture.node(1).layout().node(NodeId(3)).unwrap().is_down;
        // The spare node receives its invitation, and creates its replica only after the return.
        sim.inject(Fault::HungDisk(spare.0.host()));
        fixture.kill(3);
        eventually("the voter is down", is_down);
        sleep(DOWN_AFTER);
        fixture.start(3);
        eventually("the voter is up", || !is_down());
        sim.heal_all();
        eventually("the new replica is ready", || {
            spare.with(Node::health).iter().any(|(group, health)| *group == MAP && health.is_ready())
        });
        spare.rest();
        assert_eq!(spare.layout().voters(), [1, 2, 3].map(NodeId));
    });
}

#[test]
fn a_founder_that_saved_no_layout_returns_without_its_vote() {
    scenario(|_| {
        let replacement = Arc::new(OnceLock::<Vec<u8>>::new());
        let file = Arc::clone(&replacement);
        let fixture: Fixture = Fixture::with_program(3, move |boot| {
            if let Some(bytes) = file.get() {
                boot.write_file(SAVED_PATH, bytes)?;
            }
            let mut setup = setup_of(boot);
            setup.timing.down_after = DOWN_AFTER;
            launch(boot, setup)
        });
        let spare = fixture.join();
        let founder = fixture.node(3);
        let identity = founder.sealed_identity();
        fixture.kill(3);
        eventually("its vote is replaced", || spare.layout().voters() == [1, 2, 4].map(NodeId));

        // The file as it is after a crash between the registration and the first save.
        let (disk, founders, outdated, ..) = founder.saved().unwrap();
        let blank: Saved = (disk, founders, outdated, Layout::default(), None, false);
        let mut bytes = Vec::new();
        wire::encode_with_checksum(&blank, SAVED_FORMAT, usize::MAX, &mut bytes).unwrap();
        replacement.set(bytes).unwrap();
        fixture.start(3);
        founder.run(Node::ready).unwrap();
        assert_eq!(founder.sealed_identity(), identity);
    });
}

#[test]
fn a_node_starts_and_serves_while_the_map_is_down() {
    scenario(|_| {
        let fixture = Fixture::new(3, |setup| setup.goals.replicas = 1);
        fixture.node(1).fill(Load::names());
        let node = fixture.join();
        eventually("node 4 has a shard", || node.weight_of(4) > 0);
        node.stop_balancing();
        node.rest();
        let layout = node.layout();
        let name =
            Load::names().find(|name| layout.group(node.owner(*name)).unwrap().leader == NodeId(4)).unwrap();
        // The node saves the layout meanwhile.
        sleep(Duration::from_secs(1));
        (1..=4).for_each(|id| fixture.kill(id));

        fixture.start(4);
        assert_eq!(node.run(|node| node.write_here(append(name))), Ok(2));
        assert_eq!(node.length(name), Ok(2));
        let held = node.with(|node| node.write(append(name)));
        (1..=2).for_each(|id| fixture.start(id));
        assert_eq!(held.wait(), Ok(3));
    });
}

#[test]
fn a_move_to_a_dead_group_is_undone() {
    scenario(|_| {
        let fixture = Fixture::new(3, |setup| setup.goals.replicas = 1);
        let node = fixture.node(1);
        node.stop_balancing();
        assert_eq!(node.append(0), Ok(1));
        let [from, to] = [0, 200].map(|name| node.owner(name));
        fixture.kill(3);
        node.run(|node| node.move_shard(key(0), to)).unwrap();
        eventually("the source is free again", || node.layout().group(from).unwrap().moving.is_none());
        assert_eq!(node.layout().moves().map(|it| it.phase).collect::<Vec<_>>(), [MovePhase::Undone]);
        assert_eq!(node.owner(0), from);
        assert_eq!(node.append(0), Ok(2));

        fixture.start(3);
        node.rest();
        node.run(|node| node.move_shard(key(0), to)).unwrap();
        node.rest();
        assert_eq!(node.owner(0), to);
        assert_eq!(node.length(0), Ok(2));
    });
}

#[test]
fn a_move_continues_after_all_nodes_have_crashed() {
    scenario(|_| {
        let fixture = Fixture::new(3, |setup| setup.timing.copy_bytes_per_second = 400);
        let node = fixture.node(3);
        node.stop_balancing();
        node.fill(0..80);
        let to = node.owner(200);
        node.run(|node| node.move_shard(key(0), to)).unwrap();
        eventually("the copy has begun", || (1..=3).any(|id| fixture.node(id).with(Node::copied_bytes) > 0));
        assert_ne!(node.owner(0), to);
        (1..=3).for_each(|id| fixture.kill(id));

        (1..=3).for_each(|id| fixture.start(id));
        node.rest();
        assert_eq!(node.owner(0), to);
        (0..80).for_each(|name| assert_eq!(node.length(name), Ok(1)));
    });
}

#[test]
fn a_replica_that_has_halted_redirects_its_clients() {
    scenario(|sim| {
        sim.tolerate_panics();
        let fixture: Fixture = Fixture::with_program(3, |boot| {
            let has_bug = boot.me() == NodeId(1) && boot.is_first();
            let state = if has_bug { Journals::with_flaw(Flaw::Bug) } else { Journals::default() };
            launch(boot, setup_of(boot).with_state(state))
        });
        let node = fixture.node(1);
        assert_eq!(fixture.node(2).append(0), Ok(1));
        eventually("the replica has halted", || {
            matches!(node.run(|node| node.read_here(0)), Err(Error::Moved(_)))
        });
        let halted = node.with(Node::health).into_iter().filter(|(_, it)| it.condition == Condition::Stopped);
        assert_eq!(halted.map(|(group, _)| group).collect::<Vec<_>>(), [node.owner(0)]);
        assert_eq!(node.append(1), Ok(1));
        let halted = || fixture.node(2).run(Node::progress).unwrap().halted;
        eventually("the cluster reports it", || halted() == [(NodeId(1), node.owner(0))]);
        fixture.kill(1);
        fixture.start(1);
        eventually("the report ends", || halted().is_empty());
    });
}

#[test]
fn a_replica_that_replays_its_log_holds_up_no_write() {
    const WRITES: usize = 1200;
    const PACE: Duration = Duration::from_millis(20);
    scenario(|_| {
        let fixture: Fixture = Fixture::with_program(3, |boot| {
            let mut setup = setup_of(boot);
            if !boot.is_first() {
                // An attempt at this replica would wait for the whole replay.
                setup = setup.with_state(Journals::with_flaw(Flaw::Slow(PACE)));
                setup.timing.heartbeat_interval = PATIENCE / 8;
                // Only a transfer can make it the leader.
                setup.service.config.raft.election_timeout = Delay::between(PATIENCE, PATIENCE * 2);
                setup.service.config.raft.disk_timeout = PATIENCE * 2;
            }
            launch(boot, setup)
        });
        let node = fixture.node(1);
        let group = node.owner(0);
        node.stop_balancing();
        assert_eq!(node.layout().group(group).unwrap().leader, NodeId(1));
        node.fill((1..80).cycle().take(WRITES));
        fixture.kill(1);
        assert_eq!(fixture.node(2).append(0), Ok(1));
        // The others close their silent connections meanwhile. An answer on one would be lost, and cost a whole attempt.
        sleep(Duration::from_secs(20));

        fixture.start(1);
        let health = |id| fixture.node(id).with(Node::health).into_iter().find(|it| it.0 == group).unwrap().1;
        let is_replaying = || matches!(health(1).condition, Condition::CatchingUp(_));
        eventually("the replay has begun", is_replaying);
        eventually("the leader knows that node 1 has the whole log", || {
            (2..=3).flat_map(|id| health(id).members).any(|it| it.node == NodeId(1) && it.lag == Some(0))
        });
        // Meanwhile the leader has several occasions to yield to node 1.
        for length in 2..20 {
            assert_eq!(node.append(0), Ok(length));
            assert!(is_replaying(), "write {length} has waited for the replay");
            assert_ne!(
                node.with(|node| node.leader_of(group)),
                Some(NodeId(1)),
                "clients are sent to the replay"
            );
            sleep(10 * PACE);
        }
    });
}
