//! Durability under synchronous replication: we report a result only once the standby has confirmed it.
//!
//! PostgreSQL first flushes a `COMMIT`, a `PREPARE TRANSACTION`, or the commit or rollback of a prepared
//! transaction to its own disk. Then it waits for the standby (`SyncRepWaitForLSN` in `syncrep.c`).
//! Interrupting that wait does not undo anything, so the primary can show a result that a failover would
//! lose. Three rules keep a caller from relying on such a result.
//!
//! 1. **A call fails if its wait for the standby was cancelled.** After `pg_cancel_backend` or a
//!    `statement_timeout`, the server reports success, with a warning. The pool watches for that warning: see
//!    [`is_cancelled_wait`]. A shutdown or `pg_terminate_backend` closes the connection without a reply, so
//!    those calls fail anyway.
//! 2. **A call that finds its work already done needs a barrier.** If a prepared transaction is gone, an
//!    earlier attempt may have finished it without the standby's confirmation, because its wait was cancelled
//!    or the server restarted. The *barrier* is a dummy commit on the same connection. A standby receives the
//!    write-ahead log (WAL) in order, so confirming the barrier also confirms everything that we could see
//!    before it.
//! 3. **Neither the application's statements nor a reload of the configuration can weaken rule 1.**
//!    `session.rs` sets what the rule depends on.
//!
//! Without `synchronous_standby_names` no barrier is needed, because the server fsyncs the commit or rollback
//! of a prepared transaction before other sessions can see it.

use tokio_postgres::error::DbError;
use tokio_postgres::{Client, Error};

use crate::session::{Session, first_row};

/// The dummy write that makes a barrier's commit wait for the standby. A commit waits only if its transaction
/// has an id *and* has written WAL (`RecordTransactionCommit` in `xact.c`), so `txid_current()` is not
/// enough. A transactional logical message does both, and needs no table, no privilege by default, and no
/// particular `wal_level`.
const WRITE: &str = "pg_logical_emit_message(true, 'quorate', '')";

/// Makes the commit of the current transaction wait for the disk and the standby, even if the session has
/// `synchronous_commit = off`.
#[cfg(feature = "events")]
pub(crate) const SYNCHRONOUS: &str =
    "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'";

/// Whether `notice` is the warning that the wait for the synchronous standby was cancelled. Its SQLSTATE is
/// generic and its text may be translated, so we recognise it by the source location that raised it.
pub(crate) fn is_cancelled_wait(notice: &DbError) -> bool {
    notice.routine() == Some("SyncRepWaitForLSN") || notice.file() == Some("syncrep.c")
}

/// Waits until the synchronous standby has everything that this pooled session has seen (rule 2 in the module
/// header).
///
/// A backend that waits for a standby does not notice that its client has gone, and a client that has crashed
/// cannot cancel it. So the server itself must give up after our call timeout. `statement_timeout` does not
/// cover a plain `COMMIT`, but it does cover one inside a `DO` block.
pub(crate) async fn barrier(session: &Session) -> Result<(), Error> {
    let client = &session.client;
    if !has_synchronous_standby(client).await? {
        return Ok(());
    }
    session.set_reusable(false);
    let limit = format!("SHOW statement_timeout; SET statement_timeout = {}", session.timeout_millis);
    let [previous] = first_row(client, &limit).await?;
    session.execute_durably(&format!("DO $$ BEGIN PERFORM {WRITE}; COMMIT; END $$")).await?;
    client.batch_execute(&format!("SET statement_timeout = '{previous}'")).await?;
    session.set_reusable(true);
    Ok(())
}

/// Like `barrier`, but on the application's own client. We cannot detect a cancelled wait there, because only
/// the owner of a connection receives its warnings. So this uses a plain commit, whose wait
/// `statement_timeout` cannot cancel.
#[cfg(feature = "events")]
pub(crate) async fn barrier_on(client: &Client) -> Result<(), Error> {
    if !has_synchronous_standby(client).await? {
        return Ok(());
    }
    client.batch_execute(&format!("{SYNCHRONOUS}; SELECT {WRITE}")).await
}

/// Rolls `transaction` back, and then acts like `barrier_on`. If it is only a savepoint, the outer transaction
/// stays open, and its commit waits instead.
#[cfg(feature = "events")]
pub(crate) async fn barrier_instead_of(transaction: tokio_postgres::Transaction<'_>) -> Result<(), Error> {
    let client = transaction.client();
    if !has_synchronous_standby(client).await? {
        return transaction.rollback().await;
    }
    // `tokio_postgres` does not tell whether this is a savepoint. But after a write, the transaction and each
    // open savepoint hold a lock on an id of their own.
    let levels = "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'transactionid'";
    client.batch_execute(&format!("SELECT {WRITE}")).await?;
    if first_row(client, levels).await? != ["1"] {
        // The outer transaction keeps its id, and the write stays in the WAL. That suffices for it to wait.
        return transaction.rollback().await;
    }
    // `Transaction::rollback` would leave us without the client, so replace the transaction at the server.
    client.batch_execute(&format!("ROLLBACK AND CHAIN; {SYNCHRONOUS}; SELECT {WRITE}")).await?;
    transaction.commit().await
}

async fn has_synchronous_standby(client: &Client) -> Result<bool, Error> {
    let [names] = first_row(client, "SHOW synchronous_standby_names").await?;
    Ok(!names.is_empty())
}
