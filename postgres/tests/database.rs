//! The resource against a real server: one that all cases share, because creating it is slow.
#![cfg(unix)]

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use quorate::driver::transactions::{BranchId, Outcome, Resource, ResourceError, Setup};
use quorate::retryable::Retryable;
use quorate::time::Delay;
use quorate_postgres::testing::{Installation, Server};
use quorate_postgres::tokio_postgres::{Client, NoTls};
use quorate_postgres::{Error, Options, Postgres, VoteNo};

/// The work is a statement. Its error is ignored if it begins with a comment.
#[allow(clippy::ptr_arg, reason = "the type of the work")]
async fn execute(client: &Client, _: &BranchId, statement: &String) -> Result<(), ResourceError> {
    let result = client.batch_execute(statement).await;
    if statement.starts_with("/*") { Ok(()) } else { Ok(result?) }
}

fn connect(server: &Server, more: &str) -> Result<Postgres<String>, Error> {
    let mut options = Options::new(format!("{} {more}", server.database()).parse()?);
    options.timeout = Duration::from_secs(120);
    Postgres::connect_with(options, NoTls, execute)
}

fn text(database: &Postgres<String>, query: &'static str) -> String {
    database.transaction(async move |client| Ok(client.query_one(query, &[]).await?.get(0))).wait().unwrap()
}

fn admin(server: &Server, statement: &str) {
    server.connect().unwrap().batch_execute(statement).unwrap();
}

fn prepared(server: &Server) -> Vec<String> {
    let rows = server.connect().unwrap().query("SELECT gid FROM pg_prepared_xacts ORDER BY gid", &[]);
    rows.unwrap().iter().map(|row| row.get(0)).collect()
}

fn wait(what: &str, mut happens: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !happens() {
        assert!(begun.elapsed() < Duration::from_secs(120), "timeout while waiting for {what}");
        thread::sleep(Duration::from_millis(30));
    }
}

fn block_on<T>(call: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(call)
}

fn branch(number: u64) -> BranchId {
    format!("quorate-00000000000000a7-1-1-{number}").parse().unwrap()
}

#[test]
fn a_database_is_a_resource() {
    let Some(installation) = Installation::for_test() else { return };
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o711)).unwrap();
    let mut server = Server::create(&installation, &dir.path().join("server")).unwrap();
    admin(&server, "CREATE DATABASE other");
    two_databases_of_one_server_commit_together(&server, dir.path());
    a_function_can_vote_no(&server, dir.path());
    a_branch_that_ends_its_transaction_is_not_retried(&server, dir.path());
    statements_that_break_their_transaction_are_not_prepared(&server);
    errors_name_their_cause(&server);
    options_are_kept_and_commits_are_synchronous(&server);
    sessions_have_a_name(&server);
    a_call_that_hangs_times_out(&server);
    a_transaction_that_vanished_is_not_taken_for_committed(&server);
    a_prepared_transaction_survives_a_killed_server(&mut server);
    a_server_that_cannot_prepare_is_refused(&mut server);
}

/// With more hosts than addresses, `tokio_postgres` opens no socket even if the check is missing.
#[test]
fn every_constructor_rejects_plain_text_to_another_host() {
    let text = "host=a,b hostaddr=192.0.2.1";
    let options = || Options::new(text.parse().unwrap());
    for result in [
        Postgres::open(text, execute),
        Postgres::connect(text, execute),
        Postgres::open_with(options(), NoTls, execute),
        Postgres::connect_with(options(), NoTls, execute),
    ] {
        let error = result.unwrap_err();
        assert!(matches!(error, Error::PlainText) && !error.is_unavailable(), "{error}");
        assert!(["open_with", "sslmode=disable"].iter().all(|remedy| error.to_string().contains(remedy)));
    }
}

