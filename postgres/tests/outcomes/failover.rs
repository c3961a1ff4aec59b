//! A failover loses branches, or returns branches that have ended.

use std::sync::mpsc::channel;
use std::time::Duration;

use quorate::driver::transactions::{BranchId, Resource, Setup};
use quorate::time::Delay;
use quorate_postgres::tokio_postgres::{Client, NoTls};
use quorate_postgres::{Error, Postgres};

use crate::fixture::{
    Fixture, TIMEOUT, assert_fails, block_on, branch, commit, entries, prepare, text, wait,
};
use crate::receipts::{Coordinator, leave_due_commit};

pub(crate) fn the_scan_reports_a_branch_that_it_aborts(fixture: &mut Fixture) {
    let (name, names) = channel();
    let apply = async move |_: &Client, id: &BranchId, _: &String| Ok(name.send(id.to_string())?);
    let database = Postgres::connect_with(fixture.options(""), NoTls, apply).unwrap();
    let (report, events) = channel();
    let mut setup = Setup::new().resource("bob", database).on_event(move |event| drop(report.send(event)));
    setup.config.vote_timeout = Delay::exactly(TIMEOUT);
    setup.config.prepare_timeout = setup.config.vote_timeout;
    setup.config.resend_interval = Delay::exactly(Duration::from_millis(50));
    setup.scan_interval = Duration::from_millis(50);
    let transactions = setup.open(fixture.dir.path().join("coordinator")).unwrap();
    let tx = transactions.run([("bob", String::new())]).wait().unwrap();

    // The branch is prepared again, as at an asynchronous standby that lacks its commit.
    let mut admin = fixture.admin();
    let again = format!("BEGIN; SET LOCAL ROLE bank; PREPARE TRANSACTION '{}'", names.recv().unwrap());
    admin.batch_execute(&again).unwrap();
    wait("the scan to abort", || text(&mut admin, "SELECT count(*) FROM pg_prepared_xacts") == "0");
    transactions.shutdown();
    transactions.join().unwrap();
    let events: Vec<_> = events.try_iter().map(|event| event.to_string()).collect();
    let expected = format!("{tx}: the scan aborts a branch at \"bob\"");
    assert!(events.iter().any(|event| event.starts_with(&expected)), "{events:?}");
}

pub(crate) fn a_second_promoted_standby_reports_the_loss(fixture: &mut Fixture) {
    let ([first, second], database) = fixture.siblings();
    let shared: BranchId = "quorate-00000000000000a7-s1-100-1".parse().unwrap();
    let work = "INSERT INTO entry VALUES (1)".to_owned();
    block_on(database.prepare(&shared, &work)).unwrap();
    let long: BranchId = "quorate-00000000000000a7-s1-100-2".parse().unwrap();
    let long_work = "INSERT INTO entry SELECT generate_series(2, 50000)".to_owned();
    block_on(database.prepare(&long, &long_work)).unwrap();
    first.stop();
    let overtake = "INSERT INTO entry SELECT generate_series(1, 10000)";
    second.connect().unwrap().batch_execute(overtake).unwrap();
    wait("the report", || {
        block_on(database.commit(&shared, &work)).unwrap_err().to_string().contains("is gone")
    });

    // The id of the long branch commits, and the recovery is forgotten. Only the length of the log still shows the loss.
    for _ in 0..10 {
        second.connect().unwrap().batch_execute("SELECT txid_current()").unwrap();
    }
    second.restart();
    wait("the report", || {
        block_on(database.commit(&long, &long_work)).unwrap_err().to_string().contains("is gone")
    });
}

/// The standby has the commit, but the coordinator has not learned that.
const REPLICATED: u32 = 1;
/// The standby has the prepare, and only the old primary has the commit.
const HALF_REPLICATED: u32 = 2;
/// The standby has the prepare, which an operator rolls back after a failed attempt to commit.
const ROLLED_BACK: u32 = 3;
/// The standby lacks the prepare. The first attempt to commit reaches no server.
const LOST: u32 = 4;
/// The standby lacks the prepare. The first attempt to commit reaches a server.
const LOST_AFTER_AN_ATTEMPT: u32 = 5;

pub(crate) fn each_branch_commits_or_is_reported(fixture: &mut Fixture) {
    let database = fixture.connect("");
    let asynchronous = fixture.connect("options='-c synchronous_commit=local'");
    prepare(&database, REPLICATED, "").unwrap();
    fixture.standby.stop();
    let mut repeated = Vec::new();
    repeated.extend(fixture.cancelling(|| commit(&database, REPLICATED)).is_err().then_some(REPLICATED));
    fixture.standby.start();
    prepare(&database, HALF_REPLICATED, "").unwrap();
    prepare(&database, ROLLED_BACK, "").unwrap();
    fixture.standby.stop();
    let first = fixture.cancelling(|| commit(&database, HALF_REPLICATED));
    repeated.extend(first.is_err().then_some(HALF_REPLICATED));
    prepare(&asynchronous, LOST, "").unwrap();
    prepare(&asynchronous, LOST_AFTER_AN_ATTEMPT, "").unwrap();
    leave_due_commit(fixture, "failover", "options='-c synchronous_commit=local'");

    // Unlike a kill, this waits until the sessions have ended, so none of them commits any more.
    let end_sessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'bank'";
    let mut admin = fixture.admin();
    wait("the sessions to end", || admin.query(end_sessions, &[]).unwrap().is_empty());
    fixture.primary.kill();
    commit(&asynchronous, LOST).unwrap_err();
    fixture.standby.start();
    assert_fails(commit(&asynchronous, LOST_AFTER_AN_ATTEMPT), "during recovery");
    assert_fails(commit(&database, ROLLED_BACK), "during recovery");
    fixture.standby.promote();

    // Other transactions commit with the transaction ids of the lost branches.
    let mut admin = fixture.standby.connect().unwrap();
    for _ in 0..10 {
        admin.batch_execute("SELECT txid_current()").unwrap();
    }
    admin.batch_execute(&format!("ROLLBACK PREPARED '{}'", branch(ROLLED_BACK))).unwrap();
    for number in repeated {
        commit(&database, number).unwrap();
    }
    let is_gone = |database, number| {
        (0..2).all(|_| commit(database, number).is_err_and(|error| error.to_string().contains("is gone")))
    };
    let reported = [
        is_gone(&database, ROLLED_BACK),
        is_gone(&asynchronous, LOST),
        is_gone(&asynchronous, LOST_AFTER_AN_ATTEMPT),
    ];
    assert_eq!((entries(&mut admin), reported), (vec![1, 2], [true; 3]));

    // The new primary passes the position of the lost prepare. Its crash then replaces the position of its promotion.
    admin.batch_execute("CREATE TABLE filler AS SELECT generate_series(1, 1000)").unwrap();
    let restarted = || Coordinator::start(fixture, "failover", fixture.connect(""));
    assert!(restarted().failure(|error| matches!(error, Error::Vanished(_))));
    fixture.standby.stop();
    fixture.standby.start();
    assert!(restarted().failure(|error| matches!(error, Error::Unproven(_))));
}
