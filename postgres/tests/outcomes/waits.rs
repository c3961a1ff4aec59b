//! Calls that wait at the server.

use std::thread;

use quorate::driver::transactions::BranchId;
use quorate_postgres::tokio_postgres::{Client, NoTls};
use quorate_postgres::{Error, Postgres};

use crate::fixture::{Fixture, TIMEOUT, commit, entries, execute, prepare, text, wait};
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

/// Of two connections, one may wait for a lock. Two further prepares may queue.
pub(crate) fn a_lock_stops_only_the_branches_that_need_it(fixture: &mut Fixture) {
    for hides_errors in [false, true] {
        fixture.reset();
        let apply = async move |client: &Client, id: &BranchId, work: &String| {
            execute(client, id, work)
                .await
                .map_err(|error| if hides_errors { "hidden".into() } else { error })
        };
        let mut options = fixture.options("");
        options.connections = 2;
        let database = &Postgres::connect_with(options, NoTls, apply).unwrap();
        let run = |number, first| prepare(database, number, first).and_then(|()| commit(database, number));
        prepare(database, 1, LOCK).unwrap();
        thread::scope(|scope| {
            let waiting = [2, 3, 4, 5].map(|number| scope.spawn(move || run(number, LOCK)));
            wait("the queue to overflow", || waiting.iter().any(|it| it.is_finished()));
            run(6, "").unwrap();
            commit(database, 1).unwrap();
        });
        assert_eq!(entries(&mut fixture.admin()).len(), 5, "all but one have committed, each once");
    }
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
