//! Decides when to checkpoint, that is, to move the content of SQLite's write-ahead log (WAL) into the
//! database file.
//!
//! A checkpoint fsyncs both files, and the next batch has to wait for it. By default SQLite checkpoints every
//! 1,000 pages, which is every sixteenth batch if each changes 64 scattered rows. We let the interval grow
//! with the database instead. Fewer writes then have to wait, though each waits longer, and a page that
//! changes often is copied only once. To shorten that wait, another thread fsyncs the WAL as it grows, so that
//! the checkpoint has little more than the database file left to fsync.
//!
//! SQLite can start the WAL afresh only while no query is reading from it. With overlapping queries that
//! never happens, so once the WAL is large we pause the writes until those queries have finished.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::driver::service::Fallible;
use rusqlite::Connection;

use crate::pool::Copies;

/// We checkpoint once the WAL is twice the size of the database, but not below this size, and at the latest
/// at `MAX_INTERVAL_BYTES`.
const MIN_INTERVAL_BYTES: u64 = 4 << 20;
/// A pause consists of copying the WAL's pages and fsyncing the database file, so this size limits it. A higher
/// limit would give more writes a second, but a longer worst pause.
const MAX_INTERVAL_BYTES: u64 = 8 << 20;
/// How much the WAL grows between two fsyncs in the background.
const FSYNC_INTERVAL_BYTES: u64 = 2 << 20;
/// Once the WAL has this size, we pause the writes and wait for running queries to finish, so that it can be
/// truncated.
const PAUSE_AT_BYTES: u64 = 80 << 20;
/// The longest that we pause the writes. It is below the default request timeout, so that a pause alone does
/// not fail requests.
const MAX_PAUSE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a batch waits for SQLite's write lock before it fails.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Wal {
    database_file: PathBuf,
    wal_file: PathBuf,
    page_bytes: u64,
    /// How many pages the WAL held after the last commit, as reported by the WAL hook. The file may be
    /// longer, because SQLite reuses it.
    pages: Arc<AtomicU64>,
    pause_at_bytes: u64,
    copies: Copies,
    fsync: BackgroundFsync,
}

impl Wal {
    /// Takes over the scheduling of checkpoints. Installing our own WAL hook turns off SQLite's automatic
    /// ones.
    pub(crate) fn take_over(
        connection: &mut Connection,
        database_file: PathBuf,
        copies: Copies,
    ) -> Fallible<Self> {
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.pragma_update(None, "journal_size_limit", PAUSE_AT_BYTES.cast_signed())?;
        let pages = Arc::new(AtomicU64::new(0));
        let reported = Arc::clone(&pages);
        connection.wal_hook(Some(move |_: &mut rusqlite::hooks::Wal, pages: i32| {
            reported.store(pages.unsigned_abs().into(), Relaxed);
            Ok(())
        }))?;
        let page_bytes = read_number(connection, "PRAGMA page_size")?;
        let mut wal_file = database_file.clone();
        wal_file.as_mut_os_string().push("-wal");
        let fsync = BackgroundFsync::open(&wal_file)?;
        Ok(Self { database_file, wal_file, page_bytes, pages, pause_at_bytes: PAUSE_AT_BYTES, copies, fsync })
    }

    pub(crate) fn after_batch(&mut self, connection: &Connection) -> Fallible {
        let used_bytes = self.pages.load(Relaxed) * self.page_bytes;
        if used_bytes < PAUSE_AT_BYTES {
            self.pause_at_bytes = PAUSE_AT_BYTES;
        }
        self.fsync.start_if_due(used_bytes)?;
        if used_bytes < MIN_INTERVAL_BYTES || self.copies.is_any_running() {
            return Ok(());
        }
        if used_bytes >= self.pause_at_bytes {
            self.fsync.finish()?;
            if !truncate(connection, MAX_PAUSE)? {
                // A query outlasted the pause. Don't pause again until the WAL has doubled, or that one query
                // would delay every batch.
                self.pause_at_bytes = used_bytes * 2;
            }
        } else if used_bytes >= MAX_INTERVAL_BYTES.min(self.data_bytes(connection)? * 2) {
            self.fsync.finish()?;
            read_number(connection, "PRAGMA wal_checkpoint(PASSIVE)")?;
        }
        Ok(())
    }

