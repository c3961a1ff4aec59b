//! One end of a connection is silent, and does not close it.

use std::os::unix::net::UnixListener;
use std::sync::mpsc;
use std::time::Duration;

use postgres::NoTls;
use quorate_postgres::{Options, Postgres};

use crate::fixture::{Database, Fixture, execute, text, wait};

/// Connects with a short timeout, which a loaded machine may miss a few times.
pub(crate) fn impatient(mut options: Options) -> Database {
    options.timeout = Duration::from_secs(1);
    let mut database = None;
    wait("a connection", || {
        database = Postgres::connect_with(options.clone(), NoTls, execute).ok();
        database.is_some()
    });
    database.unwrap()
}

pub(crate) fn a_frozen_coordinator_loses_its_locks(fixture: &mut Fixture) {
    let database = impatient(fixture.options(""));
    let mut frozen = None;
    wait("the lock", || {
        let (locked, has_locked) = mpsc::channel();
        let (thaw, thawed) = mpsc::channel::<()>();
        let call = database.transaction(async move |client| {
            client.batch_execute("LOCK entry").await?;
            locked.send(())?;
            // This blocks the thread of the pool, and so its timeouts too.
            Ok(thawed.recv()?)
        });
        frozen = Some((call, thaw));
        has_locked.recv().is_ok()
    });

    wait("the release of the lock", || {
        fixture.admin().batch_execute("BEGIN; LOCK entry NOWAIT; END").is_ok()
    });
    let (call, thaw) = frozen.unwrap();
    thaw.send(()).unwrap();
    assert!(call.wait().is_err());
}

pub(crate) fn a_silent_host_does_not_hide_the_primary(fixture: &mut Fixture) {
    let silent = tempfile::tempdir().unwrap();
    let _listener = UnixListener::bind(silent.path().join(".s.PGSQL.5432")).unwrap();
    let hosts = format!("host={} {}", silent.path().display(), fixture.primary.database());
    let database =
        impatient(Options::new(format!("{hosts} target_session_attrs=read-write").parse().unwrap()));
    let write = || database.transaction(async |client| Ok(client.batch_execute("DELETE FROM entry").await?));
    wait("a write at the primary", || write().wait().is_ok());
}

pub(crate) fn an_idle_pool_closes_its_connections(fixture: &mut Fixture) {
    let database = impatient(fixture.options("application_name=deposed"));
    let mut admin = fixture.admin();
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'deposed'";
    wait("the end of the sessions", || text(&mut admin, sessions) == "0");
    wait("a new session", || database.transaction(async |_| Ok(())).wait().is_ok());
}
