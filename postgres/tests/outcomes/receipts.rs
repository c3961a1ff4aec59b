//! A coordinator restarts while a commit is due, so only its store has the receipt.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use postgres::NoTls;
use quorate::driver::transactions::{
    BranchId, Event, Outcome, Resource, ResourceError, Setup, Status, Transactions, Vote,
};
use quorate::time::Delay;
use quorate_postgres::{Error, Postgres};

use crate::fixture::{Database, Fixture, TIMEOUT, assert_fails, block_on, entries, execute, text, wait};

/// A wrapper that knows nothing of receipts. Its commits reach no server.
struct CutOff(Database);

impl Resource<String> for CutOff {
    async fn prepare(&self, id: &BranchId, work: &String) -> Result<Vote, ResourceError> {
        self.0.prepare(id, work).await
    }

    async fn commit(&self, _: &BranchId, _: &String) -> Result<(), ResourceError> {
        Err("no route to host".into())
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.0.abort(id).await
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        self.0.prepared(prefix).await
    }
}

/// Dropping it is a crash.
pub(crate) struct Coordinator {
    transactions: Transactions<String>,
    events: Receiver<Event>,
}

impl Coordinator {
    pub(crate) fn start(fixture: &Fixture, store: &str, bob: impl Resource<String>) -> Self {
        let (report, events) = channel();
        let mut setup = Setup::new().resource("bob", bob).on_event(move |event| drop(report.send(event)));
        setup.config.vote_timeout = Delay::exactly(TIMEOUT);
        setup.config.prepare_timeout = setup.config.vote_timeout;
        setup.config.resend_interval = Delay::exactly(Duration::from_millis(100));
        Self { transactions: setup.open(fixture.dir.path().join(store)).unwrap(), events }
    }

    /// Waits for a commit to fail, and returns what `read` finds in its error.
    pub(crate) fn failure<T>(&self, read: impl FnOnce(&Error) -> T) -> T {
        loop {
            if let Event::Failed { tx: Some(_), cause, .. } = self.events.recv_timeout(TIMEOUT).unwrap() {
                return read(cause.downcast_ref().unwrap());
            }
        }
    }

    fn await_end(&self, id: &BranchId) {
        wait("the end", || self.transactions.status(id.tx()).wait().unwrap() == Status::Unknown);
    }

    fn has_committed_new_work(&self) -> bool {
        self.transactions.run([("bob", String::new())]).wait().is_ok()
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        self.transactions.shutdown_now();
        let _ = self.transactions.join();
    }
}

/// Leaves a stopped coordinator whose commit of the entry 9 is due at the primary. `more` extends the connection string.
pub(crate) fn leave_due_commit(fixture: &Fixture, store: &str, more: &str) -> BranchId {
    let coordinator = Coordinator::start(fixture, store, CutOff(fixture.connect(more)));
    coordinator.transactions.run([("bob", "INSERT INTO entry VALUES (9)".to_owned())]).wait().unwrap();
    text(&mut fixture.admin(), "SELECT gid FROM pg_prepared_xacts ORDER BY prepared DESC").parse().unwrap()
}

pub(crate) fn a_reloaded_receipt_counts_as_sent(fixture: &mut Fixture) {
    let id = leave_due_commit(fixture, "sent", "");
    fixture.admin().batch_execute(&format!("COMMIT PREPARED '{id}'")).unwrap();
    Coordinator::start(fixture, "sent", fixture.connect("")).await_end(&id);
}

pub(crate) fn a_loss_is_reported_until_it_is_repaired(fixture: &mut Fixture) {
    let mut admin = fixture.admin();
    let id = leave_due_commit(fixture, "lost", "");
    admin.batch_execute(&format!("ROLLBACK PREPARED '{id}'")).unwrap();
    let coordinator = Coordinator::start(fixture, "lost", fixture.connect(""));
    assert!(coordinator.failure(|error| matches!(error, Error::Vanished(_))));

    let repair =
        format!("BEGIN; SET LOCAL ROLE bank; INSERT INTO entry VALUES (9); PREPARE TRANSACTION '{id}'");
    admin.batch_execute(&repair).unwrap();
    coordinator.await_end(&id);
    assert_eq!(entries(&mut admin), [9]);
}

