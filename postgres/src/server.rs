//! What the package learns about a server before its first branch: whether it can prepare, and whether a connection pooler
//! shares its sessions.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::receipt::Receipt;
use crate::session::first_row;

/// How often two connections are compared. Other clients of a busy pooler can hide the sharing in one round.
const ROUNDS: usize = 4;

/// The properties of a server. They are unknown until it has answered once.
#[derive(Default)]
pub(crate) struct Profile {
    /// The query whose result is the receipt of a branch.
    receipt_query: OnceLock<String>,
    /// `max_prepared_transactions`; 0 while it is unknown.
    slots: AtomicUsize,
}

impl Profile {
    /// Reads the properties, unless they are known.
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

/// The identity of a database: the `system_identifier` of its server, and its own oid. Standbys and other physical copies share it.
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

/// Checks that each of two connections has a server process of its own, and retains it. Changes no setting.
///
/// A pooler in transaction mode gives the process that was used last to both connections, or rotates its processes. It would pass
/// the settings of a session on to other clients, and lose those on which durability depends.
pub(crate) async fn require_own_sessions(first: &Client, second: &Client) -> Result<(), Error> {
    let of_first = process(first).await?;
    let of_second = process(second).await?;
    if of_first == of_second {
        return Err(Error::SharedSessions);
    }
    for _ in 0..ROUNDS {
        // This order differs from the one above, so it also finds a rotation of two processes.
        if process(second).await? != of_second || process(first).await? != of_first {
            return Err(Error::SharedSessions);
        }
    }
    Ok(())
}

/// Identifies a server process, also among several servers.
async fn process(client: &Client) -> Result<[String; 2], Error> {
    Ok(first_row(client, "SELECT pg_backend_pid(), pg_postmaster_start_time()").await?)
}
