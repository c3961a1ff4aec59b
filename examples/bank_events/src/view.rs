//! The projection: a table of balances in SQLite, with its checkpoint in the same transaction.

use std::path::Path;

use quorate::events::aggregate::decode;
use quorate::events::projection::{Batch, Change, Checkpoint, Slot, View};
use rusqlite::{Connection, OptionalExtension, TransactionBehavior};
use serde::Serialize;

use crate::account::Account;

/// The log has every event, so the view may lose its last transactions in a power failure.
const SCHEMA: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS checkpoint (id INTEGER PRIMARY KEY, value TEXT NOT NULL)";
const RESET: &str = "DROP TABLE IF EXISTS rebuilt;
    CREATE TABLE rebuilt (account TEXT PRIMARY KEY, balance INTEGER NOT NULL, bookings INTEGER NOT NULL, note TEXT)";
const SWAP: &str = "DROP TABLE IF EXISTS balances; ALTER TABLE rebuilt RENAME TO balances";

pub(crate) struct Balances(Connection);

#[derive(Serialize)]
pub(crate) struct Balance {
    balance: i64,
    bookings: i64,
    /// The note of the last booking.
    note: Option<String>,
}

impl Balances {
    pub(crate) fn open(path: &Path) -> rusqlite::Result<Self> {
        let connection = Connection::open(path)?;
        connection.execute_batch(SCHEMA)?;
        Ok(Self(connection))
    }

    pub(crate) fn get(&self, account: &str) -> rusqlite::Result<Option<Balance>> {
        let select = "SELECT balance, bookings, note FROM balances WHERE account = ?1";
        let read = |row: &rusqlite::Row<'_>| Ok(Balance { balance: row.get(0)?, bookings: row.get(1)?, note: row.get(2)? });
        self.0.query_row(select, [account], read).optional()
    }
}

impl View for Balances {
    type Error = anyhow::Error;

    async fn update(&mut self, batch: Batch<'_>) -> anyhow::Result<Checkpoint> {
        let transaction = self.0.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let stored = transaction.query_row("SELECT value FROM checkpoint", [], |row| row.get::<_, String>(0));
        let stored = stored.optional()?.map(|text| text.parse()).transpose()?;
        let (changes, checkpoint) = batch.plan(stored.unwrap_or_default());
        for change in changes {
            match change {
                Change::Reset => transaction.execute_batch(RESET)?,
                Change::Swap => transaction.execute_batch(SWAP)?,
                Change::Apply(slot, event) => {
                    let Some((account, booked)) = decode::<Account>(event)? else { continue };
                    let table = if slot == Slot::Live { "balances" } else { "rebuilt" };
                    let upsert = format!(
                        "INSERT INTO {table} VALUES (?1, ?2, 1, ?3)
                         ON CONFLICT DO UPDATE SET balance = balance + ?2, bookings = bookings + 1, note = ?3"
                    );
                    transaction.execute(&upsert, (account, booked.change, booked.note))?;
                }
            }
        }
        transaction.execute("REPLACE INTO checkpoint VALUES (1, ?1)", [checkpoint.to_string()])?;
        transaction.commit()?;
        Ok(checkpoint)
    }
}
