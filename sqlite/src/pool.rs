//! The pool of read-only connections. Queries, and copies of the whole database, use them concurrently with
//! the writer.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use quorate::driver::service::Fallible;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Connection, OpenFlags};

use crate::guards::creates_temporary_object;
use crate::lock;
use crate::temporary::TempStore;

const MAX_IDLE_CONNECTIONS: usize = 32;

/// The read-only connections to the data of one node. `reader()` and `local_reader()` of the service return it.
#[derive(Debug)]
pub struct Pool {
    file: PathBuf,
    temp_store: TempStore,
    idle: Mutex<Vec<Connection>>,
    /// Each running `copy_into` holds a clone of this, so its reference count tells the writer whether a copy
    /// is in progress.
    copy_token: Arc<()>,
}

impl Pool {
    /// Lends a connection, and opens one if none is idle. Up to 32 idle ones stay open.
    ///
    /// **Limit your concurrent queries**, for example with a semaphore, because the pool does not. Each
    /// connection takes two file descriptors, and more for a large sort. If the process runs out of them,
    /// queries fail, and the node stops when it next needs a file.
    ///
    /// Each statement sees the latest data. For several that must see the same data, call [`Connection::unchecked_transaction`].
    /// Temporary objects and `ATTACH` are not authorized, because the next borrower would find them.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn connection(&self) -> rusqlite::Result<PooledConnection<'_>> {
        let idle = lock(&self.idle).pop();
        let connection = idle.map_or_else(|| self.connect(), Ok)?;
        Ok(PooledConnection { connection: Some(connection), pool: self })
    }

    pub(crate) fn new(file: PathBuf, temp_store: TempStore) -> Self {
        Self { file, temp_store, idle: Mutex::default(), copy_token: Arc::default() }
    }

    pub(crate) fn copies(&self) -> Copies {
        Copies(Arc::downgrade(&self.copy_token))
    }

    /// Copies the database into `directory` page by page, with SQLite's backup API. We avoid `VACUUM INTO`,
    /// because it reorders the schema, and with it the order in which triggers fire and indexes are
    /// considered.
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

    fn connect(&self) -> rusqlite::Result<Connection> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection = Connection::open_with_flags(&self.file, flags)?;
        self.temp_store.configure(&connection)?;
        connection.authorizer(Some(|context: AuthContext<'_>| match context.action {
            // If the file name of an `ATTACH` is a bound parameter, rusqlite reports the action as `Unknown`,
            // so match that too.
            AuthAction::Attach { .. } | AuthAction::Unknown { code: rusqlite::ffi::SQLITE_ATTACH, .. } => {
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
        let Some(connection) = self.connection.take().filter(|it| it.is_autocommit() && !it.is_busy()) else {
            return;
        };
        let mut idle = lock(&self.pool.idle);
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(connection);
        }
    }
}
