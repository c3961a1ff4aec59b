//! Read-only connections, for queries and copies beside the writes.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use quorate::driver::service::Fallible;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Connection, OpenFlags};

use crate::guards::creates_temporary_object;
use crate::lock;

const MAX_IDLE_CONNECTIONS: usize = 32;

/// The read-only connections to the data of one node. `reader()` and `local_reader()` of the service return it.
#[derive(Debug)]
pub struct Pool {
    file: PathBuf,
    idle: Mutex<Vec<Connection>>,
    /// Each running copy holds a clone.
    copy_token: Arc<()>,
}

impl Pool {
    /// Lends a connection, and opens one if none is idle. Up to 32 idle ones stay open.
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

    pub(crate) fn new(file: PathBuf) -> Self {
        Self { file, idle: Mutex::default(), copy_token: Arc::default() }
    }

    pub(crate) fn copies(&self) -> Copies {
        Copies(Arc::downgrade(&self.copy_token))
    }

    /// Copies the pages. `VACUUM INTO` would reorder the schema, on which the order of triggers and indices depends.
    pub(crate) fn copy_into(&self, directory: &Path) -> Fallible {
        const ALL_PAGES: i32 = -1;
        let _running = Arc::clone(&self.copy_token);
        let source = self.connect()?;
        let mut copy =
            Connection::open(directory.join(self.file.file_name().ok_or("the file has no name")?))?;
        copy.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
        // In smaller steps, the copy would begin again after each batch.
        match Backup::new(&source, &mut copy)?.step(ALL_PAGES)? {
            StepResult::Done => Ok(()),
            other => Err(format!("SQLite's backup has ended with {other:?}: try again").into()),
        }
    }

    fn connect(&self) -> rusqlite::Result<Connection> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection = Connection::open_with_flags(&self.file, flags)?;
        connection.execute_batch("PRAGMA temp_store = MEMORY")?;
        connection.authorizer(Some(|context: AuthContext<'_>| match context.action {
            // An `ATTACH` whose file is a parameter counts as unknown.
            AuthAction::Attach { .. } | AuthAction::Unknown { code: rusqlite::ffi::SQLITE_ATTACH, .. } => {
                Authorization::Deny
            }
            _ if creates_temporary_object(context) => Authorization::Deny,
            _ => Authorization::Allow,
        }))?;
        Ok(connection)
    }
}

/// The writer's view of the copies of a pool. It does not pause for one, because a copy may take minutes.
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
        // An open transaction would show old data to the next borrower.
        let Some(connection) = self.connection.take().filter(|it| it.is_autocommit() && !it.is_busy()) else {
            return;
        };
        let mut idle = lock(&self.pool.idle);
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(connection);
        }
    }
}
