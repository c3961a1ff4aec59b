//! The guide's recipe for exporting a plain SQLite file.

use std::path::Path;

use quorate::driver::service::Fallible;
use quorate_sqlite::Pool;
use quorate_sqlite::rusqlite::Connection;
use quorate_sqlite::rusqlite::backup::{Backup, StepResult};

use crate::fixture::{Fixture, rows};

fn export(pool: &Pool, file: &Path) -> Fallible {
    let source = pool.connection()?;
    let mut target = Connection::open(file)?;
    // Copy all pages in one step, because a write between two steps would restart the copy.
    let result = Backup::new(&source, &mut target)?.step(-1)?;
    if result == StepResult::Done { Ok(()) } else { Err("a file is locked: try again".into()) }
}

#[test]
fn an_export_is_one_file_with_the_latest_rows() {
    let mut fixture = Fixture::new("CREATE TABLE t (v)");
    fixture.run("INSERT INTO t VALUES (7)").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("export.db");
    export(&fixture.pool, &file).unwrap();
    assert!(
        fixture
            .pool
            .connection()
            .unwrap()
            .execute("VACUUM INTO ?", [directory.path().join("other.db").to_str()])
            .is_err()
    );
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    assert_eq!(rows(&Connection::open(file).unwrap(), "SELECT v FROM t").unwrap(), ["7"]);
}
