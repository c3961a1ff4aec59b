//! The one connection that writes to the database. Each batch of log entries is one transaction, and each
//! command in it is a savepoint, so that a refused command can be rolled back alone.
//!
//! The batch's *stamp*, which identifies its last log entry, is stored in the same transaction. After a crash
//! it tells the node where to resume applying the log.

use std::path::Path;

use quorate::driver::service::Fallible;
use quorate::raft::Index;
use rusqlite::Connection;

use crate::digest::{ALL_ROWS_LEVEL, Digest};
use crate::guards::Guards;
use crate::wal::Wal;
use crate::{Pool, Predecessor, Refusal, Sql, temporary};

const FILE: &str = "sqlite.db";
const CACHED_STATEMENTS: usize = 256;

/// Runs each time the database is opened. Without `fullfsync`, an fsync on macOS leaves the data in the cache of
/// the drive. `auto_vacuum` has no effect once the file has a WAL or a table, so it comes before those.
const SETUP: &str = "
    PRAGMA fullfsync = ON;
    PRAGMA auto_vacuum = FULL;
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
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
    /// Opens or creates the database in `directory`. Returns the writer, the pool of readers, and the stamp
    /// of the last committed batch, which is `None` for a new database.
    pub(crate) fn open(
        directory: &Path,
        predecessor: Option<Predecessor>,
    ) -> Fallible<(Self, Pool, Option<Vec<u8>>)> {
        let name = predecessor.map_or(FILE, |predecessor| predecessor.file);
        refuse_other_database(directory, name)?;
        temporary::prepare(directory)?;
        let file = directory.join(name);
        let mut connection = Connection::open(&file)?;
        connection.set_prepared_statement_cache_capacity(CACHED_STATEMENTS);
        connection.execute_batch(SETUP)?;
        temporary::configure(&connection)?;
        let stamp = match predecessor {
            Some(predecessor) => adopt(&connection, predecessor)?,
            None => connection.query_row("SELECT stamp FROM quorate_state", [], |row| row.get(0))?,
        };
        let guards = Guards::install(&mut connection)?;
        let digest = Digest::load(&connection, predecessor.is_some())?;

        // SQLite allows only one update hook per connection, so this one serves both the rowid guard and the
        // digest.
        let observer = guards.clone();
        let note_change = digest.observer();
        connection.update_hook(Some(move |_, _: &str, table: &str, rowid| {
            observer.check_rowid(rowid);
            note_change(table, rowid);
        }))?;

        let pool = Pool::new(file.clone());
        let wal = Wal::take_over(&mut connection, file, pool.copies())?;
        Ok((Self { connection, guards, digest, wal, has_predecessor: predecessor.is_some() }, pool, stamp))
    }

    pub(crate) fn begin(&mut self, level: u32) -> rusqlite::Result<()> {
        // The level can also fall, because a restored cluster begins at level 0.
        let covers_all_rows = level >= ALL_ROWS_LEVEL;
        if covers_all_rows != self.digest.covers_all_rows() {
            self.digest.set_covers_all_rows(&self.connection, covers_all_rows)?;
            self.guards.set_deletes_row_by_row(covers_all_rows);
            // That setting takes effect when a statement is compiled.
            self.connection.flush_prepared_statement_cache();
        }
        // Take the write lock up front, because even a reader may hold it for a moment. A deferred
        // transaction that has already read would fail with `SQLITE_BUSY` instead of waiting for it.
        self.run("BEGIN IMMEDIATE")
    }

    /// Executes one command inside a savepoint, and rolls it back if it is refused. The inner `Refusal` is
    /// the same on every node. The outer error is a local failure, such as a full disk, which stops this
    /// node.
    pub(crate) fn execute<R>(
        &mut self,
        index: Index,
        version: u32,
        command: impl FnOnce(&mut Sql<'_>) -> Result<R, Refusal>,
    ) -> Fallible<Result<R, Refusal>> {
        self.run("SAVEPOINT command")?;
        self.digest.begin_command();
        let all_rows = self.digest.all_rows();
        let mut sql =
            Sql::new(&self.connection, &self.guards, all_rows, index, version, self.has_predecessor);
        let response = command(&mut sql);
        // FTS5 writes its index only when the savepoint is released. That can fail like any statement of the
        // command, so it goes through `judged` too.
        let response = response.and_then(|value| sql.judged(|| self.run("RELEASE command")).map(|()| value));
        let Sql { has_migrated, has_dropped_virtual_table, .. } = sql;
        sql.finish()?;
        if response.is_err() {
            self.run("ROLLBACK TO command")?;
            self.run("RELEASE command")?;
        }
        if has_dropped_virtual_table {
            // SQLite takes a table called `page_content` for an internal table of the FTS5 table `page`, and
            // makes it read-only. It stays so after `page` is dropped, until the schema is reloaded, so a
            // restart would change the outcome of writes. Reload it now. We cannot do that earlier, because a
            // reload makes SQLite forget that rolling back the command must also undo its schema changes.
            self.connection.execute_batch("PRAGMA writable_schema = RESET")?;
        }
        if has_migrated {
            // A migration has changed the schema, or changed it and been rolled back. Either way, cached
            // statements may have the wrong columns.
            self.connection.flush_prepared_statement_cache();
        }
        self.digest.end_command(&self.connection, response.is_ok(), has_migrated)?;
        Ok(response)
    }

    pub(crate) fn commit(&mut self, stamp: &[u8]) -> Fallible {
        let store = "UPDATE quorate_state SET stamp = ?, digest = ?";
        self.connection.prepare_cached(store)?.execute((stamp, self.digest().cast_signed()))?;
        if self.has_predecessor {
            // Keep the predecessor's own stamp table current too. During a rolling upgrade, a node that still
            // runs the earlier program may receive a copy of this file.
            self.connection.prepare_cached("UPDATE stamp SET bytes = ?")?.execute([stamp])?;
        }
        self.run("COMMIT")?;
        self.wal.after_batch(&self.connection)
    }

    pub(crate) fn sync(&mut self) -> Fallible {
        // Force an fsync of the WAL by committing a transaction with `synchronous = FULL`. It increments a
        // counter, because SQLite skips the fsync if nothing has changed.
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

/// Fails if `directory` has files, but none called `name`. The data is then probably in a file with another
/// name, and we must not create an empty database next to it.
fn refuse_other_database(directory: &Path, name: &str) -> Fallible {
    if directory.join(name).try_exists()? {
        return Ok(());
    }
    let Some(other) = directory.read_dir()?.next().transpose()? else { return Ok(()) };
    let remedy = "if another implementation wrote these data, name its file in `PREDECESSOR`";
    Err(format!("the directory has {:?}, but no {name:?}: {remedy}", other.file_name()).into())
}

/// Opens the database as the `Predecessor` (the application's earlier implementation) did, and returns the
/// stamp from that implementation's table. A database without a stamp gets the predecessor's first schema,
/// because commands in the log may rely on it.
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
