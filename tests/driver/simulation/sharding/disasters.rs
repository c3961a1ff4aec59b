//! A group, or the map, loses a majority of its disks.

use std::time::Duration;

use quorate::driver::sharding::{Hindrance, RecoveryError};
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::testing::simulation::Simulation;

use super::fixture::{Fixture, Load, Member, eventually, launch, long_scenario, setup_of, sleep};
use super::journals::{Journals, key};

/// Five nodes, on which each journal has one entry.
fn filled() -> Fixture {
    let fixture = Fixture::new(5, |setup| {
        setup.timing.request_timeout = Duration::from_secs(10);
        setup.timing.stuck_after = Duration::from_secs(3);
    });
    fixture.node(1).stop_balancing();
    fixture.node(1).fill(Load::names());
    // The writes reach all replicas.
    sleep(Duration::from_secs(1));
    fixture
}

/// Destroys and removes these nodes.
pub fn lose(fixture: &Fixture, dead: &[NodeId]) {
    dead.iter().for_each(|id| fixture.node(id.0).0.destroy());
    for id in dead {
        eventually("the node is removed", || fixture.any().run(|node| node.remove(*id)).is_ok());
    }
}

/// The lost groups with shards, each with its survivor.
fn lost_groups(node: &Member) -> Vec<(GroupId, NodeId)> {
    node.await_progress("the layout is current", |_, _| true);
    let layout = node.layout();
    let runs = |id: &&NodeId| !layout.node(**id).unwrap().is_down;
    let lost = layout.groups().filter(|(id, group)| layout.is_lost(*id) && group.shards > 0);
    lost.map(|(id, group)| (id, *group.members.iter().find(runs).unwrap())).collect()
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_two_lost_disks() {
    Simulation::new(0..3).default_limits().repeat_first(0).run(async |sim| {
        let fixture = filled();
        // The disks are lost at any step of a move, in its source or in its destination.
        let node = fixture.node(1);
        let [from, to] = [0, sim.pick(&[64, 128, 248])].map(|name| node.owner(name));
        let mut dead = node.layout().group(sim.pick(&[from, to])).unwrap().members.clone();
        dead.remove(sim.pick(&[0, 1, 2]));
        node.run(|node| node.move_shard(key(0), to)).unwrap();
        sleep(Duration::from_millis(sim.random(0..150)));
        lose(&fixture, &dead);

        let node = fixture.any();
        while let Some((group, survivor)) = lost_groups(&node).pop() {
            let rescued = fixture.node(survivor.0).with(|node| node.recover_group(group)).unwrap();
            assert!(rescued.lost.iter().all(|(lost, _)| *lost != group), "{rescued}");
        }
        node.await_progress("the cluster rests", |progress, _| progress.is_at_rest());
        assert!(dead.iter().all(|id| node.layout().is_removed(*id)));
        Load::names().for_each(|name| assert_eq!(node.append(name), Ok(2), "journal {name}"));
    });
}

#[test]
fn a_lost_group_is_given_up_or_restored() {
    long_scenario(|_| {
        let fixture = filled();
        let node = fixture.node(1);
        let backup = node.back_up();
        node.fill(Load::names());
        let layout = node.layout();
        let live = node.with(|node| node.give_up_group(GroupId(1)));
        assert!(matches!(live, Err(RecoveryError::NotLost(_))), "{live:?}");
        let shared_by = |pair: &[NodeId]| {
            layout.groups().filter(|(_, it)| pair.iter().all(|id| it.members.contains(id))).count()
        };
        let pairs = layout.groups().flat_map(|(_, group)| group.members.windows(2));
        lose(&fixture, pairs.max_by_key(|pair| shared_by(pair)).unwrap());

        let lost = lost_groups(&fixture.any());
        let (abandoned, survivor) = lost[0];
        let node = Member(fixture.0.all().into_iter().find(|node| node.id() != survivor).unwrap());
        node.await_hindrance(&Hindrance::Lost(abandoned));
        let elsewhere = node.with(|node| node.recover_group(abandoned));
        assert!(
            matches!(&elsewhere, Err(RecoveryError::NoReplica(_, at)) if *at == [survivor]),
            "{elsewhere:?}"
        );
        assert_eq!(node.with(|node| node.give_up_group(abandoned)).unwrap().keys, 0);
        assert_eq!(node.with(|node| node.restore_from_accepting_loss(&backup[..])).unwrap().lost, []);
        node.rest();
        for name in Load::names() {
            let length = match layout.shard(&key(name)).unwrap().group {
                owner if owner == abandoned => 0,
                owner if lost.iter().any(|(group, _)| *group == owner) => 1,
                _ => 2,
            };
            assert_eq!(node.append(name), Ok(length + 1), "journal {name}");
        }
    });
}

#[test]
fn a_lost_group_refuses_the_backup_of_another_cluster() {
    long_scenario(|_| {
        let other = Fixture::new(1, |_| {}).node(1);
        let foreign = other.back_up();
        other.0.destroy();

        let fixture = Fixture::new(3, |setup| setup.goals.replicas = 1);
        let node = fixture.any();
        node.stop_balancing();
        node.append(0).unwrap();
        let own = node.back_up();
        lose(&fixture, &node.layout().group(node.owner(0)).unwrap().members);

        let node = fixture.any();
        let refused = node.with(|node| node.restore_from(&foreign[..]));
        assert!(matches!(refused, Err(RecoveryError::ForeignBackup { .. })), "{refused:?}");
        assert_eq!(node.with(|node| node.restore_from(&own[..])).unwrap().lost, []);
        assert_eq!(node.length(0), Ok(1));
    });
}

#[test]
fn a_restored_cluster_accepts_only_its_first_backup_again() {
    long_scenario(|_| {
        // Both clusters have the same id.
        let [backup, foreign] = [1, 2].map(|writes| {
            let old = Fixture::new(1, |_| {}).any();
            old.fill(std::iter::repeat_n(0, writes));
            let backup = old.back_up();
            old.0.destroy();
            backup
        });

        let fixture: Fixture = Fixture::restoring(5, ClusterId(2));
        let node = fixture.any();
        assert_eq!(node.with(|node| node.restore_from(&backup[..])).unwrap().lost, []);
        node.rest();
        assert_eq!(node.layout().nodes().count(), 5);
        lose(&fixture, &node.layout().group(node.owner(0)).unwrap().members[..2]);

        let node = fixture.any();
        let refused = node.with(|node| node.restore_from(&foreign[..]));
        assert!(matches!(refused, Err(RecoveryError::ForeignBackup { .. })), "{refused:?}");
        assert_eq!(node.with(|node| node.restore_from_accepting_loss(&backup[..])).unwrap().lost, []);
        assert_eq!(node.length(0), Ok(1));
    });
}

#[test]
fn a_stopped_store_founds_a_cluster_after_the_map_is_lost() {
    long_scenario(|_| {
        let old: Fixture = Fixture::with_program(3, |boot| {
            let mut setup = setup_of(boot);
            setup.goals.replicas = 2;
            if !boot.is_first() {
                setup.salvage::<Journals>(&[boot.directory()], "/backups/salvaged")?;
            }
            launch(boot, setup)
        });
        let survivor = old.node(3);
        survivor.stop_balancing();
        survivor.fill(Load::names());
        let layout = survivor.layout();
        (1..=3).for_each(|id| old.kill(id));
        old.start(3);
        let backup = survivor.0.read_file("/backups/salvaged").unwrap();
        survivor.0.destroy();

        let node: Member = Fixture::restoring(3, ClusterId(2)).any();
        assert_eq!(node.with(|node| node.restore_from(&backup[..])).unwrap().lost, [(GroupId(1), 1)]);
        assert_eq!(node.with(|node| node.give_up_group(GroupId(1))).unwrap().lost, []);
        node.rest();
        for name in Load::names() {
            let owner = layout.group(layout.shard(&key(name)).unwrap().group).unwrap();
            assert_eq!(node.length(name), Ok(owner.members.contains(&NodeId(3)).into()), "journal {name}");
        }
    });
}
