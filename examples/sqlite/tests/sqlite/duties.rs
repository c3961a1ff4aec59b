//! What the driver and a database owe each other: syncs, whole directories, current backups, and readable responses.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use std::{fs, thread};

use example_support::wait;
use quorate::driver::service::{BackupError, Batch, DiskStateMachine, Fallible, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::check_disk_state;
use sqlite_bank::bank::Bank;

use crate::fixture::Fixture;
use crate::tally::{Change, Tally};

#[test]
fn the_database_is_synced_before_its_entries_are_discarded() {
    let fixture = Fixture::started(1);
    fixture.compact(&[1]);
    assert_ne!(fixture.controls(1).syncs.load(SeqCst), 0);
}

#[test]
fn an_idle_database_is_measured_again() {
    let mut fixture = Fixture::created(1);
    let mut setup = fixture.setup(1);
    setup.config.max_disk_bytes = 100 << 20;
    fixture.start_with(1, setup).unwrap();
    let garbage = fixture.reader(1).directory.join("garbage");

    // The measurement after the last batch must not find the file. A stall can only hide the fault.
    thread::sleep(Duration::from_secs(1));
    fs::File::create(garbage).unwrap().set_len(30 << 20).unwrap();
    wait("a lack of room", || fixture.node(1).health().full_disk);
}

#[test]
fn a_sync_of_the_bank_empties_its_wal() {
    let directory = tempfile::tempdir().unwrap();
    let (mut bank, _, _) = Bank::open(directory.path(), &()).unwrap();
    let wal_bytes = || fs::metadata(directory.path().join("bank.db-wal")).unwrap().len();
    bank.apply(Batch::new(Vec::new(), vec![1], 0)).unwrap();
    assert_ne!(wal_bytes(), 0);
    bank.sync().unwrap();
    assert_eq!(wal_bytes(), 0);
}

#[test]
fn a_copy_has_nested_directories_and_files_of_any_length() {
    const PART_BYTES: usize = 1 << 20;
    let files = [("a/b/empty", 0), ("a/b/one-part", PART_BYTES), ("a/two-parts", PART_BYTES + 1)];
    let mut fixture = Fixture::started(1);
    let original = fixture.reader(1).directory.clone();
    fixture.stop(1);
    for directory in ["a/b", "empty"] {
        fs::create_dir_all(original.join(directory)).unwrap();
    }
    for (name, length) in files {
        fs::write(original.join(name), vec![7; length]).unwrap();
    }

    let founder = Setup::new(ClusterId(2), NodeId(1), [(NodeId(1), "127.0.0.1:7100")]);
    let target = fixture.root.path().join("recovered");
    let recovered =
        founder.recover_on_disk::<Tally>(fixture.directory(1), &target, Arc::default(), |_, _| {});
    let _ = recovered.unwrap();
    let mut entries = fs::read_dir(target.join("quorate.state")).unwrap().map(|entry| entry.unwrap().path());
    let copy = entries.find(|path| path.join("empty").is_dir()).unwrap();
    for (name, length) in files {
        assert!(fs::read(copy.join(name)).is_ok_and(|bytes| bytes == vec![7; length]), "{name}");
    }
}

#[test]
fn a_node_without_a_majority_writes_no_backup() {
    let mut fixture = Fixture::started(3);
    fixture.stop(3);
    fixture.write(1, &Change::Add(5));
    fixture.stop(1);
    fixture.stop(2);

    // This node lacks an acknowledged write.
    let mut setup = fixture.setup(3);
    setup.config.request_timeout = setup.config.raft.election_timeout.max * 2;
    fixture.start_with(3, setup).unwrap();
    let outcome = fixture.node(3).backup_to(std::io::sink(), |_, _| {});
    assert!(matches!(outcome, Err(BackupError::Request(_))), "{outcome:?}");
}

/// Postcard writes this type, and cannot read it.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
enum Untagged {
    Sum(u64),
}

/// A tally whose responses are unreadable.
struct Unreadable(Tally);

impl DiskStateMachine for Unreadable {
    type Command = Change;
    type Response = Untagged;
    type Reader = Tally;
    type Options = ();

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Tally, Option<Vec<u8>>)> {
        let (tally, reader, stamp) = Tally::open(directory, &Arc::default())?;
        Ok((Self(tally), reader, stamp))
    }

    fn apply(&mut self, batch: Batch<Change>) -> Fallible<Vec<Untagged>> {
        Ok(self.0.apply(batch)?.into_iter().map(Untagged::Sum).collect())
    }

    fn sync(&mut self) -> Fallible {
        self.0.sync()
    }

    fn checkpoint(tally: &Tally, directory: &Path) -> Fallible {
        Tally::checkpoint(tally, directory)
    }
}

#[test]
#[should_panic(expected = "the response to commands[0] does not read back as written")]
fn an_unreadable_response_is_found() {
    check_disk_state::<Unreadable>((), &[Change::Add(1)], |tally| Ok(tally.sum().to_string()));
}
