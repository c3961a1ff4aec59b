//! What a start, a restore and a recovery refuse.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use example_support::wait;
use quorate::driver::service::{BackupError, Restored, Setup};
use quorate::driver::{StartError, StoreError};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

use crate::fixture::Fixture;
use crate::tally::{Change, FILE, Tally};

#[derive(Default)]
struct InMemory(u64);

impl StateMachine for InMemory {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    const VERSION: u32 = 1;

    fn apply(&mut self, _: Index, value: u64) {
        self.0 = value;
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }

    fn restore(&mut self, value: u64) {
        self.0 = value;
    }
}

/// The founder of a new cluster. It never starts.
fn founder() -> Setup {
    Setup::new(ClusterId(2), NodeId(1), [(NodeId(1), "127.0.0.1:7100")])
}

fn recover(fixture: &Fixture) -> Result<Restored, BackupError> {
    let target = fixture.root.path().join("recovered");
    founder().recover_on_disk::<Tally>(fixture.directory(1), target, Arc::default(), |_, _| {})
}

/// The path that a start finds locked.
fn locked_path(fixture: &mut Fixture) -> std::path::PathBuf {
    match fixture.start_with(1, fixture.setup(1)) {
        Err(StartError::Store(StoreError::Locked { path })) => path,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_directory_is_locked_while_a_call_runs() {
    let mut fixture = Fixture::started(1);
    fixture.controls(1).is_held.store(true, SeqCst);
    wait("a held batch", || {
        let _ = fixture.node(1).write(Change::Add(0)).wait_timeout(Duration::from_millis(100));
        fixture.controls(1).is_waiting.load(SeqCst).then_some(())
    });
    fixture.node(1).shutdown_now();
    wait("the store to close", || locked_path(&mut fixture).ends_with("quorate.state").then_some(()));
    assert!(matches!(recover(&fixture), Err(BackupError::Store(StoreError::Locked { .. }))));

    fixture.controls(1).is_held.store(false, SeqCst);
    fixture.stop(1);
    let _ = recover(&fixture).unwrap();
    fixture.start(1);
    fixture.expect_sum(0);
}

#[test]
fn the_directory_is_locked_while_a_guard_exists() {
    let mut fixture = Fixture::started(1);
    fixture.write(1, &Change::Add(5));
    let guard = fixture.reader(1);
    fixture.stop(1);
    assert!(locked_path(&mut fixture).ends_with("quorate.state"));
    assert_eq!(guard.sum(), 5);
    drop(guard);
    fixture.start(1);
    fixture.expect_sum(5);
}

#[test]
fn a_service_in_memory_refuses_a_state_on_disk() {
    let mut fixture = Fixture::started(1);
    fixture.write(1, &Change::Add(5));
    let backup = fixture.back_up(1).unwrap();
    fixture.stop(1);

    let refusal = fixture.setup(1).start::<InMemory>(fixture.directory(1)).unwrap_err().to_string();
    assert!(refusal.contains("use `start_on_disk`"), "{refusal}");
    let target = fixture.root.path().join("new");
    let refusal = founder().recover::<InMemory>(fixture.directory(1), &target, |_, _| {}).unwrap_err();
    assert!(refusal.to_string().contains("has a state on disk"), "{refusal}");
    let refusal = founder().restore::<InMemory>(&backup, &target, |_, _| {}).unwrap_err();
    assert!(matches!(refusal, BackupError::Incompatible(_)), "{refusal}");

    let target = fixture.root.path().join("on-disk");
    let _ = founder().restore_on_disk::<Tally>(backup, target, Arc::default(), |_, _| {}).unwrap();
}

#[test]
fn a_service_on_disk_refuses_a_state_in_memory() {
    let mut fixture = Fixture::created(1);
    let service = fixture.setup(1).start::<InMemory>(fixture.directory(1)).unwrap();
    wait("a write", || service.write(5).wait().ok());
    let backup = fixture.root.path().join("backup");
    wait("a backup", || service.backup(&backup, |_, _| {}).ok());
    service.shutdown_now();
    service.join().unwrap();

    let refusal = fixture.start_with(1, fixture.setup(1)).unwrap_err().to_string();
    assert!(refusal.contains("cannot be converted"), "{refusal}");
    assert!(recover(&fixture).unwrap_err().to_string().contains("cannot be converted"));
    let target = fixture.root.path().join("new");
    let refusal = founder().restore_on_disk::<Tally>(backup, &target, Arc::default(), |_, _| {}).unwrap_err();
    assert!(matches!(refusal, BackupError::Incompatible(_)), "{refusal}");
    assert!(!target.exists());

    // The refusals have changed nothing.
    let service = fixture.setup(1).start::<InMemory>(fixture.directory(1)).unwrap();
    assert_eq!(wait("a read", || service.read(()).wait().ok()), 5);
}

#[test]
fn a_start_takes_the_newest_database_and_deletes_leftovers() {
    let mut fixture = Fixture::started(1);
    fixture.write(1, &Change::Add(5));
    fixture.stop(1);

    // As after a crash between the rename of a copy and the deletion of its predecessor.
    let home = fixture.directory(1).join("quorate.state");
    fs::rename(home.join("1"), home.join("10")).unwrap();
    let leftovers = ["9", "incoming", "outgoing"].map(|name| home.join(name));
    for directory in &leftovers {
        fs::create_dir(directory).unwrap();
        fs::write(directory.join(FILE), "torn").unwrap();
    }
    fixture.start(1);
    fixture.expect_sum(5);
    assert!(!leftovers.iter().any(|directory| directory.exists()));
}

#[test]
fn a_stray_directory_with_a_high_number_costs_no_data() {
    let mut fixture = Fixture::started(1);
    fixture.write(1, &Change::Add(5));
    fixture.compact(&[1]);
    fixture.stop(1);
    let stray = fixture.directory(1).join("quorate.state/20270101");
    fs::create_dir(&stray).unwrap();
    assert!(refusal(&mut fixture).contains("lacks entries"));

    fs::remove_dir_all(stray).unwrap();
    fixture.start(1);
    fixture.expect_sum(5);
}

/// Why node 1 does not start, or stops before its first read.
fn refusal(fixture: &mut Fixture) -> String {
    if let Err(error) = fixture.start_with(1, fixture.setup(1)) {
        return error.to_string();
    }
    assert!(fixture.node(1).local_reader().wait().is_err());
    assert!(fixture.node(1).reader().wait().is_err());
    fixture.join(1).unwrap_err().to_string()
}

#[test]
fn a_deleted_older_or_foreign_state_never_serves() {
    let mut fixture = Fixture::started(1);
    fixture.write(1, &Change::Add(1));
    let file = fixture.reader(1).directory.join(FILE);
    let older = fs::read(&file).unwrap();
    fixture.write(1, &Change::Add(1));
    fixture.compact(&[1]);
    // The compaction is durable once a later entry is.
    fixture.write(1, &Change::Add(1));
    fixture.stop(1);
    let own = fs::read(&file).unwrap();

    fs::write(&file, older).unwrap();
    assert!(refusal(&mut fixture).contains("replace this node"));
    fs::remove_file(&file).unwrap();
    assert!(refusal(&mut fixture).contains("replace this node"));

    // The other cluster has the same number, and a longer log.
    let other = Fixture::started(1);
    (0..3).for_each(|_| other.compact(&[1]));
    fs::copy(other.reader(1).directory.join(FILE), &file).unwrap();
    assert!(refusal(&mut fixture).contains("of another cluster"));

    fs::write(&file, own).unwrap();
    fixture.start(1);
    fixture.expect_sum(3);
    fixture.stop(1);

    fs::remove_dir_all(fixture.directory(1).join("quorate.state")).unwrap();
    assert!(refusal(&mut fixture).contains("replace this node"));
}
