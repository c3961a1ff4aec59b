//! A program refuses the data of a program with another `APPLICATION`. All programs here have the same types
//! and the same cluster id, so nothing else tells them apart.

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use quorate::driver::running::RunningNode;
use quorate::driver::service::{BackupError, Batch, DiskStateMachine, Fallible, GroupError, Service, Setup};
use quorate::driver::{StartError, StoreError, WalStore};
use quorate::id::{GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use tempfile::tempdir;

use super::{NEW, OLD};

const NAMES: [&str; 3] = ["", "stock", "prices"];
const LABEL: &str = "quorate.application";

type Unnamed = Sum<0>;
type Stock = Sum<1>;
type Prices = Sum<2>;

#[derive(Default)]
struct Sum<const NAME: usize>(u64);

impl<const NAME: usize> StateMachine for Sum<NAME> {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];
    const APPLICATION: &str = NAMES[NAME];

    fn apply(&mut self, _: Index, amount: u64) {
        self.0 += amount;
    }
    fn query(&self, (): ()) -> u64 {
        self.0
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }
    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

fn setup() -> Setup {
    patient(Setup::single(OLD))
}

fn successor() -> Setup {
    patient(Setup::single(NEW))
}

fn patient(mut setup: Setup) -> Setup {
    setup.config.request_timeout = std::time::Duration::from_secs(60);
    setup.config.raft.disk_timeout = setup.config.request_timeout;
    setup
}

fn stop(node: &impl RunningNode) {
    node.shutdown();
    node.join().unwrap();
}

/// Creates a store whose sum is 7.
fn create<const NAME: usize>(directory: &Path) -> Service<Sum<NAME>> {
    setup().create(directory).unwrap();
    let node = setup().start(directory).unwrap();
    node.write(7).wait().unwrap();
    node
}

#[track_caller]
fn assert_has_the_sum<const NAME: usize>(started: Result<Service<Sum<NAME>>, impl Debug>) {
    let node = started.unwrap();
    assert_eq!(node.read(()).wait(), Ok(7));
    stop(&node);
}

#[track_caller]
fn assert_is_stock(refusal: &StoreError) {
    assert!(matches!(refusal, StoreError::OtherApplication { found, .. } if found == "stock"), "{refusal:?}");
}

#[track_caller]
fn assert_start_refused<T>(started: Result<T, StartError>) {
    match started.err() {
        Some(StartError::Store(refusal)) => assert_is_stock(&refusal),
        other => panic!("the start ended with {other:?}"),
    }
}

#[track_caller]
fn assert_recovery_refused<T>(recovered: Result<T, BackupError>) {
    match recovered.err() {
        Some(BackupError::Store(refusal)) => assert_is_stock(&refusal),
        other => panic!("the recovery ended with {other:?}"),
    }
}

#[test]
fn a_program_refuses_the_directory_of_another() {
    let root = tempdir().unwrap();
    let data = root.path();
    stop(&create::<1>(data));
    let identity = setup().options.identity;

    assert_start_refused(setup().start::<Prices>(data));
    assert_start_refused(setup().start::<Unnamed>(data));
    assert_start_refused(setup().start_with::<Prices>(WalStore::open(data, identity).unwrap()));
    assert_has_the_sum(setup().start::<Stock>(data));
}

#[test]
fn open_refuses_the_directory_of_another_program() {
    let data = tempdir().unwrap();
    stop(&Service::<Stock>::open(&data).unwrap());
    assert_start_refused(Service::<Prices>::open(&data));
    stop(&Service::<Stock>::open(&data).unwrap());
}

#[test]
fn a_directory_without_a_name_gets_the_first_one() {
    let data = tempdir().unwrap();
    stop(&create::<0>(data.path()));
    assert_has_the_sum(setup().start::<Stock>(&data));
    assert_start_refused(setup().start::<Prices>(&data));
}

#[test]
fn the_refusal_names_the_file_to_delete_for_a_new_name() {
    let data = tempdir().unwrap();
    let label = data.path().join(LABEL);
    stop(&create::<1>(data.path()));
    let message = setup().start::<Prices>(&data).unwrap_err().to_string();
    for part in [r#""stock""#, r#"APPLICATION is "prices""#, &format!("delete {}", label.display())] {
        assert!(message.contains(part), "{message}");
    }
    fs::remove_file(label).unwrap();
    assert_has_the_sum(setup().start::<Prices>(&data));
}

#[test]
fn a_corrupt_name_is_recorded_again() {
    let data = tempdir().unwrap();
    let label = data.path().join(LABEL);
    stop(&create::<1>(data.path()));
    let mut bytes = fs::read(&label).unwrap();
    bytes[4] ^= 1;
    fs::write(label, bytes).unwrap();
    assert_has_the_sum(setup().start::<Stock>(&data));
    assert_start_refused(setup().start::<Prices>(&data));
}

#[test]
fn restores_and_recoveries_check_and_record_the_name() {
    let root = tempdir().unwrap();
    let [data, backup, restored, recovered] =
        ["data", "backup", "restored", "recovered"].map(|name| root.path().join(name));
    let node = create::<1>(&data);
    node.backup(&backup, |_, _| {}).unwrap();
    stop(&node);

    assert_recovery_refused(successor().plan_recovery::<Prices>(&data, &[&backup]));
    assert_recovery_refused(successor().recover::<Prices>(&data, &recovered, |_, _| {}));
    assert_recovery_refused(successor().salvage::<Prices>(&data, &recovered, |_, _| {}));
    assert!(!recovered.exists());

    _ = successor().restore::<Stock>(&backup, &restored, |_, _| {}).unwrap();
    _ = successor().recover::<Stock>(&data, &recovered, |_, _| {}).unwrap();
    for directory in [restored, recovered] {
        assert_start_refused(successor().start::<Prices>(&directory));
        assert_has_the_sum(successor().start::<Stock>(&directory));
    }
}

#[test]
fn each_group_of_a_host_has_its_own_name() {
    let data = tempdir().unwrap();
    let [stock, prices] = [1, 2].map(GroupId);
    setup().create_host(&data).unwrap();
    let host = setup().start_host(&data).unwrap();
    for group in [stock, prices] {
        host.create_group(group, [NodeId(1)]).unwrap();
    }
    host.start::<Stock>(stock).unwrap().write(7).wait().unwrap();
    host.start::<Prices>(prices).unwrap().write(7).wait().unwrap();
    stop(&host);

    let host = setup().start_host(&data).unwrap();
    let Err(GroupError::Start(refusal)) = host.start::<Prices>(stock) else {
        panic!("the stock has started")
    };
    assert_start_refused::<()>(Err(refusal));
    assert_has_the_sum(host.start::<Stock>(stock));
    assert_has_the_sum(host.start::<Prices>(prices));

    host.remove_group(stock).unwrap();
    let exists = |group: GroupId| data.path().join(format!("{LABEL}.{}", group.0)).exists();
    assert_eq!([stock, prices].map(exists), [false, true]);
    stop(&host);
}

/// A database that has only its stamp. It fails to open if its option is true.
struct Database<const NAME: usize> {
    directory: std::path::PathBuf,
}

impl<const NAME: usize> DiskStateMachine for Database<NAME> {
    type Command = ();
    type Response = ();
    type Reader = std::path::PathBuf;
    type Options = bool;
    const APPLICATION: &str = NAMES[NAME];

    fn open(directory: &Path, fails: &bool) -> Fallible<(Self, Self::Reader, Option<Vec<u8>>)> {
        if *fails {
            return Err("the schema is unknown".into());
        }
        let stamp = fs::read(directory.join("stamp")).ok();
        Ok((Self { directory: directory.to_owned() }, directory.to_owned(), stamp))
    }

    fn apply(&mut self, batch: Batch<()>) -> Fallible<Vec<()>> {
        // A concurrent checkpoint must not see half a stamp.
        let next = self.directory.join("next");
        fs::write(&next, batch.stamp)?;
        fs::rename(next, self.directory.join("stamp"))?;
        Ok(vec![(); batch.commands.len()])
    }

    fn sync(&mut self) -> Fallible {
        Ok(())
    }

    fn checkpoint(source: &Self::Reader, directory: &Path) -> Fallible {
        Ok(fs::write(directory.join("stamp"), fs::read(source.join("stamp"))?)?)
    }
}

#[test]
fn a_state_on_disk_is_refused_before_its_database_opens() {
    let root = tempdir().unwrap();
    let [data, backup, restored, recovered] =
        ["data", "backup", "restored", "recovered"].map(|name| root.path().join(name));
    setup().create(&data).unwrap();

    // A start that fails does not claim the directory.
    let failed = setup().start_on_disk::<Database<2>>(&data, true);
    assert!(matches!(failed, Err(StartError::State(_))));
    let node = setup().start_on_disk::<Database<1>>(&data, false).unwrap();
    node.write(()).wait().unwrap();
    node.backup(&backup, |_, _| {}).unwrap();
    stop(&node);

    assert_start_refused(setup().start_on_disk::<Database<2>>(&data, true));
    assert_recovery_refused(successor().plan_recovery_on_disk::<Database<2>>(&data, &[&backup]));
    assert_recovery_refused(successor().recover_on_disk::<Database<2>>(&data, &recovered, false, |_, _| {}));

    _ = successor().restore_on_disk::<Database<1>>(&backup, &restored, false, |_, _| {}).unwrap();
    _ = successor().recover_on_disk::<Database<1>>(&data, &recovered, false, |_, _| {}).unwrap();
    for directory in [restored, recovered] {
        assert_start_refused(successor().start_on_disk::<Database<2>>(&directory, false));
        stop(&successor().start_on_disk::<Database<1>>(&directory, false).unwrap());
    }
}

#[cfg(feature = "sharding")]
mod shards {
    use quorate::driver::sharding::{self, RecoveryError};
    use quorate::sharding::{Key, KeyRange, Keyed, Measure};

    use super::*;
    use crate::operating::Host;

    /// No key is ever written.
    impl<const NAME: usize> Keyed for Sum<NAME> {
        type Value = ();

        fn command_keys(_: &u64) -> Vec<Key> {
            Vec::new()
        }
        fn query_keys((): &()) -> Vec<Key> {
            Vec::new()
        }
        fn export(&self, _: &KeyRange) -> impl Iterator<Item = (Key, ())> {
            std::iter::empty()
        }
        fn import(&mut self, _: Key, (): ()) {}
        fn drop_range(&mut self, _: &KeyRange, _: usize) -> usize {
            0
        }
        fn measure(&self, _: &KeyRange) -> Measure {
            Measure::default()
        }
    }

    #[test]
    fn a_node_of_shards_refuses_the_directory_of_another() {
        let host = Host::new(OLD, 1);
        let setup = || sharding::Setup::from(host.setup(&[]));
        setup().create(host.data()).unwrap();
        let node = setup().start::<Stock>(host.data()).unwrap();
        node.ready().wait().unwrap();
        stop(&node);

        assert_start_refused(setup().start::<Prices>(host.data()));
        let salvaged = setup().salvage::<Prices>(&[host.data()], host.path("backup"));
        let Err(RecoveryError::Data(refusal)) = salvaged else { panic!("{salvaged:?}") };
        assert_recovery_refused::<()>(Err(refusal));

        let plain = host.setup(&[]).start_host(host.data()).unwrap();
        let Err(GroupError::Start(refusal)) = plain.start::<Prices>(plain.groups()[0]) else {
            panic!("a plain host has started a group of the shards")
        };
        assert_start_refused::<()>(Err(refusal));
        stop(&plain);

        stop(&setup().start::<Stock>(host.data()).unwrap());
    }
}
