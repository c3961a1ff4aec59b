//! The driver without the feature `redb`: new stores work, and old ones are refused unchanged.
//!
//! `cargo test -p quorate-driver-tests --no-default-features --features without-redb --test without_redb`
#![cfg(not(feature = "redb"))]

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate::driver::service::Setup;
use quorate::driver::{StartError, StoreError, StoreReader, WalStore};
use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

const IDENTITY: Identity = Identity { cluster: ClusterId(1), node: NodeId(1) };

#[derive(Default)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = ();
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }

    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

fn setup() -> Setup {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut setup = Setup::new(IDENTITY.cluster, IDENTITY.node, [(IDENTITY.node, address)]);
    setup.config.request_timeout = Duration::from_secs(120);
    setup
}

/// The errors of the three ways to open `directory`.
fn refusals(directory: &Path) -> [StoreError; 3] {
    let Some(StartError::Store(of_service)) = setup().start::<Sum>(directory).err() else {
        panic!("the service does not refuse the store");
    };
    let of_store = WalStore::<(), ()>::open(directory, IDENTITY).unwrap_err();
    let of_reader = StoreReader::<(), ()>::open(directory).unwrap_err();
    [of_service, of_store, of_reader]
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn a_service_is_created_and_restarted() {
    let directory = tempfile::tempdir().unwrap();
    setup().create(&directory).unwrap();
    for expected in [5, 10] {
        let service = setup().start::<Sum>(&directory).unwrap();
        assert_eq!(service.write(5).wait().unwrap(), expected);
        service.shutdown();
        service.join().unwrap();
    }
}

#[test]
fn an_old_store_is_refused_with_the_remedy() {
    for release in ["4653545", "959a843b"] {
        let unpacked = tempfile::tempdir().unwrap();
        let archive = format!("{}/../data/compat/{release}/library.tar.gz", env!("CARGO_MANIFEST_DIR"));
        assert!(
            Command::new("tar").args(["-xzf", &archive]).current_dir(&unpacked).status().unwrap().success()
        );
        let directory = unpacked.path().join("raft-1");
        let before = files(&directory);
        for error in refusals(&directory) {
            assert!(matches!(error, StoreError::NeedsRedb { .. }), "{release}: {error:?}");
            assert!(error.to_string().contains("the feature `redb`"), "{error}");
        }
        let created = setup().create(&directory);
        assert!(matches!(created, Err(StartError::Store(StoreError::Exists { .. }))), "{created:?}");
        assert!(files(&directory) == before, "{release}: the store was changed");
    }
}

/// Some adapters create a store that is missing, so no other directory may count as such.
#[test]
fn only_a_directory_without_a_store_is_missing() {
    let directory = tempfile::tempdir().unwrap();
    let database = directory.path().join("quorate.redb");
    assert!(refusals(directory.path()).iter().all(|error| matches!(error, StoreError::Missing { .. })));
    fs::write(&database, "").unwrap();
    assert!(refusals(directory.path()).iter().all(|error| matches!(error, StoreError::Emptied { .. })));
    fs::write(&database, "something else").unwrap();
    assert!(refusals(directory.path()).iter().all(|error| matches!(error, StoreError::NotAStore { .. })));
}
