//! Flipped bits, and power cuts at chosen moments.

use quorate::driver::service::{BackupInfo, Service};
use quorate::replicated::Error;
use quorate::testing::simulation::{Fault, Simulation};

use super::fixture::{SECOND, cluster, scripted};
use super::journal::Journal;

/// The node has no peer that could hide a loss. A bit may flip in bytes that nothing reads, so bits flip until the node notices one.
#[test]
fn rot_is_detected_and_never_served_as_data() {
    const WRITES: u64 = 60;
    const FLIPS_MAX: u64 = 20;
    Simulation::new(0..12).run(async |sim| {
        let nodes = cluster::<Journal>(sim, 1, |setup| setup.config.compact_after_bytes = 512);
        let node = nodes.any();
        for value in 0..WRITES {
            nodes.retry(async |service| service.write(value).await).await;
        }
        let backup = nodes.back_up().await;
        let read_all = async |service: &Service<Journal>| {
            let journal = service.read(()).await?;
            assert_eq!(journal.values(), Vec::from_iter(0..WRITES));
            for page in 0..journal.pages {
                assert_eq!(Some(service.read_page(page).await?.to_vec()), journal.page(page));
            }
            Ok::<_, Error>(())
        };

        while node.call(&read_all).await == Ok(Ok(())) {
            assert!(node.starts() <= FLIPS_MAX, "no flipped bit is detected");
            sim.inject(Fault::Rot(node.host()));
            sim.inject(Fault::Kill(node.host()));
            sim.heal_all();
            sim.sleep(SECOND).await;
        }
        sim.sleep(SECOND).await;
        // A node goes on without a page of its archive.
        let health = node.call(async |service| service.health().to_string()).await;
        let error = node.last_error().or(health.ok());
        assert!(
            error.as_ref().is_some_and(|it| it.contains("damaged")),
            "no report of the damage: {error:?}"
        );
        nodes.restore(&backup, 1).await.retry(&read_all).await;
    });
}

#[test]
fn a_backup_survives_a_power_cut() {
    const FILE: &str = "/backups/latest";
    Simulation::new(0..8).default_limits().run(async |sim| {
        let node = sim.service::<Journal>(1).any();
        let info = node.call(async |service| service.backup(FILE, |_, _| {})).await.unwrap().unwrap();
        sim.inject(Fault::PowerCut(node.host()));
        assert_eq!(BackupInfo::verify(&node.read_file(FILE).unwrap()[..]).unwrap(), info);
    });
}

#[test]
fn a_restored_cluster_is_restored_again() {
    scripted(async |sim| {
        let mut nodes = sim.service::<Journal>(1);
        for value in [1, 2] {
            nodes.retry(async |service| service.write(value).await).await;
            let backup = nodes.back_up().await;
            nodes = nodes.restore(&backup, 2).await;
        }
        assert_eq!(nodes.retry(async |service| service.read(()).await).await.values(), [1, 2]);
    });
}
