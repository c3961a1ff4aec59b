//! The store of a service.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::driver::StartError;
use quorate::driver::service::{Service, Setup};
use quorate::durable::RecoverError;
use quorate::raft::{Entry, Index, Member};
use quorate::replicated::{Operation, StateMachine};

use super::*;

#[derive(Default)]
struct Length(usize);

impl StateMachine for Length {
    type Command = String;
    type Response = usize;
    type Query = ();
    type Answer = ();
    type Snapshot = [usize; 1];

    fn apply(&mut self, _: Index, text: String) -> usize {
        self.0 += text.len();
        self.0
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [usize; 1] {
        [self.0]
    }

    fn restore(&mut self, length: usize) {
        self.0 = length;
    }
}

fn setup() -> Setup {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut setup = Setup::new(IDENTITY.cluster, IDENTITY.node, [(IDENTITY.node, address)]);
    setup.config.request_timeout = Duration::from_secs(120);
    setup
}

/// Creates the store of a replica in format 2.
fn create_database(directory: &Path) {
    let member = Member { me: IDENTITY.node, config: setup().config.raft.into() };
    OldStore::create(directory, IDENTITY, &[member.identity_record::<Entry<Operation>>()]);
}

/// Writes `texts`, stops the node, and returns the last response.
fn run(service: Result<Service<Length>, StartError>, texts: &[&str]) -> usize {
    let service = service.unwrap();
    let responses: Vec<_> =
        texts.iter().map(|text| service.write((*text).to_owned()).wait().unwrap()).collect();
    service.shutdown();
    service.join().unwrap();
    responses[texts.len() - 1]
}

#[test]
fn a_service_migrates_and_both_ways_to_start_it_work() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    create_database(path);
    assert_eq!((run(setup().start(path), &["a"]), path.join("quorate.wal").exists()), (1, true));
    assert_eq!(run(setup().start_with(WalStore::open(path, IDENTITY).unwrap()), &["b"]), 2);
    assert_eq!(run(setup().start(path), &["c"]), 3);
}

#[test]
fn a_store_that_the_service_cannot_run_is_not_superseded() {
    let directory = tempfile::tempdir().unwrap();
    create_database(directory.path());
    let mut other_voters = setup();
    other_voters.config.raft.voters.push(NodeId(7));
    let error = other_voters.start::<Length>(directory.path()).err();
    assert!(matches!(error, Some(StartError::Recover(RecoverError::OtherVoters { .. }))), "{error:?}");
    assert!(!directory.path().join("quorate.wal").exists());
}

#[test]
fn a_failed_migration_is_an_error_and_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    create_database(directory.path());
    fs::create_dir(directory.path().join("quorate.wal.new")).unwrap();
    let error = setup().start::<Length>(directory.path()).err();
    assert!(matches!(error, Some(StartError::Store(StoreError::Io { .. }))), "{error:?}");
    assert!(!directory.path().join("quorate.wal").exists());
    fs::remove_dir(directory.path().join("quorate.wal.new")).unwrap();
    assert_eq!(run(setup().start(directory.path()), &["a"]), 1);
}

#[test]
fn a_start_names_the_damaged_segment() {
    let directory = tempfile::tempdir().unwrap();
    setup().create(directory.path()).unwrap();
    run(setup().start(directory.path()), &["x".repeat(900_000).as_str(); 7]);
    let oldest = directory.path().join("000000000001.log");
    let mut bytes = fs::read(&oldest).unwrap();
    bytes[2_000_000] ^= 1;
    fs::write(&oldest, bytes).unwrap();
    let error = setup().start::<Length>(directory.path()).err();
    assert!(
        matches!(&error, Some(StartError::Store(StoreError::Damaged { path, .. })) if *path == oldest),
        "{error:?}"
    );
}

#[test]
fn an_interrupted_creation_of_a_database_is_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    create_database(path);
    fs::remove_file(path.join("quorate.redb")).unwrap();
    let lost = setup().create(path);
    assert!(matches!(lost, Err(StartError::Store(StoreError::Exists { .. }))), "{lost:?}");

    fs::write(path.join("quorate.redb.new"), "redb").unwrap();
    setup().create(path).unwrap();
    assert_eq!(run(setup().start(path), &["a"]), 1);
    assert!(!path.join("quorate.redb.new").exists() && !path.join("last-batch").exists());
}

/// NFS grants no exclusive lock on a file that is open only for reading.
#[test]
fn readers_share_their_lock_and_exclude_the_node() {
    let directory = tempfile::tempdir().unwrap();
    setup().create(&directory).unwrap();
    let _readers = [(); 2].map(|()| StoreReader::<(), ()>::open(directory.path()).unwrap());
    let error = setup().start::<Length>(&directory).err();
    assert!(matches!(error, Some(StartError::Store(StoreError::Locked { .. }))), "{error:?}");
}

#[cfg(unix)]
#[test]
fn restores_keep_the_owner_and_recoveries_also_the_modes() {
    use std::os::unix::fs::MetadataExt;

    use super::directory::{assert_files, give_away, mode, share_with_group};

    let root = tempfile::tempdir().unwrap();
    let [old, backup, restored, recovered] =
        ["old", "backup", "restored", "recovered"].map(|it| root.path().join(it));
    setup().create(&old).unwrap();
    let service = setup().start::<Length>(&old).unwrap();
    service.write("secret".to_owned()).wait().unwrap();
    service.backup(&backup, |_, _| {}).unwrap();
    run(Ok(service), &["more"]);
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let founder = Setup::new(quorate::id::ClusterId(99), IDENTITY.node, [(IDENTITY.node, address)]);

    let owner = give_away([backup.clone()]);
    let _report = founder.restore::<Length>(&backup, &restored, |_, _| {}).unwrap();
    assert_files(&restored, owner, 0o600);
    assert_eq!((restored.metadata().unwrap().uid(), mode(&restored)), (owner, 0o700));

    let owner = share_with_group(&old);
    let _report = founder.recover::<Length>(&old, &recovered, |_, _| {}).unwrap();
    assert_files(&recovered, owner, 0o640);
    assert_eq!((recovered.metadata().unwrap().uid(), mode(&recovered)), (owner, 0o750));
}

/// A power cut has spoiled only the entry of the last batch. Its sync never ended, so the head does not name that batch.
///
/// The test reads `quorate.wal` while the service has locked it, which Windows does not allow.
#[cfg(unix)]
#[test]
fn a_last_batch_that_is_torn_inside_of_an_entry_is_dropped() {
    const TORN: &str = "the text of the torn entry";
    let directory = tempfile::tempdir().unwrap();
    let [head, segment] = ["quorate.wal", "000000000001.log"].map(|name| directory.path().join(name));
    setup().create(directory.path()).unwrap();
    let service = setup().start::<Length>(directory.path()).unwrap();
    service.write("a".to_owned()).wait().unwrap();
    let earlier_head = fs::read(&head).unwrap();
    service.write(TORN.to_owned()).wait().unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    service.shutdown_now();
    service.join().unwrap();

    let at = bytes.windows(TORN.len()).position(|it| it == TORN.as_bytes()).unwrap();
    bytes[at..at + TORN.len()].fill(0);
    fs::write(&segment, bytes).unwrap();
    fs::write(&head, earlier_head).unwrap();
    assert_eq!(run(setup().start(directory.path()), &["b"]), 2);
}
