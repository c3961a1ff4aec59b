//! The bound on prepared branches.

use std::sync::mpsc;
use std::time::Duration;

use quorate::driver::transactions::{Error, Event, Setup};

use super::fixture::{Account, answer, stop};
use super::{DIRECTORY, scripted};

fn limited(max_prepared: usize) -> Account {
    let account = Account::default();
    account.state().max_prepared = Some(max_prepared);
    account
}

#[test]
fn a_slow_resource_leaves_places_for_the_others() {
    scripted(|sim| {
        let alice = limited(10);
        let slow = Account::default();
        slow.state().hanging.insert("prepare");
        let setup = Setup::new().resource("alice", alice.clone()).resource("bob", Account::default());
        let transactions = setup.resource("slow", slow.clone()).open(DIRECTORY).unwrap();
        let replies = Vec::from_iter((0..30).map(|_| transactions.run([("alice", 1), ("slow", 1)])));
        sim.block_on(sim.sleep(Duration::from_millis(500)));
        assert_eq!(alice.state().prepared.len(), 5);
        answer(transactions.run([("alice", 100), ("bob", 1)])).unwrap();

        // A clean stop also finishes the transactions that wait for a place.
        transactions.shutdown();
        slow.state().hanging.clear();
        assert!(replies.into_iter().all(|reply| answer(reply).is_ok()));
        transactions.join().unwrap();
        assert_eq!(alice.settled(), 130);
    });
}

#[test]
fn the_branches_of_an_earlier_start_take_places() {
    scripted(|_| {
        let alice = limited(1);
        let (report, events) = mpsc::channel();
        let open = || {
            let report = report.clone();
            let setup = Setup::new().resource("alice", alice.clone());
            setup.on_event(move |event| drop(report.send(event))).open(DIRECTORY).unwrap()
        };
        let first = open();
        assert!(matches!(answer(first.run([("alice", 1); 2])), Err(Error::DuplicateResource(_))));
        alice.state().failing.insert("commit");
        answer(first.run([("alice", 1)])).unwrap();
        let waiting = first.run([("alice", 2)]);
        stop!(first);
        assert!(matches!(answer(waiting), Err(Error::Stopped)));

        let second = open();
        assert!(matches!(answer(second.run([("alice", 4)])), Err(Error::Busy)));
        assert!(
            events
                .try_iter()
                .any(|it| matches!(it, Event::Crowded { resource, limit: 1, .. } if resource == "alice"))
        );
        alice.state().failing.clear();
        answer(second.run([("alice", 8)])).unwrap();
        assert_eq!(alice.settled(), 9);
    });
}

#[test]
fn a_long_and_old_queue_takes_no_more_requests() {
    const BURST: usize = 1100;

    scripted(|sim| {
        let slow = limited(1);
        slow.state().hanging.insert("prepare");
        let mut setup = Setup::new().resource("bob", Account::default()).resource("slow", slow.clone());
        setup.config.max_transactions = BURST + 1;
        let transactions = setup.open(DIRECTORY).unwrap();
        let mut burst = Vec::from_iter((0..BURST).map(|_| transactions.run([("slow", 1)])));
        sim.block_on(sim.sleep(Duration::from_millis(1100)));
        let refused = transactions.run([("slow", 1)]);
        answer(transactions.run([("bob", 1)])).unwrap();
        assert!(matches!(answer(refused), Err(Error::Busy)));

        slow.state().hanging.clear();
        stop!(transactions);
        assert!(matches!(answer(burst.pop().unwrap()), Err(Error::Stopped)), "the burst was refused");
    });
}
