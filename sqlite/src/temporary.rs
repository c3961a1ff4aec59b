//! Chooses where SQLite keeps temporary data: the old content of the pages that a command overwrites, and the
//! rows of large sorts. These data can be as large as a table, so they must go into files.
//!
//! By default, SQLite puts temporary files into `/var/tmp` or `/tmp`. On a server these are often read-only,
//! in memory, or much smaller than the database, so we want the files on the database's volume. Only a custom
//! VFS can choose a directory per connection, and that needs unsafe code. So we use the deprecated
//! `PRAGMA temp_store_directory`, which applies to the whole process.

use std::env;
use std::path::{self, Path, PathBuf};
use std::sync::Mutex;

use quorate::driver::service::Fallible;
use rusqlite::{Connection, OptionalExtension};

use crate::lock;

/// If the path of a temporary file exceeds 512 bytes, SQLite fails with the same code as for a wrong
/// statement. We would then refuse a command that the other nodes accept, so we reject such directories.
const MAX_DIRECTORY_BYTES: usize = 400;

/// Writes more pages than the cache holds, so that SQLite has to create a temporary file.
const PROBE: &str = "
    PRAGMA temp_store = FILE;
    PRAGMA temp.cache_size = 1;
    CREATE TEMP TABLE probe AS SELECT zeroblob(65536)";

/// Chooses the directory for the temporary files of the database in `directory`, and checks that SQLite can
/// create them. Otherwise the node would start, and then stop at the first large command.
pub(crate) fn prepare(directory: &Path) -> Fallible {
    let scratch = Connection::open_in_memory()?;
    // On Unix, SQLite falls back to its default directories if ours is deleted later. On Windows it does not,
    // so every temporary file of the process would fail from then on.
    if cfg!(unix) {
        redirect_once(&scratch, directory)?;
    }
    let chosen = current_directory(&scratch)?;
    let chosen = Path::new(chosen.as_deref().unwrap_or("the temporary directory of the user"));
    check_length(chosen).and_then(|()| Ok(scratch.execute_batch(PROBE)?)).map_err(unusable(chosen))
}

pub(crate) fn configure(connection: &Connection) -> rusqlite::Result<()> {
    // A sort in files orders equal rows as a sort in memory does, but only without helper threads.
    connection.execute_batch("PRAGMA temp_store = FILE; PRAGMA threads = 0")
}

/// Sends the temporary files of the process to `SQLITE_TMPDIR`, or else to the parent of `directory`, unless
/// the application or another node has already chosen a directory. We use the parent because a copy from the
/// leader replaces `directory`.
///
/// We must never replace an earlier choice. SQLite would free the old path, which other threads read without
/// a lock when they open a temporary file.
fn redirect_once(scratch: &Connection, directory: &Path) -> Fallible {
    static CHOOSING: Mutex<()> = Mutex::new(());
    let _choosing = lock(&CHOOSING);
    if current_directory(scratch)?.is_some() {
        return Ok(());
    }
    let target = match env::var_os("SQLITE_TMPDIR").filter(|value| !value.is_empty()) {
        Some(value) => PathBuf::from(value),
        None => path::absolute(directory)?.parent().unwrap_or(directory).to_owned(),
    };
    redirect(scratch, &target).map_err(unusable(&target))
}

fn redirect(scratch: &Connection, target: &Path) -> Fallible {
    check_length(target)?;
    // The pragma accepts a plain file too, and SQLite would then silently use its default directories.
    if !target.metadata()?.is_dir() {
        return Err("it is not a directory".into());
    }
    let target = target.to_str().ok_or("the path is not UTF-8")?;
    Ok(scratch.pragma_update(None, "temp_store_directory", target)?)
}

fn check_length(directory: &Path) -> Fallible {
    if directory.as_os_str().len() > MAX_DIRECTORY_BYTES {
        return Err(format!("the path is longer than {MAX_DIRECTORY_BYTES} bytes").into());
    }
    Ok(())
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Returns a function for `map_err` that adds the `directory` and the remedy to an error.
fn unusable(directory: &Path) -> impl Fn(Failure) -> Failure {
    let variable = if cfg!(unix) { "SQLITE_TMPDIR" } else { "TMP" };
    move |cause| {
        let directory = directory.display();
        format!(
            "SQLite cannot create temporary files in {directory} ({cause}): correct that, or set the \
             environment variable {variable} to another directory"
        )
        .into()
    }
}

fn current_directory(scratch: &Connection) -> rusqlite::Result<Option<String>> {
    scratch.query_row("PRAGMA temp_store_directory", [], |row| row.get(0)).optional()
}
