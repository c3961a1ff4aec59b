//! While the synchronous standby is down, nothing counts as durable.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use quorate::events::EventId;
use quorate::events::inbox::{InboxKey, handle_once};
use quorate::events::outbox::Outbox;
use quorate_postgres::Postgres;
use quorate_postgres::outbox::{PostgresInbox, PostgresOutbox, SCHEMA};
use quorate_postgres::tokio_postgres::{self, Client, NoTls, Transaction};

use crate::fixture::{Fixture, abort, assert_fails, block_on, commit, entries, execute, prepare, wait};

pub(crate) const UNCONFIRMED: &str = "standby has not confirmed";

pub(crate) fn a_cancelled_wait_is_no_commit(fixture: &mut Fixture) {
    // This setting hides the server's warning, and the branch tries to weaken the later calls of its session.
    let database = fixture.connect("options='-c client_min_messages=error'");
    prepare(&database, 1, "SET synchronous_commit = local; SET client_min_messages = error").unwrap();
    fixture.standby.stop();
    assert_fails(fixture.cancelling(|| commit(&database, 1)), UNCONFIRMED);

    // The branch is missing now, for this value and for that of a restarted coordinator.
    assert_eq!(entries(&mut fixture.admin()), [1]);
    let restarted = fixture.connect("");
    for database in [&database, &restarted] {
        assert_fails(fixture.cancelling(|| commit(database, 1)), UNCONFIRMED);
    }
    fixture.standby.start();
    for database in [&database, &restarted] {
        commit(database, 1).unwrap();
    }
}

pub(crate) fn a_hidden_setting_hides_no_cancelled_wait(fixture: &mut Fixture) {
    let database = fixture.connect("");
    prepare(&database, 1, "SET client_min_messages = error; SET LOCAL client_min_messages = notice").unwrap();
    fixture.standby.stop();
    assert_fails(fixture.cancelling(|| commit(&database, 1)), UNCONFIRMED);
}

pub(crate) fn a_wait_that_a_restart_ends_is_no_commit(fixture: &mut Fixture) {
    let database = fixture.connect("");
    // The second round prepares at a server that has recovered from a crash before.
    for number in [1, 2] {
        prepare(&database, number, "").unwrap();
        fixture.standby.stop();
        thread::scope(|scope| {
            let first = scope.spawn(|| commit(&database, number));
            wait("the commit to wait", || fixture.waiting() == 1);
            fixture.primary.kill();
            first.join().unwrap().unwrap_err();
        });
        fixture.primary.start().unwrap();
        assert_fails(fixture.cancelling(|| commit(&database, number)), UNCONFIRMED);
        fixture.standby.start();
        commit(&database, number).unwrap();
    }
    assert_eq!(entries(&mut fixture.admin()), [1, 2]);
}

pub(crate) fn a_cancelled_wait_is_no_vote(fixture: &mut Fixture) {
    fixture.standby.stop();
    let variants = [
        ("", ""),
        ("", "SET LOCAL synchronous_commit = off"),
        ("", "SET LOCAL client_min_messages = error"),
        ("options='-c synchronous_commit=off'", "SET LOCAL synchronous_commit = local"),
        // A branch may ask for more than the session does.
        ("options='-c synchronous_commit=local'", "SET LOCAL synchronous_commit = on"),
    ];
    for ((more, first), number) in variants.into_iter().zip(1..) {
        let database = fixture.connect(more);
        assert_fails(fixture.cancelling(|| prepare(&database, number, first)), UNCONFIRMED);
    }
}

pub(crate) fn a_cancelled_wait_is_no_rollback(fixture: &mut Fixture) {
    let database = fixture.connect("");
    prepare(&database, 1, "").unwrap();
    fixture.standby.stop();
    for _ in 0..2 {
        assert_fails(fixture.cancelling(|| abort(&database, 1)), UNCONFIRMED);
    }
    fixture.standby.start();
    abort(&database, 1).unwrap();
}

pub(crate) fn a_cancelled_wait_fails_an_ordinary_transaction(fixture: &mut Fixture) {
    let database = fixture.connect("");
    let run = |statement: &'static str| {
        let call = database.transaction(async move |client| Ok(client.batch_execute(statement).await?));
        Ok(fixture.cancelling(|| call.wait())?)
    };
    fixture.standby.stop();
    assert_fails(run("INSERT INTO entry VALUES (1)"), UNCONFIRMED);
    // A retry that finds the row waits for the standby if it locks that row. A plain read does not wait.
    assert_fails(run("SELECT FROM entry FOR KEY SHARE"), UNCONFIRMED);
    run("SELECT FROM entry").unwrap();
}

