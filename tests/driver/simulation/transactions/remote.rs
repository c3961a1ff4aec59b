//! Resources that other nodes serve: write-offs, operators and clean stops.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use quorate::commit::participant;
use quorate::driver::transactions::{
    Error, Event, Outcome, ResourceServer, Setup, Status, Transactions, Vote,
};
use quorate::id::{ClusterId, NodeId};
use quorate::retryable::Retryable;

use super::fixture::{Account, TIMEOUT, answer, patient, stop, wait};
use super::scripted;

const TRANSFER: [(&str, i64); 2] = [("near", -5), ("far", 5)];
const COORDINATOR: NodeId = NodeId(1);
const SERVER: NodeId = NodeId(2);

/// The coordinator has the resource `near`, and the server has `far`.
#[derive(Default)]
struct Fixture {
    near: Account,
    far: Account,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Fixture {
    fn new() -> Self {
        let fixture = Self::default();
        fixture.setup(COORDINATOR).create("/coordinator").unwrap();
        fixture.setup(SERVER).create("/server").unwrap();
        fixture
    }

    fn setup(&self, node: NodeId) -> Setup<i64> {
        let mut setup = patient(Setup::node(ClusterId(7), node, address(node)));
        setup.options.limits.stop_timeout = TIMEOUT;
        let events = Arc::clone(&self.events);
        setup.on_event(move |event| events.lock().unwrap().push(event))
    }

    fn coordinator(&self) -> Transactions<i64> {
        let setup = self.setup(COORDINATOR).resource("near", self.near.clone());
        setup.remote("far", SERVER, address(SERVER)).open("/coordinator").unwrap()
    }

    fn server(&self) -> ResourceServer<i64> {
        let setup = self.setup(SERVER).peer(COORDINATOR, address(COORDINATOR));
        setup.serve("far", self.far.clone(), "/server").unwrap()
    }

    fn await_event(&self, wanted: impl Fn(&Event) -> bool) {
        wait("an event", || self.events.lock().unwrap().iter().any(&wanted));
    }
}

fn address(node: NodeId) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 7100 + u16::try_from(node.0).unwrap()).into()
}

#[test]
fn a_write_off_reports_the_commits_that_a_remote_resource_did_not_carry_out() {
    scripted(|_| {
        let fixture = Fixture::new();
        let transactions = fixture.coordinator();
        let server = fixture.server();
        let done = answer(transactions.run(TRANSFER)).unwrap();
        wait("the acknowledgement", || answer(transactions.status(done)).unwrap() == Status::Unknown);
        fixture.far.state().failing.insert("commit");
        let stuck = [&TRANSFER[..], &[("far", 1)]]
            .map(|work| (answer(transactions.run(work.iter().copied())).unwrap(), Some(Outcome::Commit)));
        wait("repeated commits", || fixture.far.count("commit") > 5);
        stop!(server);
        assert_eq!(answer(transactions.write_off("far")).unwrap().transactions, stuck);
    });
}

#[test]
fn a_resource_that_returns_after_its_write_off_stays_in_doubt() {
    scripted(|_| {
        let fixture = Fixture::new();
        let transactions = fixture.coordinator();
        let server = fixture.server();
        fixture.near.state().hanging.insert("prepare");
        let reply = transactions.run(TRANSFER);
        wait("the vote of far", || transactions.metrics().frames_received > 0);
        stop!(server);
        fixture.near.state().hanging.clear();
        let tx = answer(reply).unwrap();
        assert_eq!(
            answer(transactions.write_off("far")).unwrap().transactions,
            [(tx, Some(Outcome::Commit))]
        );
        stop!(transactions);

        let transactions = fixture.coordinator();
        wait("the end", || answer(transactions.status(tx)).unwrap() == Status::Unknown);
        let server = fixture.server();
        fixture.await_event(|event| matches!(event, Event::WrittenOff { tx: of, .. } if *of == tx));
        assert_eq!(fixture.far.state().prepared.len(), 1, "the presumption would abort");
        answer(server.resolve(tx, Outcome::Commit)).unwrap();
        assert_eq!((fixture.near.settled(), fixture.far.settled()), (-5, 5));
        wait("the commit to be confirmed", || answer(server.forget(tx)).is_ok());
        let again = answer(server.resolve(tx, Outcome::Abort));
        assert!(matches!(again, Err(Error::NotResolved(participant::Refusal::NotInDoubt))));
    });
}

