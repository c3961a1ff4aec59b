//! What we find out about a server before using it: whether it allows prepared transactions, its identity,
//! and whether a connection pooler shares its sessions among clients.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::receipt::Receipt;
use crate::session::first_row;

/// How many times `require_own_sessions` repeats its check. On a busy pooler, other clients' traffic can make
/// a single check pass by chance.
const ROUNDS: usize = 4;

/// What we know about the server's capabilities. It is filled in the first time that we reach the server.
#[derive(Default)]
pub(crate) struct Profile {
    /// The query to run just before each prepare, whose result becomes that branch's `Receipt`.
    receipt_query: OnceLock<String>,
    /// `max_prepared_transactions`; 0 while it is unknown.
    slots: AtomicUsize,
}

impl Profile {
    /// The query that produces a branch's receipt at this server. The first call also checks that the server
    /// allows prepared transactions. The result is cached.
    pub(crate) async fn receipt_query(&self, client: &Client) -> Result<&str, Error> {
        if let Some(query) = self.receipt_query.get() {
            return Ok(query);
        }
        self.read_slots(client).await?;
        let query = Receipt::query(client).await?;
        Ok(self.receipt_query.get_or_init(|| query))
    }

    /// Reads `max_prepared_transactions`, which a restart of the server may have changed.
    pub(crate) async fn read_slots(&self, client: &Client) -> Result<(), Error> {
        let [slots] = first_row(client, "SHOW max_prepared_transactions").await?;
        if slots == "0" {
            return Err(Error::PreparingDisabled);
        }
        self.slots.store(slots.parse().unwrap_or(0), Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn slots(&self) -> Option<usize> {
        Some(self.slots.load(Ordering::Relaxed)).filter(|slots| *slots > 0)
    }
}

/// Identifies the database as the server's `system_identifier` and the database's oid. Standbys and other
/// physical copies have the same identity.
pub(crate) async fn identity(client: &Client) -> Result<String, Error> {
    let database = "'/' || (SELECT oid FROM pg_database WHERE datname = current_database())";
    let denials =
        [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::UNDEFINED_FUNCTION, SqlState::FEATURE_NOT_SUPPORTED];
    let [identity] =
        match first_row(client, &format!("SELECT system_identifier || {database} FROM pg_control_system()"))
            .await
        {
            Err(error) if error.code().is_some_and(|code| denials.contains(code)) => {
                first_row(client, &format!("SELECT 'unknown' || {database}")).await?
            }
            row => row?,
        };
    Ok(identity)
}

/// Checks that each of two connections has its own backend process, and keeps it from one statement to the
/// next. This changes no settings.
///
/// A pooler in transaction mode fails this check: it gives both connections the most recently used backend,
/// or rotates its backends. We cannot use such a pooler, because our session settings, on which durability
/// depends, would be lost to us and leak to other clients.
pub(crate) async fn require_own_sessions(first: &Client, second: &Client) -> Result<(), Error> {
    let of_first = process(first).await?;
    let of_second = process(second).await?;
    if of_first == of_second {
        return Err(Error::SharedSessions);
    }
    for _ in 0..ROUNDS {
        // Query in the opposite order from above. Otherwise a pooler that alternates between two backends
        // would happen to give each connection the same one again.
        if process(second).await? != of_second || process(first).await? != of_first {
            return Err(Error::SharedSessions);
        }
    }
    Ok(())
}

/// Identifies the backend process that serves `client`. The server's start time is included, because
/// different servers may use the same process id.
async fn process(client: &Client) -> Result<[String; 2], Error> {
    Ok(first_row(client, "SELECT pg_backend_pid(), pg_postmaster_start_time()").await?)
}
