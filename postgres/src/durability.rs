//! Durability under synchronous replication: a result counts only once the standby has confirmed it.
//!
//! PostgreSQL writes a commit, a prepare or the end of a prepared transaction to its own disk first. Then it waits for
//! the standby (`SyncRepWaitForLSN` in `syncrep.c`). An interrupted wait undoes nothing. So the primary can show a
//! result that a failover loses. These rules prevent a caller from relying on such a result.
//!
//! 1. **A call whose wait was cancelled fails.** After `pg_cancel_backend` or a `statement_timeout`, the server reports
//!    success with a warning. The pool receives that warning: see [`is_cancelled_wait`]. A shutdown or
//!    `pg_terminate_backend` closes the connection without a reply, so those calls fail by themselves.
//! 2. **A result that a call only finds needs a barrier.** A missing branch may have ended in a wait that was cancelled,
//!    or that a restart has ended. The barrier is a later commit on the same connection. A standby receives the
//!    write-ahead log (WAL) in order, so it confirms the barrier only after everything that was visible before.
//! 3. **The statements of a transaction cannot weaken rule 1.** `session.rs` restores the settings that it depends on.
//!
//! Without `synchronous_standby_names` there is no barrier, because the server syncs the end of a prepared transaction
//! before it shows that end.

use tokio_postgres::error::DbError;
use tokio_postgres::{Client, Error};

use crate::session::{Session, first_row};

/// A commit waits only if its transaction has an id *and* has written WAL before (`RecordTransactionCommit` in
/// `xact.c`), so `txid_current()` is no barrier. A transactional message does both. It needs no table, no privilege
/// by default, and no particular `wal_level`.
const WRITE: &str = "pg_logical_emit_message(true, 'quorate', '')";

/// Whether `notice` is the warning of a cancelled wait. Its code is generic and its text is translated, so only its
/// origin identifies it.
pub(crate) fn is_cancelled_wait(notice: &DbError) -> bool {
    notice.routine() == Some("SyncRepWaitForLSN") || notice.file() == Some("syncrep.c")
}

/// The barrier of rule 2, on a connection of the pool.
///
/// A session that waits for a standby does not notice that its client has left. A client that has crashed cancels
/// nothing, so the server must end the wait after the timeout of a call. `statement_timeout` does
/// not cover a plain `COMMIT`, but it covers one inside a `DO` block.
pub(crate) async fn barrier(session: &Session) -> Result<(), Error> {
    let client = &session.client;
    if !has_synchronous_standby(client).await? {
        return Ok(());
    }
    session.set_reusable(false);
    let limit = format!("SHOW statement_timeout; SET statement_timeout = {}", session.timeout_millis);
    let [previous] = first_row(client, &limit).await?;
    client.batch_execute(&format!("DO $$ BEGIN PERFORM {WRITE}; COMMIT; END $$")).await?;
    client.batch_execute(&format!("SET statement_timeout = '{previous}'")).await?;
    session.set_reusable(true);
    Ok(())
}

/// The barrier of rule 2, on the application's client. Rule 1 cannot apply: only the owner of a connection receives its
/// warnings. So this barrier uses a plain commit, whose wait no `statement_timeout` cancels.
#[cfg(feature = "events")]
pub(crate) async fn barrier_on(client: &Client) -> Result<(), Error> {
    if !has_synchronous_standby(client).await? {
        return Ok(());
    }
    let wait = "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'";
    client.batch_execute(&format!("{wait}; SELECT {WRITE}")).await
}

async fn has_synchronous_standby(client: &Client) -> Result<bool, Error> {
    let [names] = first_row(client, "SHOW synchronous_standby_names").await?;
    Ok(!names.is_empty())
}