/// The server does not notice that the client of a waiting session has left. Retries must not use up its connections.
pub(crate) fn a_retry_leaves_no_session_waiting(fixture: &mut Fixture) {
    let mut options = fixture.options("options='-c statement_timeout=1h'");
    options.timeout = Duration::from_secs(1);
    let mut connected = None;
    wait("a connection in time", || {
        connected = Postgres::connect_with(options.clone(), NoTls, execute).ok();
        connected.is_some()
    });
    let database = connected.unwrap();
    fixture.standby.stop();
    let has_waited = AtomicBool::new(false);
    thread::scope(|scope| {
        let retries = scope.spawn(|| {
            wait("a retry to wait", || {
                commit(&database, 1).unwrap_err();
                has_waited.load(SeqCst)
            });
        });
        wait("a retry to wait", || retries.is_finished() || fixture.waiting() > 0);
        has_waited.store(true, SeqCst);
    });
    wait("the sessions to end", || fixture.waiting() == 0);
}

pub(crate) fn the_relay_reads_only_replicated_rows(fixture: &mut Fixture) {
    fixture.admin().batch_execute(SCHEMA).unwrap();
    fixture.standby.stop();
    fixture.admin().batch_execute("SELECT quorate_enqueue('key', 'kind', '')").unwrap();
    let unsent = async |client: &mut Client| PostgresOutbox::new(client).unsent(10).await.unwrap();
    assert_eq!(after_the_standby_returns(fixture, unsent).len(), 1);
}

pub(crate) fn a_new_message_waits_for_the_standby(fixture: &mut Fixture) {
    fixture.admin().batch_execute(SCHEMA).unwrap();
    fixture.standby.stop();
    let first = async |client: &mut Client| handle(client.transaction().await.unwrap(), 6).await;
    assert_eq!(after_the_standby_returns(fixture, first), Some(()));
    assert_eq!(entries(&mut fixture.admin()), [6]);
}

pub(crate) fn a_duplicate_waits_for_the_standby(fixture: &mut Fixture) {
    handle_at_the_primary_alone(fixture, 7);
    let again = async |client: &mut Client| {
        let transaction = client.transaction().await.unwrap();
        // The wait needs a commit, which must not include this.
        transaction.batch_execute("INSERT INTO entry VALUES (1)").await.unwrap();
        handle(transaction, 7).await
    };
    assert_eq!(after_the_standby_returns(fixture, again), None);
    assert_eq!(entries(&mut fixture.admin()), [7]);
}

pub(crate) fn a_duplicate_in_a_savepoint_delays_the_outer_commit(fixture: &mut Fixture) {
    // In the second round, the duplicate is the only reason for the outer commit to wait.
    for (id, before) in [(8, "INSERT INTO entry VALUES (1)"), (9, "")] {
        handle_at_the_primary_alone(fixture, id);
        after_the_standby_returns(fixture, async |client: &mut Client| {
            let mut outer = client.transaction().await.unwrap();
            outer.batch_execute(&format!("SET LOCAL synchronous_commit = on; {before}")).await.unwrap();
            assert_eq!(handle(outer.transaction().await.unwrap(), id).await, None);
            outer.commit().await.unwrap();
        });
    }
    assert_eq!(entries(&mut fixture.admin()), [1, 8, 9]);
}

/// Handles the message `id`, whose effect is the entry of that number.
async fn handle(transaction: Transaction<'_>, id: u128) -> Option<()> {
    let key = InboxKey::new("mail", "shop", EventId(id));
    let effect = format!("INSERT INTO entry VALUES ({id})");
    let handler = async |inbox: &mut PostgresInbox<'_>| inbox.transaction().batch_execute(&effect).await;
    handle_once(PostgresInbox::new(transaction), &key, handler).await.unwrap()
}

/// Stops the standby, and leaves what a consumer leaves if a restart interrupts the wait of its commit.
fn handle_at_the_primary_alone(fixture: &Fixture, id: u128) {
    fixture.admin().batch_execute(SCHEMA).unwrap();
    fixture.standby.stop();
    let key = format!("INSERT INTO quorate_inbox VALUES ('mail', 'shop', '{}')", EventId(id));
    fixture.admin().batch_execute(&format!("{key}; INSERT INTO entry VALUES ({id})")).unwrap();
}

/// Runs `call` on a client of its own. Checks that it waits for the stopped standby, and then starts the standby.
fn after_the_standby_returns<T: Send>(
    fixture: &Fixture,
    call: impl AsyncFnOnce(&mut Client) -> T + Send,
) -> T {
    let config = format!("{} options='-c synchronous_commit=off'", fixture.primary.database());
    thread::scope(|scope| {
        let running = scope.spawn(|| {
            block_on(async {
                let (mut client, connection) = tokio_postgres::connect(&config, NoTls).await.unwrap();
                tokio::spawn(connection);
                call(&mut client).await
            })
        });
        wait("the call to wait", || running.is_finished() || fixture.waiting() == 1);
        assert!(!running.is_finished(), "the call has not waited for the standby");
        fixture.standby.start();
        running.join().unwrap()
    })
}