fn two_databases_of_one_server_commit_together(server: &Server, dir: &Path) {
    let [a, b] = ["", "dbname=other"].map(|more| std::sync::Arc::new(connect(server, more).unwrap()));
    for database in [&a, &b] {
        let create =
            "CREATE TABLE account AS SELECT 100 AS balance; ALTER TABLE account ADD CHECK (balance >= 0)";
        database.transaction(async move |client| Ok(client.batch_execute(create).await?)).wait().unwrap();
    }
    let mut setup = Setup::new().resource("a", a.clone()).resource("b", b.clone());
    setup.config.vote_timeout = Delay::exactly(Duration::from_secs(120));
    setup.config.prepare_timeout = setup.config.vote_timeout;
    let transactions = setup.open(dir.join("coordinator")).unwrap();
    let add = |amount: i32| format!("UPDATE account SET balance = balance + {amount}");
    let transfer = || transactions.run([("a", add(-60)), ("b", add(60))]).wait();
    transfer().unwrap();
    let error = transfer().unwrap_err().to_string();
    assert!(
        error.contains("\"a\" did not prepare") && error.contains("violates check constraint"),
        "{error}"
    );
    assert_eq!([&a, &b].map(|database| text(database, "SELECT balance::text FROM account")), ["40", "160"]);
    assert_eq!(prepared(server), [""; 0]);

    block_on(b.prepare(&branch(1), &add(1))).unwrap();
    let list = |database: &Postgres<String>, prefix| block_on(database.prepared(prefix)).unwrap().len();
    assert_eq!(
        [list(&a, "quorate-"), list(&b, "quorate-"), list(&b, "quorate_"), list(&b, "%")],
        [0, 1, 0, 0]
    );
    (0..2).for_each(|_| block_on(b.abort(&branch(1))).unwrap());
    assert_eq!(prepared(server), [""; 0]);
}

fn a_function_can_vote_no(server: &Server, dir: &Path) {
    let refuse = async |client: &Client, _: &BranchId, is_final: &i64| -> Result<(), ResourceError> {
        client.batch_execute("UPDATE account SET balance = 0").await?;
        Err(if *is_final == 1 { VoteNo.into() } else { "try again".into() })
    };
    let mut setup = Setup::new().resource("a", Postgres::connect(&server.database(), refuse).unwrap());
    setup.config.vote_timeout = Delay::exactly(Duration::from_secs(120));
    setup.config.prepare_timeout = setup.config.vote_timeout;
    let transactions = setup.open(dir.join("refusing")).unwrap();
    let [transient, refusal] = [0, 1].map(|is_final| transactions.run([("a", is_final)]).wait().unwrap_err());
    assert!(transient.may_retry(false), "{transient}");
    assert!(!refusal.may_retry(false) && refusal.to_string().contains("\"a\" voted no"), "{refusal}");

    // No abort follows a vote of no, so the lock must be free already.
    let balance = text(&connect(server, "").unwrap(), "SELECT balance::text FROM account FOR UPDATE NOWAIT");
    assert_eq!((balance.as_str(), prepared(server).len()), ("40", 0));
}

fn a_branch_that_ends_its_transaction_is_not_retried(server: &Server, dir: &Path) {
    let mut setup = Setup::new().resource("a", connect(server, "").unwrap());
    setup.config.vote_timeout = Delay::exactly(Duration::from_secs(120));
    setup.config.prepare_timeout = setup.config.vote_timeout;
    let transactions = setup.open(dir.join("ending")).unwrap();
    let run = |statement: &str| transactions.run([("a", statement.to_owned())]).wait();
    for statement in ["BEGIN; COMMIT", "ROLLBACK", "COMMIT; SELECT 1 / 0", "COMMIT; BEGIN; SELECT 1 / 0"] {
        let error = run(statement).unwrap_err();
        assert!(error.may_have_run() && !error.is_transient(), "{statement}: {error}");

        // Neither that commit nor a regular one marks a later branch on the connection.
        assert!(run("SELECT 1 / 0").unwrap_err().may_retry(false), "after {statement}");
        run("SAVEPOINT a; ROLLBACK TO a; SAVEPOINT b").unwrap();
        assert!(run("SELECT 1 / 0").unwrap_err().may_retry(false));
    }
}

