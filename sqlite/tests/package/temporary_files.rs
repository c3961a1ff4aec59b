//! Where temporary files go, and that they change no result. SQLite has one directory for them per process,
//! so most of these tests run in a process of their own.

use std::fs::{self, File};
use std::iter::from_fn;
use std::path::{Path, PathBuf};
use std::{env, process, thread};

use quorate::driver::service::{Batch, DiskStateMachine};
use quorate::raft::Index;
use quorate_sqlite::rusqlite::Connection;
use quorate_sqlite::{Refusal, Sql, SqlStateMachine, Sqlite};

use crate::fixture::{Fixture, State, apply, query, rows, with_numbers};

const ROOT: &str = "QUORATE_TEST_ROOT";
const UPDATE: &str = "UPDATE t SET n = n + 1";

/// Runs the current test again in a new process with 64 file descriptors, where it calls `test` with an empty
/// directory. `SQLITE_TMPDIR` is the subdirectory `sqlite_tmpdir` of that one, or is unset.
fn in_own_process(sqlite_tmpdir: Option<&str>, test: impl FnOnce(&Path)) {
    if let Some(root) = env::var_os(ROOT) {
        return test(Path::new(&root));
    }
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().canonicalize().unwrap();
    let mut child = process::Command::new("sh");
    child.args(["-c", r#"ulimit -n 64 && exec "$@""#, "sh"]).arg(env::current_exe().unwrap());
    child.args(["--exact", thread::current().name().unwrap()]).env(ROOT, &root).env_remove("SQLITE_TMPDIR");
    if let Some(name) = sqlite_tmpdir {
        fs::create_dir_all(root.join(name)).unwrap();
        child.env("SQLITE_TMPDIR", root.join(name));
    }
    let output = String::from_utf8(child.output().unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
}

/// A table `t` with one row per page of 4 KiB.
fn table_of(pages: u32) -> String {
    format!("CREATE TABLE t AS {} SELECT n, zeroblob(4000) AS body FROM number", with_numbers(pages))
}

/// Its command overwrites 2 MB, and then responds with the directories of SQLite's open temporary files.
struct Overwriter;

impl SqlStateMachine for Overwriter {
    type Command = ();
    type Response = Vec<PathBuf>;

    fn execute(sql: &mut Sql<'_>, (): ()) -> Result<Vec<PathBuf>, Refusal> {
        sql.migrate(1, &table_of(500))?;
        sql.execute(UPDATE, [])?;
        let links = fs::read_dir("/proc/self/fd").unwrap();
        let files = links.filter_map(|link| link.ok()?.path().read_link().ok());
        // SQLite creates them without a name, or with its own prefix.
        let temporary =
            files.filter(|file| ["/#", "/etilqs_"].iter().any(|it| file.to_string_lossy().contains(it)));
        Ok(temporary.map(|file| file.parent().unwrap().to_owned()).collect())
    }
}

/// Opens a database in a subdirectory of `home`, as a node does, and returns where its temporary files go.
fn temporary_directories(home: &Path) -> Vec<PathBuf> {
    fs::create_dir_all(home.join("1")).unwrap();
    let (mut state, _, _) = Sqlite::<Overwriter>::open(&home.join("1"), &()).unwrap();
    let batch = Batch::new(vec![(Index(1), ()), (Index(2), ())], vec![1], 0);
    state.apply(batch).unwrap().remove(1).unwrap()
}

#[test]
fn the_first_node_of_a_process_chooses_the_directory() {
    in_own_process(None, |root| {
        assert_eq!(temporary_directories(&root.join("first")), [root.join("first")]);
        assert_eq!(temporary_directories(&root.join("second")), [root.join("first")]);
        // SQLite falls back to its default directories.
        fs::remove_dir_all(root.join("first")).unwrap();
        assert_eq!(temporary_directories(&root.join("second")).len(), 1);
    });
}

#[test]
fn the_environment_can_choose_the_directory() {
    in_own_process(Some("chosen"), |root| {
        assert_eq!(temporary_directories(&root.join("node")), [root.join("chosen")]);
    });
}

/// Why a database in `root` does not open.
fn start_error(root: &Path) -> String {
    fs::create_dir(root.join("1")).unwrap();
    let error = State::open(&root.join("1"), &()).unwrap_err().to_string();
    assert!(error.contains("SQLITE_TMPDIR"), "{error}");
    error
}

#[test]
fn a_directory_with_a_very_long_path_fails_the_start() {
    in_own_process(Some(&"directory/".repeat(49)), |root| {
        assert!(start_error(root).contains("longer than 400 bytes"));
    });
}

#[test]
fn a_missing_directory_fails_the_start() {
    in_own_process(Some("chosen"), |root| {
        fs::remove_dir(root.join("chosen")).unwrap();
        assert!(start_error(root).contains("chosen (No such file"));
    });
}

#[test]
fn a_node_that_cannot_create_temporary_files_does_not_start() {
    in_own_process(None, |root| {
        // A process has write access to this directory, but cannot create a file in it.
        let own = Connection::open_in_memory().unwrap();
        own.pragma_update(None, "temp_store_directory", "/proc/self/fd").unwrap();
        assert!(start_error(root).contains("in /proc/self/fd"));
    });
}

#[test]
fn a_lack_of_descriptors_stops_the_node_and_refuses_nothing() {
    in_own_process(None, |_| {
        for statement in [UPDATE, "SELECT n, body FROM t ORDER BY -n", "SELECT DISTINCT n, body FROM t"] {
            let mut fixture = Fixture::new(&table_of(1000));
            let _all: Vec<_> = from_fn(|| File::open("/dev/null").ok()).collect();
            let error = apply(&mut fixture.state, &[query(statement)]).unwrap_err();
            assert!(error.to_string().contains("unable to open"), "{statement}: {error}");
        }
    });
}

#[test]
fn a_table_of_100_mb_is_updated_and_sorted_in_30_mb() {
    in_own_process(None, |_| {
        let mut fixture = Fixture::new(&table_of(25_600));
        fixture.migrate(2, "ALTER TABLE t ADD week; UPDATE t SET week = n / 7").unwrap();
        fixture.run(UPDATE).unwrap();
        let sorted = "SELECT count(body) FROM (SELECT body FROM t ORDER BY -week LIMIT -1)";
        assert_eq!(fixture.read(sorted), "25600");
        assert_peak_is_below_30_mb();
    });
}

#[test]
fn the_digest_takes_100_mb_of_keys_in_30_mb() {
    in_own_process(None, |_| {
        let mut fixture = Fixture::new("CREATE TABLE t (k PRIMARY KEY, n) WITHOUT ROWID");
        let numbers = with_numbers(12_800);
        fixture.run(&format!("{numbers} INSERT INTO t SELECT format('%-4000d', n), n FROM number")).unwrap();
        // Each row is noted under its old and its new key.
        fixture.run(UPDATE).unwrap();
        assert_peak_is_below_30_mb();
    });
}

fn assert_peak_is_below_30_mb() {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let peak = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap();
    assert!(peak.parse::<u32>().unwrap() < 30_000, "the peak is {peak} kB");
}

#[test]
fn files_and_memory_give_equal_rows_the_same_order() {
    // SQLite merges 16 sorted runs of 2 MB at a time, so this needs two levels of merges.
    let table = table_of(10_000);
    let mut fixture = Fixture::new(&table);
    let in_memory = Connection::open_in_memory().unwrap();
    in_memory.execute_batch(&format!("PRAGMA temp_store = MEMORY; {table}")).unwrap();
    for text in [
        "SELECT n, length(body || '') FROM (SELECT n, body FROM t ORDER BY n % 7 DESC LIMIT -1)",
        "SELECT group_concat(n), length(max(body)) FROM t GROUP BY iif(n % 2, n % 5, n % 5 + 0.0)",
        "SELECT n, length(lag(body) OVER (ORDER BY n % 3)) FROM t WHERE n < 2000",
    ] {
        assert!(fixture.run(text).unwrap() == rows(&in_memory, text).unwrap().join("\n"), "{text}");
    }
}
