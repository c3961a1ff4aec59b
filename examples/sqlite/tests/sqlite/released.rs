//! The program continues from a directory and a backup of the bank of release 0.1.2.
//!
//! Node 4 is a cluster of its own. Its database has a transfer of 100 to ada. Only its log and the backup have one of 30 from her to bob.

use example_support::run;
use quorate::driver::service::{Batch, DiskStateMachine};
use quorate::raft::Index;
use sqlite_bank::bank::{Bank, Command, MIGRATIONS};

use crate::processes::{Cluster, send};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bank-0.1.2.tar.gz");

#[test]
fn a_released_directory_and_backup_continue() {
    let cluster = Cluster::without_nodes();
    let root = cluster.root.path().display().to_string();
    run("tar", ["-xzf", ARCHIVE, "-C", &root]).unwrap();
    cluster.operate(&["restore", &format!("{root}/backup")], 5).unwrap();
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
