//! `WireNode`s of both releases form one cluster in virtual time, and restart from each other's disks.
//!
//! The last release is built without the feature `cbor` here, so it cannot read a value with a checksum.
//! `programs.rs` is compiled twice, once against each release. Only the event loops differ.
#![allow(clippy::duplicate_mod, reason = "each release needs its own copy of the programs")]

mod cluster;
#[path = "../history.rs"]
mod history;
mod new_loop;
mod old_loop;

use cluster::Cluster;
use history::Release::{Held, New, Old};
use history::{Item, NEW_LEVEL, OLD_LEVEL};

/// Founds a cluster of the last release whose nodes run this type of `programs.rs`.
macro_rules! cluster {
    ($program:ident) => {
        Cluster::new(|boot, world| match boot.release {
            Old => old_loop::start::<old_loop::programs::$program>(boot, world),
            Held | New => new_loop::start::<new_loop::programs::$program>(boot, world),
        })
    };
}

fn upgrade_and_roll_back(mut cluster: Cluster) {
    [New, Old, New].into_iter().for_each(|release| cluster.roll(release));
}

#[test]
fn the_old_build_cannot_read_a_checksum() {
    let bytes = new::wire::Encoding::default().encode(&Item::new(1)).unwrap();
    assert!(old::wire::Encoding::decode::<Item>(&bytes).is_err(), "build without the feature `old-driver`");
}

#[test]
fn a_service_upgrades_and_rolls_back() {
    let mut cluster = cluster!(Service);
    cluster.roll(Held);
    assert_eq!(cluster.levels(), [u32::from(OLD_LEVEL); 3]);
    cluster.roll(Old);
    cluster.roll(New);
    assert_eq!(cluster.levels(), [u32::from(NEW_LEVEL); 3]);
    cluster.roll(New);
}

/// Node 1 is the coordinator. So the upgrade has a new coordinator with old participants, and the rollback has
/// the reverse.
#[test]
fn two_phase_commit_upgrades_and_rolls_back() {
    upgrade_and_roll_back(cluster!(Commit));
}

#[test]
fn registers_upgrade_and_roll_back() {
    upgrade_and_roll_back(cluster!(Register));
}

#[test]
fn calls_upgrade_and_roll_back() {
    upgrade_and_roll_back(cluster!(Calls));
}
