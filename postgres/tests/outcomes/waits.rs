//! Calls that wait at the server.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use quorate::driver::transactions::{Setup, Transactions};
use quorate::time::Delay;
use quorate_postgres::tokio_postgres::NoTls;
use quorate_postgres::{Error, Postgres};

use crate::fixture::{Fixture, TIMEOUT, abort, assert_fails, commit, entries, execute, prepare, text, wait};
use crate::silence::impatient;

const LOCK: &str = "SELECT pg_advisory_xact_lock(7)";

pub(crate) fn a_call_that_times_out_leaves_no_session(fixture: &mut Fixture) {
    let ignores_cancels = "DO $$ BEGIN LOOP BEGIN PERFORM pg_sleep(600); EXCEPTION WHEN query_canceled THEN END; END LOOP; END $$";
    let waits_for_standby = "INSERT INTO entry VALUES (1)";
    let mut options = fixture.options("application_name=late options='-c statement_timeout=1h'");
    options.connections = 1;
    let database = impatient(options);
    let mut admin = fixture.admin();
    fixture.standby.stop();
    for statement in ["SELECT pg_sleep(600)", ignores_cancels, waits_for_standby] {
        let call = database.transaction(async move |client| Ok(client.batch_execute(statement).await?));
        assert!(matches!(call.wait(), Err(Error::Timeout(_))), "{statement}");
        wait("a free place", || database.transaction(async |_| Ok(())).wait().is_ok());
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'late' AND wait_event IN ('PgSleep', 'SyncRep')";
        wait("the end of the session", || text(&mut admin, waiting) == "0");
    }
}

/// A coordinator whose timeouts never expire. Only `alice` has the given number of connections.
fn coordinator(fixture: &Fixture, store: &str, connections: usize) -> Transactions<String> {
    let mut options = fixture.options("");
    options.connections = connections;
    // The limit must also pass through an `Arc`.
    let alice = Arc::new(Postgres::connect_with(options, NoTls, execute).unwrap());
    let mut setup = Setup::new().resource("alice", alice);
    for name in ["bob", "carol"] {
        setup = setup.resource(name, fixture.connect(""));
    }
    setup.config.vote_timeout = Delay::exactly(TIMEOUT);
    setup.config.prepare_timeout = setup.config.vote_timeout;
    setup.open(fixture.dir.path().join(store)).unwrap()
}

fn lock_waits(fixture: &Fixture) -> usize {
    text(&mut fixture.admin(), "SELECT count(*) FROM pg_locks WHERE NOT granted").parse().unwrap()
}

/// As many triggers do, the statements catch each error. They also count their runs in a sequence, which no rollback undoes.
pub(crate) fn a_branch_that_meets_a_lock_runs_once_and_whole(fixture: &mut Fixture) {
    let forgiving =
        "SELECT nextval('runs'); DO $$ BEGIN PERFORM pg_advisory_xact_lock(7); INSERT INTO entry VALUES (0);
        EXCEPTION WHEN OTHERS THEN RAISE WARNING 'not counted'; END $$";
    let mut admin = fixture.admin();
    admin.batch_execute("CREATE SEQUENCE runs; GRANT ALL ON runs TO bank").unwrap();
    let database = &fixture.connect("");
    prepare(database, 1, LOCK).unwrap();
    let run = |number| prepare(database, number, forgiving).and_then(|()| commit(database, number));
    thread::scope(|scope| {
        let branches = Vec::from_iter((2..10).map(|number| scope.spawn(move || run(number).unwrap())));
        let finished = || branches.iter().filter(|it| it.is_finished()).count();
        wait("all to meet the lock", || lock_waits(fixture) + finished() >= branches.len());
        thread::sleep(Duration::from_millis(500));
        abort(database, 1).unwrap();
    });
    assert_eq!(entries(&mut admin).iter().filter(|number| **number == 0).count(), 8);
    assert_eq!(text(&mut admin, "SELECT last_value FROM runs"), "8");
}

pub(crate) fn a_branch_has_the_lock_timeout_of_its_user(fixture: &mut Fixture) {
    let database = fixture.connect("options='-c lock_timeout=200'");
    prepare(&database, 1, LOCK).unwrap();
    assert_fails(prepare(&database, 2, LOCK), "lock timeout");
}

