//! Outbox and inbox against a real server: one that all cases share, because creating it is slow.
#![cfg(unix)]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use quorate::driver::events::relay;
use quorate::events::EventId;
use quorate::events::inbox::{InboxKey, handle_once};
use quorate::events::outbox::Outbox;
use quorate_postgres::outbox::{PostgresInbox, PostgresOutbox, SCHEMA, enqueue};
use quorate_postgres::testing::{Installation, Server};
use quorate_postgres::tokio_postgres::{self, Client, Error, NoTls};

const TEXT: &str = "x'); DROP TABLE quorate_outbox; --\n\\";

async fn connect(server: &Server) -> Client {
    let (client, connection) = tokio_postgres::connect(&server.database(), NoTls).await.unwrap();
    tokio::spawn(connection);
    client.batch_execute(SCHEMA).await.unwrap();
    client
}

/// One round of a relay, and the ids that it has published.
async fn round(client: &Client) -> Vec<EventId> {
    let mut published = Vec::new();
    let publish = |row: quorate::events::outbox::OutboxRow| {
        assert_eq!((row.kind.as_str(), &row.data[..]), (TEXT, &[0, 255][..]));
        published.push(row.id);
        std::future::ready(Ok::<_, Error>(()))
    };
    relay(&mut PostgresOutbox::new(client), 10, publish).await.unwrap();
    published
}

async fn count(client: &Client, query: &str) -> i64 {
    client.query_one(query, &[]).await.unwrap().get(0)
}