#[test]
fn a_wrong_guess_of_an_operator_is_reported() {
    scripted(|_| {
        let fixture = Fixture::new();
        let transactions = fixture.coordinator();
        let server = fixture.server();
        fixture.near.state().hanging.insert("prepare");
        let reply = transactions.run(TRANSFER);
        let tx = fixture.far.await_call("prepare").tx();
        wait("the doubt", || answer(server.resolve(tx, Outcome::Abort)).is_ok());
        assert_eq!(fixture.far.settled(), 0);
        fixture.near.state().hanging.clear();
        answer(reply).unwrap();
        let is_damage = |event: &&Event| matches!(event, Event::HeuristicDamage { participant: SERVER, .. });
        wait("both nodes to report", || fixture.events.lock().unwrap().iter().filter(is_damage).count() >= 2);
        wait("the damage to be handled", || answer(server.forget(tx)).is_ok());
    });
}

#[test]
fn a_clean_stop_sends_the_last_abort() {
    scripted(|_| {
        let fixture = Fixture::new();
        let _server = fixture.server();
        fixture.near.state().vote = Some(Vote::No);
        for _ in 0..10 {
            let transactions = fixture.coordinator();
            drop(transactions.run(TRANSFER));
            transactions.shutdown();
            transactions.join().unwrap();
            assert_eq!(fixture.far.settled(), 0);
        }
        assert_eq!(fixture.far.count("abort"), 10);
    });
}

#[test]
fn a_clean_stop_sends_the_last_acknowledgement() {
    scripted(|_| {
        let fixture = Fixture::new();
        let transactions = fixture.coordinator();
        for round in 1..=10 {
            let server = fixture.server();
            fixture.far.state().hanging.insert("commit");
            let tx = answer(transactions.run(TRANSFER)).unwrap();
            wait("the commit", || fixture.far.count("commit") == round);
            server.shutdown();
            fixture.far.state().hanging.clear();
            server.join().unwrap();
            wait("the acknowledgement", || answer(transactions.status(tx)).unwrap() == Status::Unknown);
        }
    });
}

#[test]
fn a_stopping_resource_leaves_new_work_to_its_next_start() {
    scripted(|_| {
        let fixture = Fixture::new();
        let transactions = fixture.coordinator();
        let server = fixture.server();
        fixture.far.state().hanging.insert("commit");
        answer(transactions.run(TRANSFER)).unwrap();
        fixture.far.await_call("commit");
        server.shutdown();
        fixture.far.await_scan();
        let late = transactions.run(TRANSFER);
        // The prepare is sent again about as often as a scan runs.
        fixture.far.await_scan();
        fixture.far.state().hanging.clear();
        server.join().unwrap();
        assert_eq!(fixture.far.count("prepare"), 1);

        let _server = fixture.server();
        answer(late).unwrap();
        assert_eq!(fixture.far.settled(), 10);
    });
}

#[test]
fn the_caller_learns_why_a_remote_resource_refused() {
    scripted(|_| {
        let fixture = Fixture::new();
        let transactions = fixture.coordinator();
        let _server = fixture.server();
        let error = || answer(transactions.run(TRANSFER)).unwrap_err().to_string();
        fixture.far.state().vote = Some(Vote::No);
        assert!(error().ends_with("because \"far\" voted no"));
        fixture.far.state().failing.insert("prepare");
        assert!(error().ends_with("because \"far\" did not prepare: prepare is broken"));
    });
}

#[test]
fn a_remote_branch_that_has_ended_itself_is_not_retried() {
    scripted(|_| {
        let fixture = Fixture::new();
        let transactions = fixture.coordinator();
        let _server = fixture.server();
        fixture.far.state().ends_branches = true;
        for branches in [&TRANSFER[..], &[("far", 1)]] {
            let error = answer(transactions.run(branches.iter().copied())).unwrap_err();
            assert!(error.may_have_run() && !error.is_transient(), "{error}");
        }
    });
}

#[test]
fn a_served_resource_retains_its_receipts() {
    scripted(|_| {
        let fixture = Fixture::new();
        let transactions = fixture.coordinator();
        let mut server = fixture.server();
        for (branches, receipt) in [(&TRANSFER[..], "one of two"), (&[("far", 1)], "alone")] {
            fixture.far.stall_with_receipts(&[receipt]);
            answer(transactions.run(branches.iter().copied())).unwrap();
            stop!(server);
            server = fixture.server();
            assert_eq!(fixture.far.next_receipts(), [receipt]);
            fixture.far.state().failing.clear();
            fixture.far.settled();
        }
    });
}
