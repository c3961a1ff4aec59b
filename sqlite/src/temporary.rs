//! Chooses where SQLite keeps temporary data: the old content of the pages that a command overwrites, and the
//! rows of large sorts. The choice affects no result, so it may differ between nodes.
//!
//! By default, SQLite puts temporary files into `/var/tmp` or `/tmp`. On a server these are often read-only,
//! in memory, or much smaller than the database, so we want the files on the database's volume. Only a custom
//! VFS can choose a directory per connection, and that needs unsafe code. So we use the deprecated
//! `PRAGMA temp_store_directory`, which applies to the whole process.

use std::env;
use std::path::{self, Path};
use std::sync::Mutex;

use quorate::driver::service::Fallible;
use rusqlite::{Connection, OptionalExtension};

use crate::lock;

/// If the path of a temporary file exceeds 512 bytes, SQLite fails with the same code as for a wrong
/// statement. We would then refuse a command that the other nodes accept, so we avoid such directories.
const MAX_DIRECTORY_BYTES: usize = 400;

/// Writes more pages than the cache holds, so that SQLite has to create a temporary file.
const PROBE: &str = "
    PRAGMA temp_store = FILE;
    PRAGMA temp.cache_size = 1;
    CREATE TEMP TABLE probe AS SELECT zeroblob(65536)";

/// Where the connections to one database keep their temporary data.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TempStore {
    File,
    Memory,
}

impl TempStore {
    /// Chooses files for the database in `directory`, unless SQLite cannot create any.
    pub(crate) fn choose(directory: &Path) -> Self {
        if prepare_files(directory).is_ok() { Self::File } else { Self::Memory }
    }

    pub(crate) fn configure(self, connection: &Connection) -> rusqlite::Result<()> {
        connection.execute_batch(match self {
            // A sort in files orders equal rows as a sort in memory does, but only without helper threads.
            Self::File => "PRAGMA temp_store = FILE; PRAGMA threads = 0",
            Self::Memory => "PRAGMA temp_store = MEMORY",
        })
    }
}

fn prepare_files(directory: &Path) -> Fallible {
    let scratch = Connection::open_in_memory()?;
    // On Unix, SQLite falls back to its default directories if ours is deleted later. On Windows it does not,
    // so every temporary file of the process would fail from then on.
    if cfg!(unix) && env::var_os("SQLITE_TMPDIR").is_none() {
        redirect_once(&scratch, directory)?;
    }
    let variables = ["SQLITE_TMPDIR", "TMPDIR"].into_iter().filter_map(env::var_os);
    let mut candidates = variables.chain(current_directory(&scratch)?.map(Into::into));
    if candidates.any(|candidate| candidate.len() > MAX_DIRECTORY_BYTES) {
        return Err("the path of a temporary directory is too long".into());
    }
    Ok(scratch.execute_batch(PROBE)?)
}

/// Sends the temporary files of the process to the parent of `directory`, unless the application or another
/// node has already chosen a directory. We use the parent because a copy from the leader replaces
/// `directory`.
///
/// We must never replace an earlier choice. SQLite would free the old path, which other threads read without
/// a lock when they open a temporary file.
fn redirect_once(scratch: &Connection, directory: &Path) -> Fallible {
    static CHOOSING: Mutex<()> = Mutex::new(());
    let _choosing = lock(&CHOOSING);
    let directory = path::absolute(directory)?;
    let parent = directory.parent().and_then(Path::to_str);
    if let Some(parent) = parent.filter(|parent| parent.len() <= MAX_DIRECTORY_BYTES)
        && current_directory(scratch)?.is_none()
    {
        scratch.pragma_update(None, "temp_store_directory", parent)?;
    }
    Ok(())
}

fn current_directory(scratch: &Connection) -> rusqlite::Result<Option<String>> {
    scratch.query_row("PRAGMA temp_store_directory", [], |row| row.get(0)).optional()
}
