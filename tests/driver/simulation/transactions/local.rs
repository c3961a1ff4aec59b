//! Resources in the coordinator's process: timeouts, retries, scans and write-offs.

use std::sync::mpsc::channel;
use std::time::Duration;

use quorate::commit::Mode;
use quorate::driver::NodeError;
use quorate::driver::transactions::{Error, Event, Outcome, Setup, Status, Transactions};
use quorate::time::Delay;

use super::fixture::{Account, answer, patient, stop, wait};
use super::{DIRECTORY, scripted};

const TRANSFER: [(&str, i64); 2] = [("a", -5), ("b", 5)];

fn setup(a: &Account, b: &Account) -> Setup<i64> {
    patient(Setup::new()).resource("a", a.clone()).resource("b", b.clone())
}

fn open() -> (Transactions<i64>, Account, Account) {
    let a = Account::default();
    let b = Account::default();
    (setup(&a, &b).open(DIRECTORY).unwrap(), a, b)
}

#[test]
fn an_abort_waits_for_the_prepare_that_timed_out() {
    scripted(|_| {
        let a = Account::default();
        let b = Account::default();
        let mut setup = setup(&a, &b);
        setup.parallel_prepares = true;
        setup.config.vote_timeout = Delay::exactly(Duration::from_millis(50));
        let transactions = setup.open(DIRECTORY).unwrap();
        b.state().hanging.insert("prepare");
        let error = answer(transactions.run(TRANSFER)).unwrap_err();
        assert!(matches!(error, Error::Aborted { resource: None, .. }), "{error}");
        assert!(error.to_string().ends_with("\"b\" voted no, or not in time"), "{error}");
        a.await_call("abort");
        b.await_scan();
        assert_eq!(b.count("abort"), 0);
        b.state().hanging.clear();
        b.await_call("abort");
        assert_eq!((a.settled(), b.settled()), (0, 0));
    });
}

#[test]
fn a_failed_commit_is_reported_and_repeated_after_a_restart() {
    scripted(|_| {
        let a = Account::default();
        let b = Account::default();
        let (report, events) = channel();
        let transactions =
            setup(&a, &b).on_event(move |event| drop(report.send(event))).open(DIRECTORY).unwrap();
        b.state().failing.insert("commit");
        let tx = answer(transactions.run(TRANSFER)).unwrap();
        wait("the report", || matches!(events.try_recv(), Ok(Event::Failed { tx: Some(_), .. })));
        wait("a second attempt", || b.count("commit") > 1);
        stop!(transactions);

        // Resources are known by their names, not by their order.
        let transactions =
            patient(Setup::new()).resource("b", b.clone()).resource("a", a.clone()).open(DIRECTORY).unwrap();
        wait("only b to be awaited", || {
            let status = answer(transactions.status(tx)).unwrap();
            matches!(status, Status::Decided { outcome: Outcome::Commit, awaited, .. } if awaited == ["b"])
        });
        b.state().failing.clear();
        assert_eq!((a.settled(), b.settled(), b.count("abort")), (-5, 5, 0));
    });
}

#[test]
fn a_late_prepare_is_aborted_in_every_mode_and_others_are_left() {
    scripted(|_| {
        for mode in [Mode::PresumedAbort, Mode::PresumedCommit] {
            let a = Account::default();
            let b = Account::default();
            let mut first = setup(&a, &b);
            first.mode = mode;
            let transactions = first.open(format!("/{mode:?}-first")).unwrap();
            b.state().failing.insert("prepare");
            answer(transactions.run(TRANSFER)).unwrap_err();
            // The second store uses the same numbers.
            let second = setup(&a, &b).open(format!("/{mode:?}-second")).unwrap();
            answer(second.run(TRANSFER)).unwrap_err();
            stop!(second);

            let ids: Vec<_> = b.state().calls.iter().map(|(_, id)| id.to_string()).collect();
            let (own, of_second) = (ids[0].clone(), ids[ids.len() - 1].clone());
            let mut foreign =
                [of_second, own.replace("-2-1-", "-1-1-"), format!("{own}-1"), "other".to_owned()];
            foreign.sort();
            b.state().prepared.extend(foreign.iter().chain([&own]).map(|id| (id.clone(), 5)));
            wait("the scan to abort", || !b.state().prepared.contains_key(&own));
            b.await_scan();
            assert!(b.state().prepared.keys().eq(&foreign));
            assert_eq!(b.state().balance, 0);
        }
    });
}

#[test]
fn a_branch_that_commits_during_a_scan_is_not_aborted() {
    scripted(|_| {
        let (transactions, _, b) = open();
        b.state().hanging.insert("commit");
        let reply = transactions.run(TRANSFER);
        b.await_call("commit");
        // A scan lists the branch, and returns after its commit.
        b.await_scan();
        b.state().hanging.insert("prepared");
        wait("a scan to hang", || b.state().held.contains("prepared"));
        b.state().hanging.remove("commit");
        answer(reply).unwrap();
        b.state().hanging.clear();
        b.await_scan();
        assert_eq!(b.count("abort"), 0);
    });
}