fn statements_that_break_their_transaction_are_not_prepared(server: &Server) {
    let database = connect(server, "").unwrap();
    for (statement, expected) in
        [("/**/ SELECT 1 / 0", "transaction is aborted"), ("ROLLBACK", "remove COMMIT")]
    {
        let error = block_on(database.prepare(&branch(2), &statement.to_owned())).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let panicked = database.transaction::<()>(async |_| panic!("a bug in the statements")).wait();
    assert!(matches!(panicked, Err(Error::Interrupted)));
    assert_eq!((text(&database, "SELECT 'works'").as_str(), prepared(server).len()), ("works", 0));
}

fn errors_name_their_cause(server: &Server) {
    admin(server, "CREATE USER guarded PASSWORD 'secret'");
    let rules: String = server.connect().unwrap().query_one("SHOW hba_file", &[]).unwrap().get(0);
    fs::write(rules, "local all guarded scram-sha-256\nlocal all all trust\n").unwrap();
    admin(server, "SELECT pg_reload_conf()");
    wait("the new rules", || connect(server, "user=guarded").is_err());
    for (more, expected) in [
        ("user=guarded", "password missing"),
        ("user=guarded password=wrong", "password authentication failed"),
        ("dbname=missing", "\"missing\" does not exist"),
        ("colour=red", "unknown option `colour`"),
    ] {
        let error = connect(server, more).unwrap_err();
        assert!(error.to_string().contains(expected) && !error.is_unavailable(), "{error}");
    }
    connect(server, "user=guarded password=secret").unwrap();
}

fn options_are_kept_and_commits_are_synchronous(server: &Server) {
    let settings =
        "SELECT concat_ws(' ', current_setting('search_path'), current_setting('synchronous_commit'),
        current_setting('statement_timeout'))";
    for (options, expected) in [
        ("-c search_path=mine -c synchronous_commit=off", "mine on 2min"),
        (
            "-c search_path=mine -c synchronous_commit=remote_apply -c statement_timeout=1h",
            "mine remote_apply 1h",
        ),
    ] {
        assert_eq!(text(&connect(server, &format!("options='{options}'")).unwrap(), settings), expected);
    }
}

fn sessions_have_a_name(server: &Server) {
    for (more, name) in
        [("", "quorate"), ("application_name=mine", "mine"), ("options='-c application_name=mine'", "mine")]
    {
        assert_eq!(text(&connect(server, more).unwrap(), "SHOW application_name"), name);
    }
}

fn a_call_that_hangs_times_out(server: &Server) {
    let mut options = Options::new(server.database().parse().unwrap());
    (options.connections, options.timeout) = (1, Duration::from_millis(500));
    let mut connected = None;
    wait("a connection in time", || {
        connected = Postgres::connect_with(options.clone(), NoTls, execute).ok();
        connected.is_some()
    });
    let database = connected.unwrap();
    let hanging = database.transaction::<()>(async |_| std::future::pending().await);
    assert!(matches!(hanging.wait(), Err(Error::Timeout(_))));
    wait("the connection to be replaced", || database.transaction(async |_| Ok(())).wait().is_ok());
}

fn a_transaction_that_vanished_is_not_taken_for_committed(server: &Server) {
    let (database, work) = (connect(server, "").unwrap(), "SELECT 1".to_owned());
    block_on(database.prepare(&branch(3), &work)).unwrap();
    admin(server, &format!("ROLLBACK PREPARED '{}'", branch(3)));
    for _ in 0..2 {
        assert!(block_on(database.commit(&branch(3), &work)).unwrap_err().to_string().contains("is gone"));
    }
    admin(server, r"BEGIN; PREPARE TRANSACTION 'it''s a \ name'");
    assert!(database.resolve(r"it's a \ name", Outcome::Abort).wait().unwrap());
}

fn a_prepared_transaction_survives_a_killed_server(server: &mut Server) {
    let (database, work) = (connect(server, "").unwrap(), "UPDATE account SET balance = 7".to_owned());
    block_on(database.prepare(&branch(4), &work)).unwrap();
    server.kill();
    assert!(connect(server, "").unwrap_err().is_unavailable());
    server.start().unwrap();
    wait("the commit", || block_on(database.commit(&branch(4), &work)).is_ok());
    block_on(database.commit(&branch(4), &work)).unwrap();
    assert_eq!(text(&database, "SELECT balance::text FROM account"), "7");
}

fn a_server_that_cannot_prepare_is_refused(server: &mut Server) {
    admin(server, "ALTER SYSTEM SET max_prepared_transactions = 0");
    admin(server, "CHECKPOINT");
    server.kill();
    server.start().unwrap();
    assert!(matches!(connect(server, ""), Err(Error::PreparingDisabled)));
}
