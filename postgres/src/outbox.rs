//! The [outbox](quorate::events::outbox) and the [inbox](quorate::events::inbox) in PostgreSQL 13 or later, on your own client.
//!
//! ```no_run
//! use quorate_postgres::outbox::{PostgresOutbox, SCHEMA, enqueue};
//! # use quorate::{driver::events::{EventNode, relay}, events::ExpectedVersion};
//! # async fn run(mut client: tokio_postgres::Client, node: EventNode) -> Result<(), Box<dyn std::error::Error>> {
//! client.batch_execute(SCHEMA).await?;
//!
//! let transaction = client.transaction().await?;
//! transaction.execute("UPDATE orders SET is_paid = true WHERE id = 7", &[]).await?;
//! enqueue(&transaction, "order-7", "Paid", b"{}").await?;
//! transaction.commit().await?;
//!
//! let mut outbox = PostgresOutbox::new(&client);
//! relay(&mut outbox, 500, |row| node.append(&row.key, ExpectedVersion::Any, [row.to_event()])).await?;
//! # Ok(()) }
//! ```
//!
//! # Synchronous replication
//! A primary can show a commit that its standby lacks: a restart or a cancel ends the commit's wait, but does not undo it. A
//! failover then loses that commit. So the relay waits for the standby before it publishes rows, and the inbox waits
//! before it reports a duplicate.
//!
//! # Retention
//! Rows stay until you delete them, by `quorate_outbox.sent_at` and `quorate_inbox.handled_at`. Retain sent rows for as long as
//! the backups of their destination. After a restore there, set `sent_at` to `NULL` from the time of the backup on: those rows are
//! sent again. Retain the inbox's rows for at least as long.

use quorate::events::EventId;
use quorate::events::inbox::{Inbox, InboxKey};
use quorate::events::outbox::{Outbox, OutboxRow};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error, GenericClient, Transaction};

use crate::durability::{SYNCHRONOUS, barrier_instead_of, barrier_on};

/// Creates the tables unless they exist, and the function `quorate_enqueue(key, kind, data)` for writers in any language.
/// Run it with `batch_execute`. Several processes may do so at once.
pub const SCHEMA: &str = include_str!("outbox.sql");

/// Adds a message to the outbox, in your transaction. Returns its id.
///
/// Other writers of this key wait until the transaction ends. A transaction with several keys should add them in sorted order,
/// or the server may abort it as a deadlock. The number of keys has no limit: their locks are rows of `quorate_outbox_lock`.
///
/// # Errors
/// The statement has failed.
pub async fn enqueue(
    transaction: &impl GenericClient,
    key: &str,
    kind: &str,
    data: &[u8],
) -> Result<EventId, Error> {
    let row =
        transaction.query_one("SELECT uuid_send(quorate_enqueue($1, $2, $3))", &[&key, &kind, &data]).await?;
    Ok(id_of(row.try_get(0)?))
}

/// Waits until the synchronous standby has every commit that `client` has seen. Without such a standby, it returns at once.
/// Call it outside of a transaction, before you act on rows of your own tables. The relay and the inbox already wait.
///
/// No `statement_timeout` ends the wait. `pg_cancel_backend` does, and the server then reports success with a warning. Only
/// your connection receives that warning, so end a waiting session with `pg_terminate_backend` instead.
///
/// # Errors
/// The statement has failed.
pub async fn wait_for_standby(client: &Client) -> Result<(), Error> {
    barrier_on(client).await
}

/// The table `quorate_outbox`, for a relay. The client must not be in a transaction.
#[derive(Debug)]
pub struct PostgresOutbox<'a>(&'a Client);

impl<'a> PostgresOutbox<'a> {
    /// The outbox in the database of `client`.
    #[must_use]
    pub const fn new(client: &'a Client) -> Self {
        Self(client)
    }
}

