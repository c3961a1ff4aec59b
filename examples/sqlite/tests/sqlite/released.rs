//! The program continues from a directory and a backup of the bank of an earlier release.
//!
//! In each archive, node 4 is a cluster of its own, with a transfer of 100 to ada and one of 30 from her to bob. In that of 0.1.2,
//! which did not have `quorate-sqlite` yet, only the log and the backup have the second transfer.

use std::path::Path;

use example_support::{run, unpack};
use quorate::driver::service::{Batch, DiskStateMachine};
use quorate::raft::Index;
use sqlite_bank::bank::{Bank, Command, MIGRATIONS};

use crate::processes::{Cluster, output, send};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bank-0.1.2.tar.gz");

#[test]
fn a_released_directory_and_backup_continue() {
    let cluster = Cluster::without_nodes();
    let root = cluster.root.path().display().to_string();
    run("tar", ["-xzf", ARCHIVE, "-C", &root]).unwrap();
    continue_from_the_directory_and_the_backup(&cluster);
}

#[test]
fn a_directory_and_backup_of_the_package_continue() {
    continue_from_the_directory_and_the_backup(&unpacked("c714d7c1"));
}

#[test]
fn a_directory_and_backup_of_0_1_4_continue() {
    continue_from_the_directory_and_the_backup(&unpacked("02338dec"));
}

#[test]
fn the_database_of_0_1_4_opens_whole() {
    let cluster = unpacked("02338dec");
    let (mut bank, pool, stamp) = Bank::open(&cluster.state(4, "1"), &()).unwrap();
    assert!(stamp.is_some());
    let read =
        |query| pool.connection().unwrap().query_row(query, [], |row| row.get::<_, String>(0)).unwrap();
    assert_eq!(read("SELECT group_concat(name || ' ' || balance) FROM account"), "bank -100,ada 70,bob 30");
    assert_eq!(
        read("SELECT group_concat(concat_ws(' ', id, sender, receiver, amount, memo)) FROM transfer"),
        "1 bank ada 100 salary,2 ada bob 30 rent"
    );
    assert_eq!(read("SELECT text FROM quorate_migration"), MIGRATIONS[0]);
    assert_eq!(bank.digest().unwrap(), Some(15_760_466_023_845_166_159));
}

/// A cluster without running nodes, with the directory and the backup that the commit `release` wrote.
fn unpacked(release: &str) -> Cluster {
    let archive = format!("{}/../../tests/data/compat/{release}/sqlite.tar.gz", env!("CARGO_MANIFEST_DIR"));
    // Only that commit may write the archive: see `tests/driver/compat/fixture.rs`.
    if !Path::new(&archive).exists() && std::env::var_os("QUORATE_BLESS").is_some_and(|it| it == release) {
        write_archive(&archive);
    }
    let cluster = Cluster::without_nodes();
    unpack(release, "sqlite", cluster.root.path()).unwrap();
    let wal = std::fs::read(cluster.state(4, "1").join("bank.db-wal")).unwrap();
    assert!(
        String::from_utf8_lossy(&wal).contains("quorate_migration"),
        "the archive has the package's tables"
    );
    cluster
}

fn write_archive(archive: &str) {
    let cluster = Cluster::without_nodes();
    let root = cluster.root.path().display().to_string();
    cluster.operate(&["init"], 4).unwrap();
    cluster.start_node(4);
    assert_eq!(cluster.balance(4, "bank"), 0);
    // The digest begins with the migration, so that must run before the transfers.
    let has_migrated = || {
        let database = rusqlite::Connection::open(cluster.state(4, "1").join("bank.db")).ok()?;
        database.query_row("SELECT 1 FROM quorate_migration", [], |_| Ok(())).ok()
    };
    cluster.processes.wait("the migration", has_migrated).unwrap();
    for transfer in ["transfer bank ada 100 salary", "transfer ada bob 30 rent"] {
        let is_done = || send(cluster.client_port(4), transfer).starts_with("ok").then_some(());
        cluster.processes.wait("a transfer", is_done).unwrap();
    }
    output(&["backup", &format!("{root}/backup"), "--dir", &cluster.directory(4)]).unwrap();
    cluster.processes.kill([4]);
    run("tar", ["--owner=0", "--group=0", "--numeric-owner", "-czf", archive, "-C", &root, "4", "backup"])
        .unwrap();
}

fn continue_from_the_directory_and_the_backup(cluster: &Cluster) {
    let backup = cluster.root.path().join("backup").display().to_string();
    cluster.operate(&["restore", &backup], 5).unwrap();
    for node in [4, 5] {
        cluster.start_node(node);
        assert_eq!(["ada", "bob"].map(|name| cluster.balance(node, name)), [70, 30]);
        send(cluster.client_port(node), "transfer ada bob 5 rent");
        assert_eq!(cluster.balance(node, "bob"), 35);
    }
}

/// Nodes are upgraded at different entries, and an old one may receive a copy from a new one.
#[test]
fn an_upgraded_node_fits_old_ones_until_its_first_migration() {
    let directory = tempfile::tempdir().unwrap();
    let (mut bank, pool, _) = Bank::open(directory.path(), &()).unwrap();
    let first_digest = bank.digest().unwrap();
    let transfer =
        Command::Transfer { from: "bank".into(), to: "ada".into(), amount: 5, memo: String::new() };
    assert_eq!(bank.apply(Batch::new(vec![(Index(1), transfer)], vec![7], 0)).unwrap(), [Ok(-5)]);
    assert_eq!(bank.digest().unwrap(), first_digest);
    let stamp = pool.connection().unwrap().query_row("SELECT bytes FROM stamp", [], |row| row.get(0));
    assert_eq!(stamp, Ok(vec![7_u8]));

    let migration = Command::Migrate(1, MIGRATIONS[0].into());
    assert_eq!(bank.apply(Batch::new(vec![(Index(2), migration)], vec![8], 1)).unwrap(), [Ok(0)]);
    assert_ne!(bank.digest().unwrap(), first_digest);
}
