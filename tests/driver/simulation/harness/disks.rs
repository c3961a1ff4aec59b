//! What a power cut leaves on a disk. A kinder disk would let the tests of the store pass in vain.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate::testing::simulation::{Fault, Simulation};

use super::processes::{has_value, node_with_store, write_under};
use super::{Idle, scripted};

#[test]
fn a_power_cut_tears_files_and_loses_names() {
    const BYTES: [u8; 2000] = [7; 2000];
    Simulation::new(0..60).default_limits().must_reach(["no name", "torn", "whole"]).run(async |sim| {
        let has_written = AtomicBool::new(false);
        let nodes = sim.nodes(1, move |boot| {
            if !has_written.swap(true, Ordering::Relaxed) {
                // The file is created and written. The power fails before its sync.
                sim.inject(Fault::PowerCutInWrite(sim.host(), 2));
                boot.write_file("/data/file", &BYTES)?;
            }
            Ok(Idle)
        });
        let node = nodes.any();
        let left = node.files("/data").unwrap().first().map(|file| node.read_file(file).unwrap());
        sim.count(match left {
            None => "no name",
            Some(bytes) if bytes.is_empty() => "empty",
            Some(bytes) if bytes == BYTES => "whole",
            Some(_) => "torn",
        });
    });
}

#[test]
fn the_bytes_of_a_failed_sync_never_reach_the_disk() {
    Simulation::new(0..20).default_limits().run(async |sim| {
        let node = node_with_store(sim);
        assert!(write_under(sim, &node, Fault::FailingDisk(node.host()), 10).await.unwrap().is_err());
        sim.inject(Fault::PowerCut(node.host()));
        sim.heal_all();
        assert!(!has_value(&node).await);
    });
}

#[test]
fn a_directory_has_one_path_and_lists_only_its_files() {
    scripted().run(async |sim| {
        let nodes = sim.nodes(1, |boot| {
            boot.write_file("/a/b/file", b"below")?;
            boot.write_file("/a/b/../file", b"above")?;
            Ok(Idle)
        });
        assert_eq!(nodes.any().files("/a").unwrap(), [Path::new("/a/file")]);
    });
}
