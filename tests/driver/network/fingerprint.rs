//! Families without an identity of their own refuse a store that was last used with another secret.

use std::fs;
use std::path::Path;

use quorate::crdt::{GSet, PnCounter};
use quorate::driver::link::MemoryNetwork;
use quorate::driver::running::RunningNode;
use quorate::driver::{Options, StartError, StoreError, crdt, leaderless, transactions};
use quorate::id::NodeId;
use tempfile::TempDir;

use crate::fixture::CLUSTER;
use crate::secret::{NEW, OLD, OTHER, tls};

const ME: NodeId = NodeId(1);
const NODES: [(NodeId, &str); 1] = [(ME, "n1:1")];

fn secure(options: &mut Options, secrets: &[&str]) {
    options.tls = (!secrets.is_empty()).then(|| tls(secrets));
}

fn stop(node: impl RunningNode) {
    node.shutdown();
    node.join().unwrap();
}

fn replica(secrets: &[&str]) -> crdt::Setup {
    let mut setup = crdt::Setup::new(CLUSTER, ME, NODES).with_link(MemoryNetwork::new().link(ME));
    secure(&mut setup.options, secrets);
    setup
}

/// `run` starts a node with the given secrets on the store in `directory`, and stops it.
fn check(directory: &Path, run: impl Fn(&[&str]) -> Result<(), StartError>) {
    let refused = |secrets: &[&str]| match run(secrets) {
        Err(StartError::Store(StoreError::OtherSecret { path, .. })) => path,
        other => panic!("{secrets:?}: {other:?}"),
    };
    run(&[]).unwrap();
    run(&[OLD]).unwrap();
    refused(&[OTHER]);
    let label = refused(&[]);
    assert_eq!(label, directory.join("quorate.fingerprint"));
    // Python's `cryptography` computes the same. Later releases must recognize it.
    let text = String::from_utf8_lossy(&fs::read(&label).unwrap()).into_owned();
    assert!(text.contains("8434579f3ad6a8a3a7e818ecdbbdbc9d") && !text.contains(OLD), "{text}");

    for round in [&[OLD, NEW][..], &[NEW, OLD], &[NEW]] {
        run(round).unwrap();
    }
    fs::remove_file(refused(&[OLD])).unwrap();
    run(&[OTHER]).unwrap();
    refused(&[NEW]);
}

#[test]
fn a_crdt_refuses_a_store_of_another_secret() {
    let directory = TempDir::new().unwrap();
    check(directory.path(), |secrets| replica(secrets).open::<PnCounter>(&directory).map(stop));
}

#[test]
fn a_failed_start_does_not_claim_a_store() {
    let directory = TempDir::new().unwrap();
    let node = replica(&[]).open::<GSet<String>>(&directory).unwrap();
    node.change(quorate::crdt::SetOp::Add("a customer".into())).wait().unwrap();
    stop(node);
    assert!(replica(&[OTHER]).open::<PnCounter>(&directory).is_err());
    stop(replica(&[OLD]).open::<GSet<String>>(&directory).unwrap());
}

#[test]
fn registers_refuse_a_store_of_another_secret() {
    let directory = TempDir::new().unwrap();
    let setup = || leaderless::Setup::new(CLUSTER, ME, NODES).with_link(MemoryNetwork::new().link(ME));
    setup().create(&directory).unwrap();
    check(directory.path(), |secrets| {
        let mut setup = setup();
        secure(&mut setup.options, secrets);
        setup.start::<u8, u32>(&directory).map(stop)
    });
}

#[test]
fn a_coordinator_refuses_a_store_of_another_secret() {
    let directory = TempDir::new().unwrap();
    let setup = || {
        let setup =
            transactions::Setup::<u64>::among(CLUSTER, ME, NODES).with_link(MemoryNetwork::new().link(ME));
        setup.remote("bank", NodeId(2), "n2:1".parse::<quorate::driver::Endpoint>().unwrap())
    };
    setup().create(&directory).unwrap();
    check(directory.path(), |secrets| {
        let mut setup = setup();
        secure(&mut setup.options, secrets);
        setup.open(&directory).map(stop)
    });
}