#[test]
fn a_lost_resource_fills_the_node_until_it_is_written_off() {
    scripted(|_| {
        let a = Account::default();
        let b = Account::default();
        let small = || {
            let mut setup = patient(Setup::new()).resource("a", a.clone());
            setup.config.max_transactions = 2;
            setup
        };
        let transactions = small().resource("b", b.clone()).open(DIRECTORY).unwrap();
        b.state().failing.insert("commit");
        let stuck = [transactions.run(TRANSFER), transactions.run([("b", 1)])];
        let stuck = stuck.map(|reply| (answer(reply).unwrap(), Some(Outcome::Commit)));
        assert!(matches!(answer(transactions.run([("a", 1)])), Err(Error::Busy)));
        stop!(transactions);

        // The resource cannot even be opened any more.
        let transactions = small().open(DIRECTORY).unwrap();
        assert_eq!(answer(transactions.write_off("b")).unwrap().transactions, stuck);
        answer(transactions.run([("a", 1)])).unwrap();
        stop!(transactions);

        let calls = b.state().calls.len();
        let transactions = small().resource("b", b.clone()).open(DIRECTORY).unwrap();
        assert_eq!(answer(transactions.write_off("b")).unwrap().transactions, stuck);
        assert!(matches!(answer(transactions.run(TRANSFER)), Err(Error::WrittenOff(name)) if name == "b"));
        a.await_scan();
        let b = b.state();
        assert_eq!((b.calls.len(), b.prepared.len()), (calls, 2));
    });
}

#[test]
fn a_write_off_ends_the_calls_and_the_waiting() {
    scripted(|_| {
        let (transactions, a, b) = open();
        b.state().hanging.insert("prepare");
        let reply = transactions.run(TRANSFER);
        let tx = b.await_call("prepare").tx();
        assert_eq!(answer(transactions.write_off("b")).unwrap().transactions, [(tx, Some(Outcome::Abort))]);
        assert!(matches!(answer(reply), Err(Error::Aborted { .. })));
        b.state().hanging.clear();
        a.await_scan();
        assert_eq!((a.settled(), b.state().calls.len()), (0, 1));
    });
}

#[test]
fn a_clean_stop_reports_what_outlasts_its_deadline() {
    scripted(|sim| {
        let a = Account::default();
        let (report, events) = channel();
        let mut setup =
            patient(Setup::new()).resource("a", a.clone()).on_event(move |event| drop(report.send(event)));
        setup.options.limits.stop_timeout = Duration::from_secs(2);
        let transactions = setup.open(DIRECTORY).unwrap();
        a.state().hanging.insert("prepare");
        drop(transactions.run([("a", 1)]));
        transactions.shutdown();
        sim.block_on(sim.sleep(Duration::from_millis(1_990)));
        assert!(events.try_recv().is_err(), "the stop has not waited for its deadline");
        sim.block_on(sim.sleep(Duration::from_millis(20)));
        assert!(matches!(events.try_recv(), Ok(Event::Unfinished { count: 1, .. })));
        a.state().hanging.clear();
        assert!(matches!(transactions.join(), Err(NodeError::Unfinished { count: 1, .. })));
    });
}

#[test]
fn the_limit_of_requests_drops_no_result() {
    scripted(|_| {
        let a = Account::default();
        let b = Account::default();
        let mut setup = setup(&a, &b);
        setup.parallel_prepares = true;
        setup.options.limits.requests = 1;
        let transactions = setup.open(DIRECTORY).unwrap();
        for _ in 0..20 {
            answer(transactions.run(TRANSFER)).unwrap();
            a.await_scan();
        }
        assert_eq!((a.settled(), b.settled()), (-100, 100));
    });
}

#[test]
fn an_operator_is_served_while_callers_fill_the_node() {
    scripted(|_| {
        let a = Account::default();
        let b = Account::default();
        let mut setup = setup(&a, &b);
        setup.config.max_transactions = 2;
        let transactions = setup.open(DIRECTORY).unwrap();
        b.state().hanging.insert("prepare");
        let waiting = [1, 2].map(|amount| transactions.run([("b", amount)]));
        wait("both prepares", || b.count("prepare") == 2);
        assert!(matches!(answer(transactions.run([("a", 1)])), Err(Error::Busy)));

        answer(transactions.write_off("b")).unwrap();
        assert!(waiting.into_iter().all(|reply| answer(reply).is_err()));
    });
}

#[test]
fn a_new_store_reports_the_branch_of_a_lost_one_once() {
    scripted(|sim| {
        let account = Account::default();
        account.state().failing.insert("commit");
        let (report, events) = channel();
        let lost = patient(Setup::new()).resource("a", account.clone()).open("/lost").unwrap();
        answer(lost.run([("a", 1)])).unwrap();
        stop!(lost);

        let setup =
            Setup::new().resource("a", account.clone()).on_event(move |event| drop(report.send(event)));
        let _new = setup.open(DIRECTORY).unwrap();
        sim.block_on(sim.sleep(Duration::from_secs(4)));
        assert!(events.try_recv().is_err(), "the branch of a running coordinator is no problem");
        sim.block_on(sim.sleep(Duration::from_secs(30)));
        let left = account.await_call("prepare");
        let events: Vec<_> = events.try_iter().collect();
        assert!(
            matches!(&events[..], [Event::ForeignBranch { branch, .. }] if *branch == left),
            "{events:?}"
        );
        assert_eq!(account.count("abort"), 0);
    });
}