pub(crate) fn another_server_is_refused_while_a_commit_is_due(fixture: &mut Fixture) {
    let other = fixture.other_server();
    let connect = |accepted_server| {
        let mut options = fixture.options("");
        options.config = other.database().parse().unwrap();
        options.accepted_server = accepted_server;
        Arc::new(Postgres::connect_with(options, NoTls, execute).unwrap())
    };
    let id = leave_due_commit(fixture, "moved", "");
    let mistaken = Coordinator::start(fixture, "moved", connect(None));
    let identity = mistaken.failure(|error| match error {
        Error::OtherServer { found, .. } => found.clone(),
        error => panic!("{error}"),
    });
    assert!(!mistaken.has_committed_new_work());
    drop(mistaken);
    Coordinator::start(fixture, "moved", fixture.connect("")).await_end(&id);
    assert_eq!(entries(&mut fixture.admin()), [9]);
    assert!(Coordinator::start(fixture, "moved", connect(None)).has_committed_new_work(), "nothing is due");

    let id = leave_due_commit(fixture, "replaced", "");
    let accepted = connect(Some(identity));
    let coordinator = Coordinator::start(fixture, "replaced", Arc::clone(&accepted));
    assert!(coordinator.failure(|error| matches!(error, Error::Vanished(_))));
    assert!(coordinator.has_committed_new_work());
    assert!(!accepted.resolve(&id.to_string(), Outcome::Commit).wait().unwrap());
    coordinator.await_end(&id);
}

pub(crate) fn a_server_may_deny_its_identifier(fixture: &mut Fixture) {
    let mut admin = fixture.admin();
    admin.batch_execute("REVOKE ALL ON FUNCTION pg_control_system FROM PUBLIC").unwrap();
    let id = leave_due_commit(fixture, "denied", "");
    Coordinator::start(fixture, "denied", fixture.connect("")).await_end(&id);
    admin.batch_execute("GRANT ALL ON FUNCTION pg_control_system TO PUBLIC").unwrap();
}

/// Prepares more shared branches than the pool opens sessions for them, so some reuse a session. An operator ends them, so
/// only their receipts show which have committed.
fn receipts_show_the_outcomes(fixture: &Fixture, database: &Database, first: u32) {
    let mut admin = fixture.admin();
    let work = "INSERT INTO entry VALUES (1)".to_owned();
    for (verb, number) in ["COMMIT"; 8].into_iter().chain(["ROLLBACK"]).zip(first..) {
        let id: BranchId = format!("quorate-00000000000000a7-s1-100-{number}").parse().unwrap();
        block_on(database.prepare(&id, &work)).unwrap();
        admin.batch_execute(&format!("{verb} PREPARED '{id}'")).unwrap();
        let result = block_on(database.commit(&id, &work));
        if verb == "COMMIT" { result.unwrap() } else { assert_fails(result, "by a failover") }
    }
}

pub(crate) fn each_branch_of_a_session_has_a_receipt(fixture: &mut Fixture) {
    let database = fixture.connect("");
    receipts_show_the_outcomes(fixture, &database, 10);

    // With the recovery that an earlier session has read, a committed branch would count as lost.
    fixture.primary.kill();
    fixture.primary.start().unwrap();
    wait("a new session", || database.transaction(async |_| Ok(())).wait().is_ok());
    receipts_show_the_outcomes(fixture, &database, 20);
}

pub(crate) fn a_server_may_deny_its_position(fixture: &mut Fixture) {
    let mut admin = fixture.admin();
    admin.batch_execute("REVOKE ALL ON FUNCTION pg_current_wal_insert_lsn FROM PUBLIC").unwrap();
    receipts_show_the_outcomes(fixture, &fixture.connect(""), 10);
    admin.batch_execute("GRANT ALL ON FUNCTION pg_current_wal_insert_lsn TO PUBLIC").unwrap();
}

pub(crate) fn a_new_store_reports_the_branch_of_a_lost_one(fixture: &mut Fixture) {
    let id = leave_due_commit(fixture, "without a volume", "");
    let (report, events) = channel();
    let mut setup = Setup::new()
        .resource("bob", CutOff(fixture.connect("")))
        .on_event(move |event| drop(report.send(event)));
    setup.config.vote_timeout = Delay::exactly(Duration::from_secs(2));
    setup.config.prepare_timeout = setup.config.vote_timeout;
    setup.scan_interval = Duration::from_millis(50);
    let _transactions = setup.open(fixture.dir.path().join("new")).unwrap();
    let event = events.recv_timeout(TIMEOUT).unwrap();
    assert!(matches!(&event, Event::ForeignBranch { branch, .. } if *branch == id), "{event}");
}
