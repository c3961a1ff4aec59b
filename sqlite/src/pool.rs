//! The pool of read-only connections. Queries, and copies of the whole database, use them concurrently with
//! the writer.

use std::collections::VecDeque;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quorate::driver::service::Fallible;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Connection, OpenFlags, ffi};

use crate::guards::creates_temporary_object;
use crate::{lock, temporary};

/// Each connection takes two file descriptors, and more for a large sort. Without a limit, a burst of queries
/// could take all of them, and the node would stop when it next needs a file.
const MAX_CONNECTIONS: usize = 32;
/// Borrowers that each hold a connection and ask for a second one could otherwise wait for each other for ever.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The read-only connections to the data of one node. `reader()` and `local_reader()` of the service return it.
#[derive(Debug)]
pub struct Pool {
    file: PathBuf,
    slots: Mutex<Slots>,
    /// Each running `copy_into` holds a clone of this, so its reference count tells the writer whether a copy
    /// is in progress.
    copy_token: Arc<()>,
}

/// A borrower holds one of `MAX_CONNECTIONS` slots, and opens a connection only if none is idle.
#[derive(Debug, Default)]
struct Slots {
    taken: usize,
    idle: Vec<Connection>,
    /// The borrowers that wait for a slot. A slot passes directly to the oldest, so that none of them starves.
    waiting: VecDeque<SyncSender<()>>,
}

impl Pool {
    /// Lends one of 32 connections. If all are in use, it blocks until it is the caller's turn, for up to 30 s.
    /// So on tokio, do not hold a connection across an `.await`, and run long queries in `spawn_blocking`.
    ///
    /// Each statement sees the latest data. For several that must see the same data, call [`Connection::unchecked_transaction`].
    /// Temporary objects and `ATTACH` are not authorized, because the next borrower would find them.
    ///
    /// # Errors
    /// The file cannot be opened. The error has the code `SQLITE_BUSY` if no connection has become free.
    pub fn connection(&self) -> rusqlite::Result<PooledConnection<'_>> {
        self.take_slot()?;
        // From here on, dropping `lent` frees the slot.
        let mut lent = PooledConnection { connection: None, pool: self };
        let idle = lock(&self.slots).idle.pop();
        lent.connection = Some(idle.map_or_else(|| self.connect(), Ok)?);
        Ok(lent)
    }

    pub(crate) fn new(file: PathBuf) -> Self {
        Self { file, slots: Mutex::default(), copy_token: Arc::default() }
    }

    pub(crate) fn copies(&self) -> Copies {
        Copies(Arc::downgrade(&self.copy_token))
    }

    /// Copies the database into `directory` page by page, with SQLite's backup API. We avoid `VACUUM INTO`,
    /// because it reorders the schema, and with it the order in which triggers fire and indexes are
    /// considered.
    ///
    /// The copy takes no slot, so that a follower never waits for queries. The node makes at most two at a time.
    pub(crate) fn copy_into(&self, directory: &Path) -> Fallible {
        const ALL_PAGES: i32 = -1;
        let _running = Arc::clone(&self.copy_token);
        let source = self.connect()?;
        let mut copy =
            Connection::open(directory.join(self.file.file_name().ok_or("the file has no name")?))?;
        copy.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
        // Copy all pages in one step. SQLite restarts a backup if the database changes between two steps, so
        // on a busy node it might never finish.
        match Backup::new(&source, &mut copy)?.step(ALL_PAGES)? {
            StepResult::Done => Ok(()),
            other => Err(format!("SQLite's backup has ended with {other:?}: try again").into()),
        }
    }

    fn take_slot(&self) -> rusqlite::Result<()> {
        let mut slots = lock(&self.slots);
        if slots.taken < MAX_CONNECTIONS {
            slots.taken += 1;
            return Ok(());
        }
        let (sender, turn) = mpsc::sync_channel(1);
        slots.waiting.push_back(sender);
        drop(slots);
        if turn.recv_timeout(MAX_WAIT).is_ok() {
            return Ok(());
        }
        // Give up under the lock. Otherwise a slot could be passed to us after our last look, and be lost.
        let _slots = lock(&self.slots);
        let last_look = turn.try_recv();
        drop(turn);
        last_look.map_err(|_| {
            let message = format!(
                "all {MAX_CONNECTIONS} connections of the pool have been in use for {MAX_WAIT:?}: run fewer long \
                 queries concurrently, and drop a connection before you ask for another"
            );
            rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), Some(message))
        })
    }

    fn connect(&self) -> rusqlite::Result<Connection> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection = Connection::open_with_flags(&self.file, flags)?;
        temporary::configure(&connection)?;
        connection.authorizer(Some(|context: AuthContext<'_>| match context.action {
            // If the file name of an `ATTACH` is a bound parameter, rusqlite reports the action as `Unknown`,
            // so match that too.
            AuthAction::Attach { .. } | AuthAction::Unknown { code: ffi::SQLITE_ATTACH, .. } => {
                Authorization::Deny
            }
            _ if creates_temporary_object(context) => Authorization::Deny,
            _ => Authorization::Allow,
        }))?;
        Ok(connection)
    }
}

/// Tells the writer whether a copy of the database is in progress. A copy blocks WAL truncation and may take
/// minutes, so the writer does not pause to wait for it as it does for queries.
pub(crate) struct Copies(Weak<()>);

impl Copies {
    pub(crate) fn is_any_running(&self) -> bool {
        self.0.strong_count() > 1
    }
}

/// A read-only [`Connection`], which returns to its [`Pool`] when it is dropped.
#[derive(Debug)]
pub struct PooledConnection<'a> {
    connection: Option<Connection>,
    pool: &'a Pool,
}

impl Deref for PooledConnection<'_> {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("only `drop` takes the connection")
    }
}

impl Drop for PooledConnection<'_> {
    fn drop(&mut self) {
        // Close the connection instead of reusing it if it has an open transaction or an unfinished
        // statement, because the next borrower would see old data.
        let reusable = self.connection.take().filter(|it| it.is_autocommit() && !it.is_busy());
        let mut slots = lock(&self.pool.slots);
        slots.idle.extend(reusable);
        while let Some(next) = slots.waiting.pop_front() {
            // This fails if that borrower has given up.
            if next.try_send(()).is_ok() {
                return;
            }
        }
        slots.taken -= 1;
    }
}
