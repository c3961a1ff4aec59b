//! A coordinator starts with a new store under its old id, or with an older copy of its store.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use quorate::commit::coordinator::Refusal;
use quorate::driver::NodeError;
use quorate::driver::transactions::{Error, OutdatedStore, ResourceServer, Setup, Transactions};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::Fault;

use super::fixture::{Account, answer, stop, wait};
use super::scripted;

const TRANSFER: [(&str, i64); 2] = [("alice", -5), ("bob", 5)];
const COORDINATOR: NodeId = NodeId(1);
const SERVER: NodeId = NodeId(2);

fn address(node: NodeId) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 7100 + u16::try_from(node.0).unwrap()).into()
}

fn setup(node: NodeId) -> Setup<i64> {
    Setup::node(ClusterId(7), node, address(node)).on_event(drop)
}

/// A coordinator with a new store, and the served resource alice.
fn create(directory: &str, bob: &Account) -> Transactions<i64> {
    let setup = setup(COORDINATOR).remote("alice", SERVER, address(SERVER)).resource("bob", bob.clone());
    setup.create(directory).unwrap();
    setup.start(directory).unwrap()
}

fn serve(alice: &Account) -> ResourceServer<i64> {
    setup(SERVER).peer(COORDINATOR, address(COORDINATOR)).serve("alice", alice.clone(), "/server").unwrap()
}

fn outdated_store(transactions: &Transactions<i64>) -> OutdatedStore {
    match transactions.join() {
        Err(NodeError::Halted(cause)) => cause.downcast_ref::<OutdatedStore>().unwrap().clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_store_under_the_old_id_is_refused() {
    scripted(|_| {
        let [alice, bob] = [(); 2].map(|()| Account::default());
        setup(SERVER).create("/server").unwrap();
        let _server = serve(&alice);
        let original = create("/original", &bob);
        answer(original.run(TRANSFER)).unwrap();
        alice.settled();
        stop!(original);

        let replacement = create("/replacement", &bob);
        let first = answer(replacement.run(TRANSFER)).unwrap_err().to_string();
        assert!(first.ends_with(&Refusal::StoreReplaced.to_string()), "{first}");
        let second = answer(replacement.run([("bob", 1)]));
        assert!(matches!(second, Err(Error::Refused(Refusal::StoreReplaced))), "{second:?}");
        assert_eq!([alice.settled(), bob.settled()], [-5, 5]);
    });
}

#[test]
fn a_new_store_aborts_no_transfer_of_the_old_one() {
    scripted(|sim| {
        let [alice, bob] = [(); 2].map(|()| Account::default());
        setup(SERVER).create("/server").unwrap();
        let server = serve(&alice);
        let original = create("/original", &bob);
        bob.state().hanging.insert("prepare");
        let transfer = original.run(TRANSFER);
        bob.await_call("prepare");
        stop!(server);
        bob.state().hanging.clear();
        let tx = answer(transfer).unwrap();
        stop!(original);

        let replacement = create("/replacement", &bob);
        answer(replacement.run([("bob", 0)])).unwrap();
        let _server = serve(&alice);
        sim.block_on(sim.sleep(Duration::from_secs(10)));
        assert_eq!(alice.count("abort"), 0);
        stop!(replacement);
        assert_eq!(outdated_store(&create("/unused", &bob)).tx, tx);
    });
}

/// Returns a coordinator whose store lacks its last run, in which bob has prepared a transfer.
fn restore_a_backup(alice: &Account, bob: &Account) -> Transactions<i64> {
    let open = || {
        let setup = Setup::new().resource("alice", alice.clone()).resource("bob", bob.clone());
        setup.on_event(drop).open("/backup").unwrap()
    };
    let yesterday = open();
    answer(yesterday.run(TRANSFER)).unwrap();
    stop!(yesterday);
    let first = bob.await_call("prepare").to_string();
    let first_of_next_run = Setup::<i64>::new().config.numbers_reserved() + 1;
    bob.state().prepared.insert(format!("{}{first_of_next_run}", first.strip_suffix('1').unwrap()), 5);
    open()
}

#[test]
fn a_restored_coordinator_stops_before_it_begins_anything() {
    scripted(|_| {
        let [alice, bob] = [(); 2].map(|()| Account::default());
        let restored = restore_a_backup(&alice, &bob);
        let transfers = [(); 3].map(|()| restored.run(TRANSFER));
        assert_eq!(outdated_store(&restored).resource, "bob");
        assert!(transfers.into_iter().all(|reply| answer(reply).is_err()));
        assert_eq!((bob.count("prepare"), bob.count("abort")), (1, 0));
    });
}

#[test]
fn a_copy_from_before_the_first_transaction_stops_too() {
    crate::scenario(0..2).run(async |sim| {
        sim.tolerate_node_errors();
        let bob = Account::default();
        let account = bob.clone();
        let nodes = sim.nodes(1, move |_| {
            Ok(Setup::<i64>::new().resource("bob", account.clone()).on_event(drop).open("/store")?)
        });
        let node = nodes.any();
        let stop = async || {
            node.started().await;
            sim.inject(Fault::Stop(node.host()));
            node.stopped().await;
        };
        stop().await;
        let files = node.files("/store").unwrap();
        let copy: Vec<_> = files.iter().map(|file| (file, node.read_file(file).unwrap())).collect();
        sim.heal_all();
        nodes.retry(async |transactions| transactions.run([("bob", 5)]).await).await;
        stop().await;

        let branch = bob.await_call("prepare").to_string();
        bob.state().prepared.insert(branch, 5);
        for (file, bytes) in &copy {
            node.replace_file(file, bytes).unwrap();
        }
        sim.heal_all();
        node.started().await;
        let result = node.call(async |transactions| transactions.run([("bob", 1)]).await).await;
        assert!(!matches!(result, Ok(Ok(_))), "it has used a number again: {result:?}");
        assert_eq!((bob.count("prepare"), bob.count("abort")), (1, 0));
    });
}

#[test]
fn a_resource_that_hangs_delays_a_restart_only_briefly() {
    scripted(|sim| {
        let [alice, bob] = [(); 2].map(|()| Account::default());
        let open = || {
            let setup = Setup::new().resource("alice", alice.clone()).resource("bob", bob.clone());
            setup.open("/original").unwrap()
        };
        let first = open();
        answer(first.run(TRANSFER)).unwrap();
        stop!(first);
        bob.state().hanging.insert("prepared");
        let second = open();
        wait("the listing", || bob.state().held.contains("prepared"));
        let began = sim.now();
        answer(second.run([("alice", 1)])).unwrap();
        assert!(sim.now() - began < Duration::from_secs(4));
        bob.state().hanging.clear();
    });
}