    /// Checkpoints and truncates the WAL to give disk space back. This runs after each sync, because a node
    /// whose disk is nearly full gets no more batches, and so no `after_batch`, but it still syncs.
    pub(crate) fn after_sync(&mut self, connection: &Connection) -> Fallible {
        self.fsync.finish()?;
        let is_worth_a_pause =
            self.surplus_bytes(connection)? > MIN_INTERVAL_BYTES && !self.copies.is_any_running();
        truncate(connection, if is_worth_a_pause { MAX_PAUSE } else { Duration::ZERO })?;
        Ok(())
    }

    /// How much the database file and the WAL together exceed the size of the data. A copy of the database
    /// would not need these bytes.
    pub(crate) fn surplus_bytes(&self, connection: &Connection) -> Fallible<u64> {
        let file_bytes = self.database_file.metadata()?.len() + self.wal_file.metadata()?.len();
        Ok(file_bytes.saturating_sub(self.data_bytes(connection)?))
    }

    fn data_bytes(&self, connection: &Connection) -> rusqlite::Result<u64> {
        Ok(read_number(connection, "PRAGMA page_count")? * self.page_bytes)
    }
}

/// Fsyncs the WAL on another thread. That thread must not open the database file, because closing any
/// descriptor of a file releases the POSIX locks that SQLite holds on it. SQLite holds none on the WAL.
struct BackgroundFsync {
    file: Arc<File>,
    running: Option<JoinHandle<Fallible>>,
    /// The size of the WAL when the latest fsync began.
    covered_bytes: u64,
}

impl BackgroundFsync {
    /// SQLite keeps the same WAL file for as long as the writer's connection is open.
    fn open(wal_file: &Path) -> Fallible<Self> {
        // Windows needs write access for an fsync.
        let file = Arc::new(File::options().write(true).open(wal_file)?);
        Ok(Self { file, running: None, covered_bytes: 0 })
    }

    fn start_if_due(&mut self, used_bytes: u64) -> Fallible {
        // The WAL starts afresh after a checkpoint.
        self.covered_bytes = self.covered_bytes.min(used_bytes);
        let is_running = self.running.as_ref().is_some_and(|thread| !thread.is_finished());
        if is_running || used_bytes < self.covered_bytes + FSYNC_INTERVAL_BYTES {
            return Ok(());
        }
        self.finish()?;
        self.covered_bytes = used_bytes;
        let file = Arc::clone(&self.file);
        let fsync = move || file.sync_data().map_err(|error| format!("cannot fsync the WAL: {error}").into());
        self.running = Some(thread::Builder::new().name("quorate-sqlite".into()).spawn(fsync)?);
        Ok(())
    }

    /// Waits for the fsync in progress. Call this before relying on an fsync by SQLite, because some systems
    /// report a failed write only to the first fsync, which may be ours.
    fn finish(&mut self) -> Fallible {
        let Some(thread) = self.running.take() else { return Ok(()) };
        thread.join().map_err(|_| "the fsync of the WAL has panicked")?
    }
}

impl Drop for BackgroundFsync {
    fn drop(&mut self) {
        // Dropping the database must close its files, because the node may delete them next.
        let _ = self.finish();
    }
}

/// Checkpoints the WAL and truncates it to zero, waiting up to `patience` for the queries that are reading
/// it. Returns whether that succeeded.
fn truncate(connection: &Connection, patience: Duration) -> rusqlite::Result<bool> {
    // Poll instead of using SQLite's busy timeout. SQLite would keep waiting for one particular read lock,
    // which newer queries may go on sharing. A fresh attempt notices that those queries are not in the way.
    connection.busy_timeout(Duration::ZERO)?;
    let began = Instant::now();
    loop {
        let is_empty = read_number(connection, "PRAGMA wal_checkpoint(TRUNCATE)")? == 0;
        if is_empty || began.elapsed() >= patience {
            connection.busy_timeout(BUSY_TIMEOUT)?;
            return Ok(is_empty);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn read_number(connection: &Connection, pragma: &str) -> rusqlite::Result<u64> {
    connection.prepare_cached(pragma)?.query_row([], |row| row.get::<_, u32>(0)).map(u64::from)
}
