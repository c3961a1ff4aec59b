//! When the write-ahead log (WAL) moves into the database. SQLite calls that a checkpoint.
//!
//! A checkpoint syncs both files, and the next batch waits for it. By default SQLite makes one for each 1,000 pages, which is every
//! sixteenth batch of 64 scattered rows. So the interval here grows with the database. Fewer writes then wait, though for longer, and a page
//! that changes often moves once.
//!
//! The WAL begins anew only while no query reads it. Queries that overlap leave no such moment, unless the writes pause.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use quorate::driver::service::Fallible;
use rusqlite::Connection;

use crate::pool::Copies;

/// A checkpoint is due once the WAL has twice the size of the database, within these bounds.
const MIN_INTERVAL_BYTES: u64 = 4 << 20;
const MAX_INTERVAL_BYTES: u64 = 64 << 20;
/// From this size on, the writes pause for queries.
const PAUSE_AT_BYTES: u64 = 80 << 20;
/// It is shorter than the default timeout of requests.
const MAX_PAUSE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// For how long a batch waits for the write lock.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Wal {
    database_file: PathBuf,
    page_bytes: u64,
    /// The pages in use, as of the last commit. The file may be longer.
    pages: Arc<AtomicU64>,
    pause_at_bytes: u64,
    copies: Copies,
}

impl Wal {
    /// Replaces SQLite's automatic checkpoints.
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
        Ok(Self { database_file, page_bytes, pages, pause_at_bytes: PAUSE_AT_BYTES, copies })
    }

    pub(crate) fn after_batch(&mut self, connection: &Connection) -> Fallible {
        let used_bytes = self.pages.load(Relaxed) * self.page_bytes;
        if used_bytes < PAUSE_AT_BYTES {
            self.pause_at_bytes = PAUSE_AT_BYTES;
        }
        if used_bytes < MIN_INTERVAL_BYTES || self.copies.is_any_running() {
            return Ok(());
        }
        if used_bytes >= self.pause_at_bytes {
            if !truncate(connection, MAX_PAUSE)? {
                // Otherwise one long query would delay every batch.
                self.pause_at_bytes = used_bytes * 2;
            }
        } else if used_bytes >= MAX_INTERVAL_BYTES.min(self.data_bytes(connection)? * 2) {
            read_number(connection, "PRAGMA wal_checkpoint(PASSIVE)")?;
        }
        Ok(())
    }

    /// Shrinks both files. A node without room gets no further batches, but it syncs.
    pub(crate) fn after_sync(&self, connection: &Connection) -> Fallible {
        let is_worth_a_pause =
            self.surplus_bytes(connection)? > MIN_INTERVAL_BYTES && !self.copies.is_any_running();
        truncate(connection, if is_worth_a_pause { MAX_PAUSE } else { Duration::ZERO })?;
        Ok(())
    }

    /// The bytes of both files that a copy omits.
    pub(crate) fn surplus_bytes(&self, connection: &Connection) -> Fallible<u64> {
        let mut wal_file = self.database_file.clone();
        wal_file.as_mut_os_string().push("-wal");
        let file_bytes = self.database_file.metadata()?.len() + wal_file.metadata()?.len();
        Ok(file_bytes.saturating_sub(self.data_bytes(connection)?))
    }

    fn data_bytes(&self, connection: &Connection) -> rusqlite::Result<u64> {
        Ok(read_number(connection, "PRAGMA page_count")? * self.page_bytes)
    }
}

/// Empties the WAL. Returns whether its queries have ended in time.
fn truncate(connection: &Connection, patience: Duration) -> rusqlite::Result<bool> {
    // SQLite's own wait is for one lock, which newer queries may go on sharing. A new attempt sees that those are no obstacle.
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
