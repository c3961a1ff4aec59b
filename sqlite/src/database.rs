//! The connection that writes. A batch is one transaction, and each of its commands is a savepoint.

use std::path::Path;

use quorate::driver::service::Fallible;
use quorate::raft::Index;
use rusqlite::Connection;

use crate::digest::Digest;
use crate::guards::Guards;
use crate::wal::Wal;
use crate::{Pool, Predecessor, Refusal, Sql};

const FILE: &str = "sqlite.db";
const CACHED_STATEMENTS: usize = 256;

/// `auto_vacuum` must precede the first table. A node may have no directory for temporary files.
const SETUP: &str = "
    PRAGMA auto_vacuum = FULL;
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA temp_store = MEMORY;
    PRAGMA foreign_keys = ON;
    CREATE TABLE IF NOT EXISTS quorate_state (id INTEGER PRIMARY KEY, stamp BLOB, digest INTEGER, syncs INTEGER);
    CREATE TABLE IF NOT EXISTS quorate_migration (number INTEGER PRIMARY KEY, text TEXT);
    INSERT OR IGNORE INTO quorate_state VALUES (0, NULL, 0, 0)";

pub(crate) struct Database {
    connection: Connection,
    guards: Guards,
    digest: Digest,
    wal: Wal,
    has_predecessor: bool,
}

impl Database {
    /// Also returns the stamp.
    pub(crate) fn open(
        directory: &Path,
        predecessor: Option<Predecessor>,
    ) -> Fallible<(Self, Pool, Option<Vec<u8>>)> {
        let name = predecessor.map_or(FILE, |predecessor| predecessor.file);
        refuse_other_database(directory, name)?;
        let file = directory.join(name);
        let mut connection = Connection::open(&file)?;
        connection.set_prepared_statement_cache_capacity(CACHED_STATEMENTS);
        connection.execute_batch(SETUP)?;
        let stamp = match predecessor {
            Some(predecessor) => adopt(&connection, predecessor)?,
            None => connection.query_row("SELECT stamp FROM quorate_state", [], |row| row.get(0))?,
        };
        let guards = Guards::install(&mut connection)?;
        let digest = Digest::load(&connection)?;

        // A connection has only one such hook.
        let observer = guards.clone();
        let sample = digest.sample();
        connection.update_hook(Some(move |_, _: &str, table: &str, rowid| {
            observer.check_rowid(rowid);
            sample.note(table, rowid);
        }))?;

        let pool = Pool::new(file.clone());
        let wal = Wal::take_over(&mut connection, file, pool.copies())?;
        Ok((Self { connection, guards, digest, wal, has_predecessor: predecessor.is_some() }, pool, stamp))
    }

    pub(crate) fn begin(&self) -> rusqlite::Result<()> {
        // A query may hold the write lock for a moment. A transaction that has already read could not wait for it.
        self.run("BEGIN IMMEDIATE")
    }

    /// Executes one command. The outer error concerns only this node.
    pub(crate) fn execute<R>(
        &mut self,
        index: Index,
        version: u32,
        command: impl FnOnce(&mut Sql<'_>) -> Result<R, Refusal>,
    ) -> Fallible<Result<R, Refusal>> {
        self.run("SAVEPOINT command")?;
        self.digest.begin_command();
        let mut sql = Sql::new(&self.connection, &self.guards, index, version);
        let response = command(&mut sql);
        // FTS5 writes its index only now, so the release can be refused too.
        let response = response.and_then(|value| sql.judged(|| self.run("RELEASE command")).map(|()| value));
        let has_migrated = sql.has_migrated;
        sql.finish()?;
        if response.is_err() {
            self.run("ROLLBACK TO command")?;
            self.run("RELEASE command")?;
        }
        if has_migrated {
            // Cached statements have the columns of another schema, also after a refusal.
            self.connection.flush_prepared_statement_cache();
            self.digest.read_schema(&self.connection)?;
        }
        self.digest.add_command(&self.connection, response.is_ok())?;
        Ok(response)
    }

    pub(crate) fn commit(&mut self, stamp: &[u8]) -> Fallible {
        let store = "UPDATE quorate_state SET stamp = ?, digest = ?";
        self.connection.prepare_cached(store)?.execute((stamp, self.digest().cast_signed()))?;
        if self.has_predecessor {
            // A node of the earlier program may receive a copy of this file.
            self.connection.prepare_cached("UPDATE stamp SET bytes = ?")?.execute([stamp])?;
        }
        self.run("COMMIT")?;
        self.wal.after_batch(&self.connection)
    }

    pub(crate) fn sync(&mut self) -> Fallible {
        // SQLite syncs only a transaction that changes a value.
        self.connection.execute_batch(
            "PRAGMA synchronous = FULL; UPDATE quorate_state SET syncs = syncs + 1; PRAGMA synchronous = NORMAL",
        )?;
        self.wal.after_sync(&self.connection)
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.value()
    }

    pub(crate) fn reusable_bytes(&self) -> Fallible<u64> {
        self.wal.surplus_bytes(&self.connection)
    }

    fn run(&self, statement: &str) -> rusqlite::Result<()> {
        self.connection.prepare_cached(statement)?.execute([]).map(drop)
    }
}

/// An empty database must not appear beside the real one.
fn refuse_other_database(directory: &Path, name: &str) -> Fallible {
    if directory.join(name).try_exists()? {
        return Ok(());
    }
    let Some(other) = directory.read_dir()?.next().transpose()? else { return Ok(()) };
    let remedy = "if another implementation wrote these data, name its file in `PREDECESSOR`";
    Err(format!("the directory has {:?}, but no {name:?}: {remedy}", other.file_name()).into())
}

/// Opens the database as the predecessor did, and returns its stamp. The log may have commands for its first schema.
fn adopt(connection: &Connection, predecessor: Predecessor) -> rusqlite::Result<Option<Vec<u8>>> {
    connection.execute_batch(
        "CREATE TABLE IF NOT EXISTS stamp (id INTEGER PRIMARY KEY, bytes BLOB, syncs INTEGER);
         INSERT OR IGNORE INTO stamp VALUES (0, NULL, 0)",
    )?;
    let stamp: Option<Vec<u8>> = connection.query_row("SELECT bytes FROM stamp", [], |row| row.get(0))?;
    if stamp.is_none() {
        connection.execute_batch(predecessor.first_schema)?;
    }
    Ok(stamp)
}
