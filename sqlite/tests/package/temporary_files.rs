//! A node with a read-only root has no directory for temporary files.

use std::fs;

use quorate::driver::service::{Batch, DiskStateMachine};
use quorate::raft::Index;
use quorate_sqlite::{Refusal, Sql, SqlStateMachine, Sqlite};

use crate::fixture::with_numbers;

/// Its command overwrites 2 MB, and then counts the open temporary files of SQLite.
struct Overwriter;

impl SqlStateMachine for Overwriter {
    type Command = ();
    type Response = usize;

    fn execute(sql: &mut Sql<'_>, (): ()) -> Result<usize, Refusal> {
        sql.migrate(
            1,
            &format!("CREATE TABLE t AS {} SELECT n, zeroblob(1000) FROM number", with_numbers(2000)),
        )?;
        sql.execute("UPDATE t SET n = n + 1", [])?;
        Ok(open_temporary_files())
    }
}

/// SQLite creates them without a name, or with its own prefix.
fn open_temporary_files() -> usize {
    let files = fs::read_dir("/proc/self/fd").unwrap().filter_map(|link| link.ok()?.path().read_link().ok());
    files
        .filter(|file| ["/#", "/etilqs_"].iter().any(|prefix| file.to_string_lossy().contains(prefix)))
        .count()
}

#[test]
fn a_large_command_opens_no_temporary_file() {
    let directory = tempfile::tempdir().unwrap();
    let (mut state, _, _) = Sqlite::<Overwriter>::open(directory.path(), &()).unwrap();
    let batch = Batch::new(vec![(Index(1), ()), (Index(2), ())], vec![1], 0);
    let inherited = open_temporary_files();
    assert_eq!(state.apply(batch).unwrap(), [Ok(inherited), Ok(inherited)]);
}
