//! A call finds its session as the connection started it, whatever earlier calls or the server's configuration did.

use quorate_postgres::Postgres;
use quorate_postgres::tokio_postgres::NoTls;

use crate::fixture::{Database, Fixture, assert_fails, commit, execute, prepare, text, wait};
use crate::standby::UNCONFIRMED;

/// Everything that a call could have left in its session, and the settings that the session must keep.
const STATE: &str = "SELECT concat_ws(' ', current_setting('search_path'), current_setting('work_mem'),
    current_setting('statement_timeout'), nullif(current_setting('app.tenant', true), ''), to_regclass('scratch'),
    (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'),
    (SELECT count(*) FROM pg_cursors WHERE is_holdable), (SELECT count(*) FROM pg_listening_channels()))";

const SETTINGS: &str = "SET search_path = acme, public; SET work_mem = '9MB'; SET statement_timeout = 0;
    SELECT set_config('app.tenant', 'acme', false), pg_advisory_lock(7)";

/// PostgreSQL refuses to prepare a transaction that has done any of this.
const OBJECTS: &str = "CREATE TEMP TABLE scratch (); DECLARE rest CURSOR WITH HOLD FOR SELECT 1; LISTEN news";

fn run(database: &Database, statements: String) -> bool {
    database.transaction(async move |client| Ok(client.batch_execute(&statements).await?)).wait().is_ok()
}

pub(crate) fn nothing_outlasts_its_call(fixture: &mut Fixture) {
    let mut options = fixture.options("options='-c work_mem=7MB'");
    options.connections = 1;
    let database = Postgres::connect_with(options, NoTls, execute).unwrap();
    let assert_clean = |after: &str| {
        // The pool may have a second session, for commits, and the two change places.
        for _ in 0..2 {
            let state = database
                .transaction(async |client| Ok(client.query_one(STATE, &[]).await?.get::<_, String>(0)));
            assert_eq!(state.wait().unwrap(), r#""$user", public 7MB 2min 0 0 0"#, "after {after}");
        }
    };
    assert_clean("the start");
    prepare(&database, 1, SETTINGS).unwrap();
    assert_clean("a prepare");
    commit(&database, 1).unwrap();
    prepare(&database, 2, &format!("{SETTINGS}; SELECT 1 / 0")).unwrap_err();
    assert_clean("a rollback");
    assert!(run(&database, format!("{SETTINGS}; {OBJECTS}")));
    assert_clean("an ordinary transaction");
    assert!(!run(&database, format!("{SETTINGS}; {OBJECTS}; COMMIT")));
    assert_clean("a commit by the statements");

    let sequence = "CREATE SEQUENCE cached CACHE 1000; GRANT ALL ON cached TO bank";
    fixture.admin().batch_execute(sequence).unwrap();
    assert!((0..6).all(|_| run(&database, "SELECT 1 / (nextval('cached') < 2000)::int".to_owned())));

    // The first call on each session prepares the statement, and the others rely on it.
    let prepared = (0..6).filter(|_| run(&database, "PREPARE kept AS SELECT 1".to_owned())).count();
    assert!((1..=2).contains(&prepared), "{prepared}");
}

/// Changes the server's `synchronous_commit`, and changes it back when it is dropped.
struct Reload<'a>(&'a Fixture);

impl Reload<'_> {
    fn to(&self, level: &str) {
        let mut admin = self.0.admin();
        admin.batch_execute(&format!("ALTER SYSTEM SET synchronous_commit = '{level}'")).unwrap();
        admin.batch_execute("SELECT pg_reload_conf()").unwrap();
        let configured = "SELECT reset_val FROM pg_settings WHERE name = 'synchronous_commit'";
        wait("the reload", || text(&mut self.0.admin(), configured) == level);
    }
}

impl Drop for Reload<'_> {
    fn drop(&mut self) {
        self.to("on");
    }
}

/// Connects at the level `first`, and checks that each kind of call waits for the standby after a reload to `then`.
fn assert_waits_after_reload(fixture: &Fixture, first: &str, then: &str) {
    fixture.reset();
    let reload = Reload(fixture);
    reload.to(first);
    // A failed call may close its session, so each call gets a pool of its own.
    let [committing, preparing] = [(); 2].map(|()| fixture.connect(""));
    prepare(&committing, 1, "").unwrap();
    prepare(&preparing, 2, "").unwrap();
    commit(&preparing, 2).unwrap();
    reload.to(then);
    fixture.standby.stop();
    assert_fails(fixture.cancelling(|| commit(&committing, 1)), UNCONFIRMED);
    // The second call needs a new connection.
    for number in [3, 4] {
        assert_fails(fixture.cancelling(|| prepare(&preparing, number, "")), UNCONFIRMED);
        let others =
            "SELECT count(pg_terminate_backend(pid, 10000)) FROM pg_stat_activity WHERE usename = 'bank'";
        text(&mut fixture.admin(), others);
        wait("a new connection", || run(&preparing, String::new()));
    }
}

pub(crate) fn a_reload_lowers_no_level(fixture: &mut Fixture) {
    for level in ["off", "local"] {
        assert_waits_after_reload(fixture, "on", level);
    }
}

pub(crate) fn a_reload_can_raise_the_level(fixture: &mut Fixture) {
    assert_waits_after_reload(fixture, "local", "on");
}
