//! The least that the workload needs: no savepoints, no guards, no digest, and SQLite's own checkpoints.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use rusqlite::{Connection, OpenFlags};

use crate::{CHECKPOINTS, Command, Subject, load};

pub struct Table(Connection);

/// Connections for queries. Opening one costs more than a query.
pub struct Pool {
    file: PathBuf,
    idle: Mutex<Vec<Connection>>,
}

impl DiskStateMachine for Table {
    type Command = Command;
    type Response = usize;
    type Reader = Pool;
    type Options = ();

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Pool, Option<Vec<u8>>)> {
        let file = directory.join("db");
        let database = Connection::open(&file)?;
        database.execute_batch(
            "PRAGMA journal_mode = WAL; PRAGMA journal_size_limit = 67108864; PRAGMA synchronous = NORMAL;
             CREATE TABLE IF NOT EXISTS stamp (id INTEGER PRIMARY KEY, bytes BLOB, syncs INTEGER);
             INSERT OR IGNORE INTO stamp VALUES (0, NULL, 0)",
        )?;
        database.execute_batch(load::CREATE)?;
        let stamp = database.query_row("SELECT bytes FROM stamp", [], |row| row.get(0))?;
        Ok((Self(database), Pool { file, idle: Mutex::default() }, stamp))
    }

    /// No data can refuse these commands, so they need no savepoint.
    fn apply(&mut self, batch: Batch<Command>) -> Fallible<Vec<usize>> {
        let transaction = self.0.transaction()?;
        let mut responses = Vec::new();
        for (_, command) in batch.commands {
            responses.push(match command {
                Command::Fill => transaction.execute(load::FILL, [])?,
                Command::Put { key, value } => {
                    transaction.prepare_cached(load::PUT)?.execute((key, value))?
                }
            });
        }
        transaction.prepare_cached("UPDATE stamp SET bytes = ?1")?.execute([batch.stamp])?;
        transaction.commit()?;
        Ok(responses)
    }

    fn sync(&mut self) -> Fallible {
        self.0.execute_batch("PRAGMA synchronous = FULL; UPDATE stamp SET syncs = syncs + 1")?;
        Ok(self.0.execute_batch("PRAGMA synchronous = NORMAL")?)
    }

    fn checkpoint(pool: &Pool, directory: &Path) -> Fallible {
        CHECKPOINTS.fetch_add(1, Ordering::Relaxed);
        connect(&pool.file)?.execute("VACUUM INTO ?1", [directory.join("db").to_str()])?;
        Ok(())
    }
}

impl Subject for Table {
    fn changed_rows(response: usize) -> Fallible<u64> {
        Ok(response as u64)
    }

    fn get(pool: &Pool, key: i64) -> rusqlite::Result<Vec<u8>> {
        let idle = pool.idle.lock().unwrap().pop();
        let connection = idle.map_or_else(|| connect(&pool.file), Ok)?;
        let value = connection.prepare_cached(load::GET)?.query_row([key], |row| row.get(0))?;
        pool.idle.lock().unwrap().push(connection);
        Ok(value)
    }
}

fn connect(file: &Path) -> rusqlite::Result<Connection> {
    Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY)
}
