//! The share of a class in the prepares that a resource serves at once.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate::driver::transactions::{Reply, Setup, Transactions, TxId};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::Sim;
use quorate::time::Delay;

use super::fixture::{Account, answer, patient};
use super::{DIRECTORY, scripted};

const MOMENT: Duration = Duration::from_millis(200);

/// An account whose prepares hang.
fn stalled(limit: Option<usize>) -> Account {
    let account = Account::default();
    account.state().max_concurrent_prepares = limit;
    account.state().hanging.insert("prepare");
    account
}

fn with_others(setup: Setup<i64>) -> Setup<i64> {
    ["bob", "carol"].into_iter().fold(setup, |setup, name| setup.shared(name, Account::default()))
}

/// Begins `count` transfers between alice and `other`, and lets their prepares begin.
fn begin(sim: Sim, transactions: &Transactions<i64>, other: &str, count: usize) -> Vec<Reply<TxId>> {
    let replies = Vec::from_iter((0..count).map(|_| transactions.run([("alice", 1), (other, 1)])));
    sim.block_on(sim.sleep(MOMENT));
    replies
}

/// Stalls one class, and then a second one. Returns how many prepares run at alice after each. In the end, all transfers commit.
fn stall_two_classes(
    sim: Sim,
    transactions: &Transactions<i64>,
    alice: &Account,
    count: usize,
) -> [usize; 2] {
    let mut replies = Vec::new();
    let running = ["bob", "carol"].map(|other| {
        replies.extend(begin(sim, transactions, other, count));
        alice.count("prepare")
    });
    alice.state().hanging.clear();
    assert!(replies.into_iter().all(|reply| answer(reply).is_ok()));
    running
}

#[test]
fn a_class_runs_three_quarters_of_the_prepares() {
    scripted(|sim| {
        let cases = [
            (Some(0), 32, [1, 1]),
            (Some(1), 32, [1, 1]),
            (Some(2), 32, [1, 2]),
            (Some(3), 32, [2, 3]),
            (Some(8), 32, [6, 8]),
            (Some(usize::MAX), 4, [3, 4]),
            (None, 8, [6, 8]),
            (None, 2, [2, 2]),
        ];
        for (number, (limit, max_calls, expected)) in cases.into_iter().enumerate() {
            let alice = stalled(limit);
            let mut setup = with_others(Setup::new()).resource("alice", Arc::new(alice.clone()));
            setup.max_calls = max_calls;
            let transactions = setup.open(format!("/data-{number}")).unwrap();
            let running = stall_two_classes(sim, &transactions, &alice, expected[1] + 1);
            assert_eq!(running, expected, "{limit:?}, {max_calls}");
        }
    });
}

#[test]
fn a_served_resource_tells_the_classes_apart() {
    scripted(|sim| {
        let [coordinator, server] = [NodeId(1), NodeId(2)];
        let [near, far] = [7101, 7102].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let alice = stalled(Some(4));
        let serving = patient(Setup::node(ClusterId(7), server, far)).peer(coordinator, near);
        serving.create("/server").unwrap();
        let _server = serving.serve("alice", alice.clone(), "/server").unwrap();
        let setup = with_others(patient(Setup::node(ClusterId(7), coordinator, near)));
        let setup = setup.remote("alice", server, far);
        setup.create(DIRECTORY).unwrap();
        assert_eq!(stall_two_classes(sim, &setup.open(DIRECTORY).unwrap(), &alice, 5), [3, 4]);
    });
}

