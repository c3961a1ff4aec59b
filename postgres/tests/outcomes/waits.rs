//! Calls that wait at the server.

use quorate_postgres::Error;

use crate::fixture::{Fixture, text, wait};
use crate::silence::impatient;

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