impl Outbox for PostgresOutbox<'_> {
    type Error = Error;

    async fn unsent(&mut self, limit: usize) -> Result<Vec<OutboxRow>, Error> {
        self.unsent_except(limit, &[]).await
    }

    async fn unsent_except(&mut self, limit: usize, held: &[String]) -> Result<Vec<OutboxRow>, Error> {
        // The subquery hides the limit from the planner. Statistics from before a backlog built up show few
        // unsent rows, so with a known limit it would read and sort all of them instead of walking the index.
        let select = "SELECT uuid_send(id), key, kind, data FROM quorate_outbox
            WHERE sent_at IS NULL AND key <> ALL ($2) ORDER BY number LIMIT (SELECT $1)";
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        // `query_typed` takes one round trip and uses no named prepared statement. That matters behind a
        // pooler, which may switch the server session between two round trips.
        let rows = self.0.query_typed(select, &[(&limit, Type::INT8), (&held, Type::TEXT_ARRAY)]).await?;
        if !rows.is_empty() {
            // Wait until the standby has these rows before we publish them. Otherwise a failover could undo a
            // transaction whose message has already gone out.
            wait_for_standby(self.0).await?;
        }
        let read = |row: &tokio_postgres::Row| {
            let (key, kind): (&str, &str) = (row.try_get(1)?, row.try_get(2)?);
            Ok(OutboxRow::new(id_of(row.try_get(0)?), key, kind, row.try_get(3)?))
        };
        rows.iter().map(read).collect()
    }

    async fn mark_sent(&mut self, ids: &[EventId]) -> Result<(), Error> {
        // `ORDER BY id FOR UPDATE` makes concurrent relays lock their rows in the same order, so they cannot
        // deadlock.
        //
        // The odd phrasing makes both scans use the primary key. With `sent_at IS NULL` instead of
        // `num_nulls`, the planner might read the whole index of unsent rows. With a list whose length it
        // knows, it might scan the whole table.
        let update = "UPDATE quorate_outbox SET sent_at = now() WHERE id = ANY (ARRAY(
            SELECT id FROM quorate_outbox WHERE id = ANY (ARRAY(SELECT unnest($1::text[]::uuid[]))) AND num_nulls(sent_at) = 1
            ORDER BY id FOR UPDATE))";
        let ids: Vec<_> = ids.iter().map(EventId::to_string).collect();
        self.0.execute_typed(update, &[(&ids, Type::TEXT_ARRAY)]).await.map(drop)
    }
}

/// A transaction with the table `quorate_inbox`, for [`handle_once`](quorate::events::inbox::handle_once).
///
/// `handle_once` waits for a synchronous standby as [`wait_for_standby`] does, also after a duplicate. If the
/// transaction is a savepoint, the outer commit waits instead, so acknowledge the message after that commit.
pub struct PostgresInbox<'a>(Transaction<'a>);

impl<'a> PostgresInbox<'a> {
    /// The inbox in an open transaction, of any isolation level.
    #[must_use]
    pub const fn new(transaction: Transaction<'a>) -> Self {
        Self(transaction)
    }

    /// The transaction, for the handler's statements.
    #[must_use]
    pub const fn transaction(&self) -> &Transaction<'a> {
        &self.0
    }
}

impl Inbox for PostgresInbox<'_> {
    type Error = Error;

    async fn insert(&mut self, key: &InboxKey) -> Result<bool, Error> {
        let insert = "INSERT INTO quorate_inbox VALUES ($1, $2, $3::text::uuid) ON CONFLICT DO NOTHING";
        Ok(self.0.execute(insert, &[&key.consumer, &key.source, &key.id.to_string()]).await? == 1)
    }

    async fn commit(self) -> Result<(), Error> {
        // If the handler has ignored an SQL error, the transaction is aborted, and `COMMIT` would roll it
        // back but report success. Any query fails in that state, so we notice.
        self.0.batch_execute(SYNCHRONOUS).await?;
        self.0.commit().await
    }

    async fn confirm_duplicate(self) -> Result<(), Error> {
        barrier_instead_of(self.0).await
    }
}

impl std::fmt::Debug for PostgresInbox<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PostgresInbox").finish_non_exhaustive()
    }
}

fn id_of(uuid: &[u8]) -> EventId {
    EventId(uuid.iter().fold(0, |id, byte| id << 8 | u128::from(*byte)))
}
