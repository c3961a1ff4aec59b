//! Files that cannot be opened, and files that a tool replaces or deletes.

use std::path::PathBuf;

use quorate::id::GroupId;
use quorate::testing::simulation::{Daemon, Fault, FaultKind, FaultMix, Sim, SimNode, Simulation};

use super::clients::Clients;
use super::damage::{BASE, Place, WRITES, assert_has, compacting, find, restart, write};
use super::fixture::{SECOND, cluster, health, scripted};
use super::journal::Journal;
use super::{Journals, TIME_LIMIT, run_groups, start_host, start_service};

/// Each of three nodes takes exactly one snapshot. A second one would delete its first segment.
const ONE_SNAPSHOT_WRITES: u64 = 60;

fn segments(node: &SimNode<impl Daemon>) -> Vec<PathBuf> {
    let mut files = node.files("/data").unwrap();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    files
}

#[cfg(unix)]
#[test]
fn two_seconds_without_a_descriptor_do_no_harm() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..1).await;
        let fault = Fault::NoDescriptors(node.host());
        let heal = async || {
            sim.sleep(2 * SECOND).await;
            sim.heal(fault);
        };
        sim.inject(fault);
        super::both(sim, &heal, async || write(&node, 1..WRITES).await).await;
        sim.inject(fault);
        let read_page = async || _ = node.call(async |it| it.read_page(0).await).await.unwrap().unwrap();
        super::both(sim, &heal, read_page).await;
        assert_has(&node, WRITES).await;
        assert_eq!((node.starts(), health(&node).await.metrics.damage_found), (1, 0));
    });
}

/// No peer can make up for a loss.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_replaced_files() {
    let paths = ["log store: segment written anew"];
    Simulation::new(0..16).time_limit(TIME_LIMIT).must_reach(paths).run(async |sim| {
        use FaultKind::{Kill, PowerCut, ReplacedFiles, SlowDisk};

        let mut faults = FaultMix::only([ReplacedFiles, Kill, PowerCut, SlowDisk]).lasting(6 * SECOND);
        faults.longest_fault = SECOND;
        if sim.one_in(2) {
            return run_groups(sim, &sim.nodes(1, start_host), faults).await;
        }
        let clients = Clients::new(sim, &sim.nodes(1, start_service), 0);
        sim.with_fault_mix(faults, clients.run(3)).await;
        clients.judge().await;
    });
}

#[test]
fn no_write_is_acknowledged_into_a_replaced_segment() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, |_| {}).any();
        write(&node, 0..1).await;
        let newest = segments(&node).pop().unwrap();
        let outdated = node.read_file(&newest).unwrap();
        write(&node, 1..2).await;
        node.replace_file(newest, &outdated).unwrap();
        write(&node, 2..3).await;
        restart(sim, &node).await;
        assert_has(&node, 3).await;
    });
}

#[test]
fn a_segment_that_is_deleted_as_it_ends_is_written_anew() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, |setup| {
            compacting(setup);
            setup.config.raft.trailing_entries = 1000;
        })
        .any();
        write(&node, 0..1).await;
        let [first] = segments(&node).try_into().unwrap();
        // The deletion happens while the store syncs the name of the next segment.
        sim.inject(Fault::SlowDisk(node.host(), SECOND / 50));
        let delete = async || {
            while segments(&node).len() == 1 {
                sim.sleep(SECOND / 1000).await;
            }
            node.remove_file(&first).unwrap();
            sim.sleep(SECOND / 2).await;
            assert!(segments(&node).contains(&first));
        };
        super::both(sim, &delete, async || write(&node, 1..WRITES).await).await;
        restart(sim, &node).await;
        assert_has(&node, WRITES).await;
    });
}

#[test]
fn a_cluster_survives_the_deletion_of_all_its_segments() {
    scripted(async |sim| {
        let nodes = cluster::<Journal>(sim, 3, compacting);
        write(&nodes.any(), 0..ONE_SNAPSHOT_WRITES).await;
        sim.sleep(SECOND).await;
        for node in nodes.all() {
            assert!(segments(&node).len() > 1);
            segments(&node).iter().for_each(|path| node.remove_file(path).unwrap());
        }
        sim.sleep(4 * SECOND).await;
        for node in nodes.all() {
            let metrics = health(&node).await.metrics;
            assert_eq!((node.starts(), metrics.damage_found, metrics.damage_repaired), (1, 2, 2));
        }
        sim.inject(Fault::Blackout);
        sim.heal_all();
        sim.sleep(4 * SECOND).await;
        assert_has(&nodes.any(), ONE_SNAPSHOT_WRITES).await;
    });
}