async fn a_late_commit_is_sent_and_keeps_the_order_of_its_key(server: &Server) {
    let mut slow = connect(server).await;
    let open = slow.transaction().await.unwrap();
    let first = enqueue(&open, TEXT, TEXT, &[0, 255]).await.unwrap();
    let (client, waiting) = (connect(server).await, connect(server).await);
    let other_key = enqueue(&client, "other", TEXT, &[0, 255]).await.unwrap();
    let second = tokio::spawn(async move { enqueue(&waiting, TEXT, TEXT, &[0, 255]).await.unwrap() });
    while !second.is_finished()
        && count(&client, "SELECT count(*) FROM pg_locks WHERE NOT granted").await == 0
    {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(round(&client).await, [other_key]);

    open.commit().await.unwrap();
    let second = second.await.unwrap();
    assert_eq!(round(&client).await, [first, second]);
    assert_eq!(round(&client).await, []);
}

async fn a_message_takes_effect_once_at_each_consumer(server: &Server) {
    let mut client = connect(server).await;
    client.batch_execute("CREATE TABLE effects ()").await.unwrap();
    let mut handle = async |consumer: &str, statement: &str| {
        let inbox = PostgresInbox::new(client.transaction().await?);
        let key = InboxKey::new(consumer, TEXT, EventId(7));
        // This handler ignores its errors.
        handle_once(inbox, &key, async |inbox| {
            Ok::<_, Error>(inbox.transaction().batch_execute(statement).await.is_ok())
        })
        .await
    };
    let insert = "INSERT INTO effects DEFAULT VALUES";
    assert!(handle("mail", "SELECT 1 / 0").await.is_err());
    assert_eq!(handle("mail", insert).await.unwrap(), Some(true));
    assert_eq!(handle("mail", insert).await.unwrap(), None);
    assert_eq!(handle("audit", insert).await.unwrap(), Some(true));
    assert_eq!(count(&client, "SELECT count(*) FROM effects").await, 2);
}

async fn a_row_that_fails_holds_back_only_its_key(server: &Server) {
    let client = connect(server).await;
    let failing = enqueue(&client, TEXT, "", &[]).await.unwrap();
    for key in [TEXT, TEXT, "other"] {
        enqueue(&client, key, "", &[]).await.unwrap();
    }
    let mut outbox = PostgresOutbox::new(&client);
    relay(&mut outbox, 2, |row| std::future::ready(if row.id == failing { Err(()) } else { Ok(()) }))
        .await
        .unwrap_err();
    let unsent =
        client.query("DELETE FROM quorate_outbox WHERE sent_at IS NULL RETURNING key", &[]).await.unwrap();
    assert!(unsent.iter().map(|row| row.get::<_, &str>(0)).eq([TEXT; 3]));
}

/// Enqueues one message for each of the keys from `first` to `last`.
fn bulk(first: u32, last: u32) -> String {
    format!(
        "SELECT count(quorate_enqueue('order-' || n, 'Repriced', '')) FROM generate_series({first}, {last}) n"
    )
}

async fn a_bulk_change_fits_and_locks_only_its_keys(server: &Server) {
    let admin = connect(server).await;
    admin
        .batch_execute("CREATE ROLE writer; GRANT SELECT, INSERT ON quorate_outbox TO writer")
        .await
        .unwrap();
    let begin = "BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL ROLE writer";
    // The prepare has deleted the rows that are the locks. They must hold nevertheless.
    admin.batch_execute(&format!("{begin}; {}; PREPARE TRANSACTION 'bulk'", bulk(1, 20_000))).await.unwrap();
    let other = connect(server).await;
    other.batch_execute(&format!("{begin}; {}; COMMIT", bulk(20_001, 20_100))).await.unwrap();

    let same_key = format!("{begin}; {}; COMMIT", bulk(20_000, 20_000));
    let waiting = tokio::spawn(async move { other.batch_execute(&same_key).await });
    while count(&admin, "SELECT count(*) FROM pg_locks WHERE NOT granted").await == 0 {
        assert!(!waiting.is_finished(), "a second writer of a key has not waited");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    admin.batch_execute("COMMIT PREPARED 'bulk'").await.unwrap();
    waiting.await.unwrap().unwrap();
    assert_eq!(count(&admin, "SELECT count(*) FROM quorate_outbox WHERE sent_at IS NULL").await, 20_101);
    assert_eq!(count(&admin, "SELECT count(*) FROM quorate_outbox_lock").await, 0);
}

/// The planner's statistics are missing, or they date from before the backlog.
async fn a_round_does_not_read_the_whole_backlog(server: &Server) {
    let insert = |count: u32, sent_at: &str| {
        format!(
            "INSERT INTO quorate_outbox (key, kind, data, sent_at) SELECT n, '', '', {sent_at} FROM generate_series(1, {count}) n"
        )
    };
    let rows_read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int8 FROM pg_class
        WHERE relname IN ('quorate_outbox', 'quorate_outbox_pkey', 'quorate_outbox_unsent')";
    let client = connect(server).await;
    for history in [String::new(), format!("{}; ANALYZE quorate_outbox", insert(10_000, "now()"))] {
        // The server's counters are exact within one transaction.
        let backlog = insert(5000, "NULL");
        let fill = format!("BEGIN; DROP TABLE quorate_outbox; {SCHEMA}; {history}; {backlog}");
        client.batch_execute(&fill).await.unwrap();
        let before = count(&client, rows_read).await;
        let mut outbox = PostgresOutbox::new(&client);
        let ids = Vec::from_iter(outbox.unsent(100).await.unwrap().iter().map(|row| row.id));
        outbox.mark_sent(&ids).await.unwrap();
        let read = count(&client, rows_read).await - before;
        assert!((100..1000).contains(&read), "{read} rows were read to send 100");
        assert_eq!(count(&client, "SELECT count(*) FROM quorate_outbox WHERE sent_at IS NULL").await, 4900);
        client.batch_execute("ROLLBACK").await.unwrap();
    }
}

#[test]
fn outbox_and_inbox_keep_their_promises() {
    let Some(installation) = Installation::for_test() else { return };
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
    let server = Server::create(&installation, &directory.path().join("server")).unwrap();
    let cases = async {
        a_late_commit_is_sent_and_keeps_the_order_of_its_key(&server).await;
        a_message_takes_effect_once_at_each_consumer(&server).await;
        a_row_that_fails_holds_back_only_its_key(&server).await;
        a_bulk_change_fits_and_locks_only_its_keys(&server).await;
        a_round_does_not_read_the_whole_backlog(&server).await;
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(120), cases).await }).unwrap();
}