pub(crate) fn a_stalled_class_leaves_connections_to_others(fixture: &mut Fixture) {
    let stalling = format!("SET LOCAL lock_timeout = '1h'; {LOCK}; INSERT INTO entry VALUES (0)");
    for (connections, share) in [(2, 1), (8, 6)] {
        fixture.reset();
        let transactions = coordinator(fixture, &format!("stalled-{connections}"), connections);
        let run = |work: &str, other| transactions.run([("alice", work.to_owned()), (other, String::new())]);
        let holder = fixture.connect("");
        prepare(&holder, 1, LOCK).unwrap();
        let stalled = [(); 16].map(|()| run(&stalling, "bob"));
        wait("the class to stall", || lock_waits(fixture) >= share);
        run("", "carol").wait_timeout(TIMEOUT / 8).expect("a free connection").unwrap();
        assert_eq!(lock_waits(fixture), share);

        abort(&holder, 1).unwrap();
        for reply in stalled {
            reply.wait().unwrap();
        }
        assert_eq!(entries(&mut fixture.admin()).len(), 16);
    }
}

pub(crate) fn a_migration_of_two_seconds_aborts_nothing(fixture: &mut Fixture) {
    let transactions = coordinator(fixture, "migration", 8);
    let mut admin = fixture.admin();
    admin.batch_execute("BEGIN; LOCK entry").unwrap();
    let transfer = ["alice", "bob"].map(|name| (name, "INSERT INTO entry VALUES (0)".to_owned()));
    let replies = [(); 32].map(|()| transactions.run(transfer.clone()));
    wait("a branch to meet the lock", || lock_waits(fixture) > 0);
    thread::sleep(Duration::from_secs(2));
    admin.batch_execute("COMMIT").unwrap();
    for reply in replies {
        reply.wait().unwrap();
    }
    assert_eq!(entries(&mut admin).len(), 64);
}

pub(crate) fn ordinary_transactions_leave_room_for_branches(fixture: &mut Fixture) {
    let mut options = fixture.options("");
    options.connections = 4;
    options.timeout = TIMEOUT / 4;
    let database = &Postgres::connect_with(options, NoTls, execute).unwrap();
    prepare(database, 1, LOCK).unwrap();
    let waiting =
        [(); 8].map(|()| database.transaction(async |client| Ok(client.batch_execute(LOCK).await?)));
    prepare(database, 2, "").unwrap();
    commit(database, 2).unwrap();
    commit(database, 1).unwrap();
    for call in waiting {
        call.wait().unwrap();
    }
}

pub(crate) fn commits_have_a_session_on_a_full_server(fixture: &mut Fixture) {
    let mut admin = fixture.admin();
    admin.batch_execute("CREATE USER crowded; GRANT ALL ON entry TO crowded").unwrap();
    let database = &fixture.connect("user=crowded");
    prepare(database, 1, LOCK).unwrap();
    for number in 2..=4 {
        prepare(database, number, "").unwrap();
    }

    // The server admits no further session. Work takes those that it can get, and waits for the first branch.
    admin.batch_execute("ALTER USER crowded CONNECTION LIMIT 0").unwrap();
    let waiting =
        [(); 4].map(|()| database.transaction(async |client| Ok(client.batch_execute(LOCK).await?)));
    wait("work to meet the lock", || lock_waits(fixture) > 0);

    // The commit that has the session waits for the standby, so the others must queue for it.
    fixture.standby.stop();
    thread::scope(|scope| {
        let commits = [2, 3, 4].map(|number| scope.spawn(move || commit(database, number)));
        wait("a commit", || fixture.waiting() > 0 || commits.iter().any(|commit| commit.is_finished()));
        fixture.standby.start();
        for commit in commits {
            commit.join().unwrap().unwrap();
        }
    });
    commit(database, 1).unwrap();
    assert_eq!(entries(&mut admin), [1, 2, 3, 4]);
    assert!(waiting.map(|call| call.wait().is_ok()).contains(&true));
}

pub(crate) fn work_uses_the_only_session_between_branches(fixture: &mut Fixture) {
    let mut admin = fixture.admin();
    admin.batch_execute("CREATE USER confined; GRANT ALL ON entry TO confined").unwrap();
    let database = &fixture.connect("user=confined");
    // The pool has one idle session, and the server admits no other.
    admin.batch_execute("ALTER USER confined CONNECTION LIMIT 0").unwrap();
    for number in 1..=3 {
        prepare(database, number, LOCK).unwrap();
        // The commit needs the session, so work that would wait for the branch's lock must not get it.
        assert_fails(prepare(database, 100 + number, LOCK), "too many connections");
        commit(database, number).unwrap();
    }
    assert_eq!(entries(&mut admin), [1, 2, 3]);
}
