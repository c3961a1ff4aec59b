//! Commits and rolls back prepared transactions, and detects those that a failover has lost.
//!
//! A branch that is missing at its commit was either committed by an earlier attempt, or lost. It is lost if one of
//! these holds:
//!
//! 1. **No earlier attempt has reached a server.** A refused connection is no attempt. This rule does not hold for a branch that
//!    the replicas of a coordinator share, because another replica may have committed it.
//! 2. **The server has recovered since the prepare, and its recovery ended before the prepare.** A standby that was
//!    promoted too early is such a server. `pg_last_wal_replay_lsn()` retains the end of the last recovery.
//! 3. **The transaction id of the branch has not committed.** That alone is not enough: a server that never saw the id
//!    gives it to another transaction, which may commit. But a server that passes rule 2 has replayed the branch's
//!    writes, and so never reuses their id.
//!
//! No rule holds if the server has the commit of an earlier attempt. Two losses remain undetected. The evidence is in
//! memory, so a restart of this process loses it. And a restart of the promoted server replaces the position of
//! rule 2, which matters only if an attempt has reached a server and the id was reused.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate::driver::transactions::{BranchId, Outcome};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::session::{Session, first_row, literal};

/// How long the receipt of a shared branch is retained without an attempt to commit.
const SHARED_LIFETIME: Duration = Duration::from_secs(3600);

/// The receipt of a branch that this process has not ended.
pub(crate) struct Retained {
    receipt: Arc<Receipt>,
    /// Another replica may end a shared branch, and this process never learns that. So its receipt expires.
    expiry: Option<Instant>,
}

impl Retained {
    pub(crate) fn new(receipt: Receipt, id: &BranchId) -> Self {
        receipt.has_reached_server.store(id.is_shared(), Ordering::SeqCst);
        Self { receipt: Arc::new(receipt), expiry: id.is_shared().then(|| Instant::now() + SHARED_LIFETIME) }
    }

    /// The receipt, for an attempt to commit.
    pub(crate) fn renew(&mut self) -> Arc<Receipt> {
        self.expiry = self.expiry.map(|_| Instant::now() + SHARED_LIFETIME);
        Arc::clone(&self.receipt)
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.expiry.is_some_and(|expiry| expiry < Instant::now())
    }
}

/// What this process knows about a branch that it has prepared.
pub(crate) struct Receipt {
    /// The transaction id, with its epoch.
    xid: String,
    /// A position in the write-ahead log between the branch's writes and its prepare. Empty if the server shows none.
    position: String,
    /// The end of the server's last recovery before the prepare. Empty if there was none.
    recovered: String,
    has_reached_server: AtomicBool,
    /// Once set, it remains set: later transactions can erase the evidence.
    is_lost: AtomicBool,
}

impl Receipt {
    /// The query that precedes a prepare at this server, and returns the values for [`new`](Self::new).
    pub(crate) async fn query(client: &Client) -> Result<String, Error> {
        let positions = "pg_current_wal_insert_lsn(), pg_last_wal_replay_lsn()";
        let has_positions =
            match client.batch_execute(&format!("SELECT {positions}")).await.map_err(Error::from) {
                Ok(()) => true,
                Err(error) if error.is_unavailable() => return Err(error),
                // A standby has them after its promotion. At a server that denies them, branches work without rule 2.
                Err(error) => error.code() == Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE),
            };
        Ok(format!("SELECT txid_current(), {}", if has_positions { positions } else { "NULL, NULL" }))
    }

    pub(crate) fn new([xid, position, recovered]: [String; 3]) -> Self {
        Self { xid, position, recovered, has_reached_server: false.into(), is_lost: false.into() }
    }

    /// Commits the branch `name`. The result is false if an earlier attempt has committed it.
    pub(crate) async fn commit(&self, session: &Session, name: &str) -> Result<bool, Error> {
        let is_first = !self.has_reached_server.swap(true, Ordering::SeqCst);
        if end(session, name, Outcome::Commit).await? {
            return Ok(true);
        }
        if is_first || self.is_lost.load(Ordering::SeqCst) || self.lacks_commit(&session.client).await? {
            self.is_lost.store(true, Ordering::SeqCst);
            return Err(Error::Vanished(name.to_owned()));
        }
        Ok(false)
    }

    /// Rules 2 and 3.
    async fn lacks_commit(&self, client: &Client) -> Result<bool, Error> {
        if !self.position.is_empty() {
            let query = format!(
                "SELECT replayed <= {}::pg_lsn AND replayed::text <> {} FROM pg_last_wal_replay_lsn() AS replayed",
                literal(&self.position),
                literal(&self.recovered)
            );
            if first_row(client, &query).await? == ["t"] {
                return Ok(true);
            }
        }
        match first_row(client, &format!("SELECT txid_status({})", literal(&self.xid))).await {
            // The server has discarded the status of a very old id. That is no evidence of a loss.
            Ok([status]) => Ok(!status.is_empty() && status != "committed"),
            // The id is in the server's future.
            Err(error) if error.code() == Some(&SqlState::INVALID_PARAMETER_VALUE) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}

/// Commits or rolls back the prepared transaction `name`. The result is false if there is none.
///
/// While an earlier attempt still waits for the standby, the server answers that the transaction is busy, which is an error.
pub(crate) async fn end(session: &Session, name: &str, outcome: Outcome) -> Result<bool, Error> {
    let client = &session.client;
    let verb = if outcome == Outcome::Commit { "COMMIT" } else { "ROLLBACK" };
    let statement = format!("{verb} PREPARED {}", literal(name));
    let mut result = client.batch_execute(&statement).await;
    if result.as_ref().is_err_and(|error| error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE)) {
        // Another role owns the transaction, for example one that an earlier release prepared after `SET LOCAL ROLE`.
        // The server lets this user assume that role only as a member of it.
        session.set_reusable(false);
        let assume = "SELECT set_config('role', owner, false) FROM pg_prepared_xacts WHERE gid = $1";
        client.execute(assume, &[&name]).await?;
        result = client.batch_execute(&statement).await;
    }
    match result {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(false),
        result => Ok(result.map(|()| true)?),
    }
}