/// Deletes `files`, and stops the node cleanly at once. Returns the error of the stop.
async fn delete_and_stop(sim: Sim, node: &SimNode<impl Daemon>, files: &[PathBuf]) -> Option<String> {
    files.iter().for_each(|path| node.remove_file(path).unwrap());
    sim.inject(Fault::Stop(node.host()));
    node.stopped().await;
    node.last_error()
}

#[test]
fn a_clean_stop_repairs_deleted_segments() {
    scripted(async |sim| {
        let nodes = cluster::<Journal>(sim, 3, compacting);
        write(&nodes.any(), 0..ONE_SNAPSHOT_WRITES).await;
        sim.sleep(SECOND).await;
        for node in nodes.all() {
            assert!(segments(&node).len() > 1);
            assert_eq!(delete_and_stop(sim, &node, &segments(&node)).await, None);
        }
        sim.heal_all();
        sim.sleep(4 * SECOND).await;
        assert!(nodes.all().iter().all(SimNode::is_running));
        assert_has(&nodes.any(), ONE_SNAPSHOT_WRITES).await;
    });
}

#[test]
fn a_stop_names_a_file_that_stays_lost() {
    scripted(async |sim| {
        sim.tolerate_node_errors();
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..WRITES).await;
        let (archive, _) = find(&node, Place::Archive, 0);
        let error = delete_and_stop(sim, &node, std::slice::from_ref(&archive)).await.unwrap();
        assert!(error.contains(archive.to_str().unwrap()), "{error}");
    });
}

#[test]
fn the_stop_of_a_host_repairs_a_lost_file_or_names_it() {
    scripted(async |sim| {
        sim.tolerate_node_errors();
        let nodes = sim.nodes(1, |boot| {
            let mut setup = boot.service_setup();
            setup.config.compact_after_bytes = 1;
            if boot.is_first() {
                setup.create_host(boot.directory())?;
            }
            let host = setup.start_host(boot.directory())?;
            if boot.is_first() {
                host.create_group(GroupId(0), [boot.me()])?;
            }
            Ok(Journals { groups: vec![host.start(GroupId(0))?], host })
        });
        let node = nodes.any();
        // Too little for a page of the archive, which would share a file with the snapshot.
        node.call(async |host| host.groups[0].write(BASE).await).await.unwrap().unwrap();
        sim.sleep(SECOND).await;
        let mut snapshots = node.files("/data").unwrap();
        snapshots.retain(|path| path.extension().is_some_and(|extension| extension == "snap"));
        assert!(!snapshots.is_empty());
        assert_eq!(delete_and_stop(sim, &node, &snapshots).await, None);
        sim.heal_all();
        sim.sleep(4 * SECOND).await;
        let journal = node.call(async |host| host.groups[0].read(()).await).await.unwrap().unwrap();
        assert_eq!(journal.values(), [BASE]);

        for value in BASE + 1..BASE + WRITES {
            node.call(async |host| host.groups[0].write(value).await).await.unwrap().unwrap();
        }
        sim.sleep(SECOND).await;
        let (archive, _) = find(&node, Place::Archive, 0);
        let error = delete_and_stop(sim, &node, std::slice::from_ref(&archive)).await.unwrap();
        assert!(error.contains(archive.to_str().unwrap()), "{error}");
    });
}

#[test]
fn a_host_waits_for_room_to_write_its_lost_segment() {
    scripted(async |sim| {
        let node = sim.nodes(1, start_host).any();
        node.call(async |host| host.groups[1].write(7).await).await.unwrap().unwrap();
        sim.inject(Fault::FullDisk(node.host()));
        segments(&node).iter().for_each(|path| node.remove_file(path).unwrap());
        sim.sleep(40 * SECOND).await;
        sim.heal_all();
        sim.sleep(SECOND).await;
        restart(sim, &node).await;
        let journal = node.call(async |host| host.groups[1].read(()).await).await.unwrap().unwrap();
        assert_eq!(journal.values(), [7]);
    });
}

#[test]
fn a_missing_segment_prevents_a_start_only_if_needed() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, |setup| {
            compacting(setup);
            setup.config.raft.trailing_entries = 1000;
        })
        .any();
        // The second snapshot covers all of the segment that the first one has ended.
        write(&node, 0..2 * WRITES).await;
        sim.inject(Fault::Kill(node.host()));
        let [covered, _] = segments(&node).try_into().unwrap();
        node.remove_file(covered).unwrap();
        restart(sim, &node).await;
        assert_has(&node, 2 * WRITES).await;

        sim.inject(Fault::Kill(node.host()));
        node.remove_file(segments(&node).pop().unwrap()).unwrap();
        restart(sim, &node).await;
        assert!(!node.is_running());
    });
}
