//! The state machine: accounts and their transfers, in SQLite.

use std::path::{Path, PathBuf};

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use rusqlite::{Connection, Error, ErrorCode, OpenFlags};

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub enum Command {
    Transfer { from: String, to: String, amount: u32, memo: String },
}

/// The sender's new balance, or the reason for a refusal.
pub type Response = Result<i64, String>;

pub struct Bank(Connection);

impl DiskStateMachine for Bank {
    type Command = Command;
    type Response = Response;
    type Reader = PathBuf;
    type Options = ();

    fn apply(&mut self, batch: Batch<Command>) -> Fallible<Vec<Response>> {
        let mut transaction = self.0.transaction()?;
        let mut responses = Vec::new();
        for (_, command) in batch.commands {
            let savepoint = transaction.savepoint()?;
            responses.push(match execute(&savepoint, command) {
                Ok(balance) => savepoint.commit().map(|()| Ok(balance))?,
                // Every node finds this violation, so it is a response. Only this command is undone.
                Err(Error::SqliteFailure(cause, text)) if cause.code == ErrorCode::ConstraintViolation => {
                    savepoint.finish().map(|()| Err(text.unwrap_or_default()))?
                }
                // A full or broken disk concerns only this node, which stops.
                Err(error) => return Err(error.into()),
            });
        }
        transaction.execute("UPDATE stamp SET bytes = ?1", [batch.stamp])?;
        transaction.commit()?;
        Ok(responses)
    }

    fn open(directory: &Path, (): &()) -> Fallible<(Self, PathBuf, Option<Vec<u8>>)> {
        let file = directory.join("bank.db");
        let database = Connection::open(&file)?;
        database.execute_batch(
            "PRAGMA auto_vacuum = FULL; PRAGMA journal_mode = WAL;
             PRAGMA journal_size_limit = 67108864; PRAGMA synchronous = NORMAL;
             CREATE TABLE IF NOT EXISTS stamp (id INTEGER PRIMARY KEY, bytes BLOB, syncs INTEGER);
             INSERT OR IGNORE INTO stamp VALUES (0, NULL, 0)",
        )?;
        let stamp: Option<Vec<u8>> = database.query_row("SELECT bytes FROM stamp", [], |row| row.get(0))?;
        if stamp.is_none() {
            database.execute_batch(FIRST_SCHEMA)?;
        }
        Ok((Self(database), file, stamp))
    }

    fn sync(&mut self) -> Fallible {
        // SQLite syncs only a transaction that changes a value.
        self.0.execute_batch("PRAGMA synchronous = FULL; UPDATE stamp SET syncs = syncs + 1")?;
        self.0.execute_batch("PRAGMA synchronous = NORMAL")?;
        // The files shrink only here, after deletions and long queries. It waits for no query.
        self.0.execute_batch("PRAGMA busy_timeout = 0; PRAGMA wal_checkpoint(TRUNCATE)")?;
        Ok(self.0.execute_batch("PRAGMA busy_timeout = 5000")?)
    }

    fn checkpoint(file: &PathBuf, directory: &Path) -> Fallible {
        connect(file)?.execute("VACUUM INTO ?1", [directory.join("bank.db").to_str()])?;
        Ok(())
    }
}

const FIRST_SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS account (name TEXT PRIMARY KEY, balance INTEGER,
        CONSTRAINT covered CHECK (balance >= 0 OR name = 'bank')) STRICT;
    CREATE TABLE IF NOT EXISTS transfer (id INTEGER PRIMARY KEY, sender, receiver, amount, memo)";

fn execute(database: &Connection, command: Command) -> rusqlite::Result<i64> {
    let Command::Transfer { from, to, amount, memo } = command;
    database.execute("INSERT INTO transfer VALUES (NULL, ?1, ?2, ?3, ?4)", (&from, &to, amount, memo))?;
    database.execute("INSERT OR IGNORE INTO account VALUES (?1, 0), (?2, 0)", (&from, &to))?;
    database.execute("UPDATE account SET balance = balance + ?2 WHERE name = ?1", (&to, amount))?;
    let debit = "UPDATE account SET balance = balance - ?2 WHERE name = ?1 RETURNING balance";
    database.query_row(debit, (&from, amount), |row| row.get(0))
}

/// A connection for queries. A write that bypasses the log would exist at one node only.
pub fn connect(file: &Path) -> rusqlite::Result<Connection> {
    Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY)
}