/// Both coordinators give their only local resource the same id.
#[test]
fn a_served_resource_tells_its_coordinators_apart() {
    scripted(|sim| {
        let address =
            |node: NodeId| SocketAddr::from((Ipv4Addr::LOCALHOST, 7100 + u16::try_from(node.0).unwrap()));
        let setup = |node| patient(Setup::node(ClusterId(7), node, address(node)));
        let coordinators = [NodeId(1), NodeId(2)];
        let server = NodeId(3);
        let alice = stalled(Some(4));
        let serving =
            coordinators.into_iter().fold(setup(server), |setup, node| setup.peer(node, address(node)));
        serving.create("/server").unwrap();
        let _server = serving.serve("alice", alice.clone(), "/server").unwrap();

        let mut running = Vec::new();
        let mut open = Vec::new();
        for node in coordinators {
            let setup =
                setup(node).shared("bob", Account::default()).remote("alice", server, address(server));
            let directory = format!("/data-{}", node.0);
            setup.create(&directory).unwrap();
            let transactions = setup.open(&directory).unwrap();
            let replies = begin(sim, &transactions, "bob", 5);
            running.push(alice.count("prepare"));
            open.push((transactions, replies));
        }
        assert_eq!(running, [3, 4]);
        alice.state().hanging.clear();
        for (_transactions, replies) in open {
            assert!(replies.into_iter().all(|reply| answer(reply).is_ok()));
        }
    });
}

#[test]
fn a_leader_applies_the_share_of_a_class() {
    scripted(|sim| {
        let me = NodeId(1);
        let members = [(me, SocketAddr::from((Ipv4Addr::LOCALHOST, 7101)))];
        let alice = stalled(Some(4));
        let setup = with_others(Setup::replicated(ClusterId(7), NodeId(100), me, members));
        let setup = setup.shared("alice", alice.clone());
        setup.create(DIRECTORY).unwrap();
        let transactions = setup.open(DIRECTORY).unwrap();
        answer(transactions.run([("bob", 1)])).unwrap();
        assert_eq!(stall_two_classes(sim, &transactions, &alice, 5), [3, 4]);
    });
}

#[test]
fn an_aborted_prepare_counts_until_it_returns() {
    scripted(|sim| {
        let alice = stalled(Some(2));
        let mut setup = with_others(Setup::new()).resource("alice", alice.clone());
        setup.config.vote_timeout = Delay::exactly(MOMENT * 2);
        let transactions = setup.open(DIRECTORY).unwrap();
        let first = begin(sim, &transactions, "bob", 2);
        assert!(first.into_iter().all(|reply| answer(reply).is_err()));
        let later = begin(sim, &transactions, "bob", 1);
        assert_eq!((alice.count("prepare"), alice.count("abort")), (1, 1));

        alice.state().hanging.clear();
        assert!(later.into_iter().all(|reply| answer(reply).is_ok()));
        assert_eq!(alice.count("prepare"), 2, "the prepare that was aborted in its queue never runs");
    });
}

#[test]
fn a_commit_passes_a_resource_full_of_stalled_prepares() {
    scripted(|sim| {
        let alice = stalled(Some(1));
        alice.state().hanging.clear();
        let slow = stalled(None);
        let setup = with_others(Setup::new()).resource("alice", alice.clone());
        let transactions = setup.resource("slow", slow.clone()).open(DIRECTORY).unwrap();
        let prepared = begin(sim, &transactions, "slow", 1);
        alice.state().hanging.insert("prepare");
        let _stalled = begin(sim, &transactions, "bob", 2);

        slow.state().hanging.clear();
        assert!(prepared.into_iter().all(|reply| answer(reply).is_ok()));
        assert_eq!((alice.count("prepare"), alice.count("commit")), (2, 1));
        alice.state().hanging.clear();
    });
}

#[test]
fn the_classes_take_turns() {
    scripted(|sim| {
        let alice = stalled(Some(1));
        let transactions =
            with_others(Setup::new()).resource("alice", alice.clone()).open(DIRECTORY).unwrap();
        let _queue = begin(sim, &transactions, "bob", 8);
        let last = begin(sim, &transactions, "carol", 1).remove(0);
        alice.state().hanging.clear();
        let tx = answer(last).unwrap();
        let calls = alice.state().calls.clone();
        let mut prepares = calls.iter().filter(|(method, _)| *method == "prepare");
        assert_eq!(prepares.position(|(_, id)| id.tx() == tx), Some(2));
    });
}
