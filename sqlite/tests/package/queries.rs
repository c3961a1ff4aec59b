//! Queries beside the writes, and the size of the files.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};
use std::{env, thread};

use quorate::driver::service::{DiskStateMachine, Fallible};
use quorate_sqlite::rusqlite::{Connection, ErrorCode};
use quorate_sqlite::{Pool, PooledConnection};

use crate::fixture::{Fixture, State, apply, careless, query, rows};

const SCHEMA: &str = "CREATE TABLE t (v); INSERT INTO t VALUES (0)";
const MIB: u64 = 1 << 20;

fn begin_query(pool: &Pool) -> PooledConnection<'_> {
    let connection = pool.connection().unwrap();
    connection.execute_batch("BEGIN").unwrap();
    rows(&connection, "SELECT count(*) FROM t").unwrap();
    connection
}

#[test]
fn a_borrower_leaves_nothing_to_the_next() {
    let mut fixture = Fixture::new(SCHEMA);
    for text in ["DELETE FROM t", "CREATE TEMP TABLE t (v)", "ATTACH ':memory:' AS other"] {
        assert!(fixture.pool.connection().unwrap().execute_batch(text).is_err(), "{text}");
    }
    drop(begin_query(&fixture.pool));
    fixture.run("UPDATE t SET v = 1").unwrap();
    assert_eq!(fixture.read("SELECT v FROM t WHERE date('now') > '2000'"), "1");
}

#[test]
fn the_33rd_borrower_waits_for_a_connection() {
    let Fixture { state: _state, pool, directory: _directory } = Fixture::new(SCHEMA);
    // These have open transactions, so they are closed instead of reused.
    let mut lent: Vec<_> = (0..32).map(|_| begin_query(&pool)).collect();
    thread::scope(|scope| {
        let borrow = || rows(&pool.connection().unwrap(), "SELECT v FROM t").unwrap();
        let waiting: Vec<_> = (0..8).map(|_| scope.spawn(borrow)).collect();
        thread::sleep(Duration::from_millis(300));
        assert!(!waiting.iter().any(|thread| thread.is_finished()));
        State::checkpoint(&pool, tempfile::tempdir().unwrap().path()).unwrap();
        lent.pop();
        waiting.into_iter().for_each(|thread| assert_eq!(thread.join().unwrap(), ["0"]));
    });
}

#[test]
fn a_borrower_that_gives_up_loses_no_slot() {
    let fixture = Fixture::new(SCHEMA);
    let borrow_all = || (0..32).map(|_| fixture.pool.connection().unwrap()).collect::<Vec<_>>();
    let lent = borrow_all();
    let error = fixture.pool.connection().unwrap_err();
    assert_eq!(error.sqlite_error_code(), Some(ErrorCode::DatabaseBusy));
    assert!(error.to_string().contains("all 32 connections"), "{error}");
    drop(lent);
    borrow_all();
}

/// The guide's recipe.
fn check_integrity(pool: &Pool) -> Fallible<String> {
    let connection = pool.connection()?;
    // The check of an FTS5 table trusts what the connection has cached, so drop that first.
    connection.execute_batch("PRAGMA writable_schema = RESET")?;
    Ok(connection.query_row("PRAGMA integrity_check", [], |row| row.get(0))?) // "ok"
}

#[test]
fn a_sound_fts5_table_passes_the_integrity_check() {
    let mut fixture = Fixture::new("CREATE VIRTUAL TABLE note USING fts5 (body)");
    fixture.run("INSERT INTO note VALUES ('green tea')").unwrap();
    assert_eq!(fixture.read("SELECT count(*) FROM note('tea')"), "1");
    fixture.run("INSERT INTO note VALUES ('black tea')").unwrap();
    assert_eq!(check_integrity(&fixture.pool).unwrap(), "ok");
}

/// A query can hold that lock for a moment.
#[test]
fn a_command_that_reads_first_waits_for_the_write_lock() {
    let mut fixture = Fixture::new(SCHEMA);
    let holder = Connection::open(fixture.directory.path().join("sqlite.db")).unwrap();
    holder.execute_batch("BEGIN IMMEDIATE").unwrap();
    thread::spawn(move || {
        thread::sleep(Duration::from_millis(200));
        drop(holder);
    });
    let counts = fixture.apply(careless(&["SELECT v FROM t", "UPDATE t SET v = 1"]));
    assert_eq!(counts.as_deref(), Ok("[Some(0), Some(1)]"));
}

#[test]
fn overlapping_queries_do_not_let_the_wal_grow_for_ever() {
    let Fixture { mut state, pool, directory } = Fixture::new(SCHEMA);
    let wal_bytes = || directory.path().join("sqlite.db-wal").metadata().unwrap().len();
    let is_done = AtomicBool::new(false);
    let mut running = begin_query(&pool);
    let has_shrunk = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(SeqCst) {
                // The next query begins before this one ends.
                let next = begin_query(&pool);
                thread::sleep(Duration::from_millis(200));
                running = next;
            }
        });
        // Enough for a second pause, in case the machine stalls during the first.
        let has_shrunk = (0..200).any(|number| {
            let before = wal_bytes();
            let overwrite = query(&format!("UPDATE t SET v = zeroblob({})", MIB + number));
            apply(&mut state, &[overwrite]).is_ok() && wal_bytes() < before
        });
        is_done.store(true, SeqCst);
        has_shrunk
    });
    assert!(has_shrunk, "the WAL has {} bytes", wal_bytes());
}

#[test]
fn deleted_bytes_are_reusable_until_a_sync_frees_them() {
    let mut fixture = Fixture::new(SCHEMA);
    fixture.run(&format!("UPDATE t SET v = zeroblob({MIB})")).unwrap();
    fixture.state.sync().unwrap();
    assert_eq!(fixture.state.reusable_bytes().unwrap(), 0);
    fixture.run("DELETE FROM t").unwrap();
    assert!(fixture.state.reusable_bytes().unwrap() >= MIB);
    fixture.state.sync().unwrap();
    assert!(fixture.directory.path().join("sqlite.db").metadata().unwrap().len() < MIB / 16);
}

#[test]
fn a_long_query_does_not_pause_every_batch() {
    const BATCHES: u32 = 10;
    const PAUSE: Duration = Duration::from_secs(3);
    let Fixture { mut state, pool, directory: _directory } = Fixture::new(SCHEMA);
    let _running = begin_query(&pool);
    apply(&mut state, &[query(&format!("INSERT INTO t VALUES (zeroblob({}))", 81 * MIB))]).unwrap();
    let began = Instant::now();
    for _ in 0..BATCHES {
        apply(&mut state, &[query("INSERT INTO t VALUES (1)")]).unwrap();
    }
    assert!(began.elapsed() < PAUSE * BATCHES);
}

/// The query prevents a checkpoint, which would sync too.
#[test]
fn a_sync_beside_a_query_reaches_the_disk() {
    assert_fsyncs_wal_between_marks(|| {
        let Fixture { mut state, pool, directory: _directory } = Fixture::new(SCHEMA);
        state.sync().unwrap();
        let _running = begin_query(&pool);
        apply(&mut state, &[query("UPDATE t SET v = 1")]).unwrap();
        eprintln!("{MARK}");
        state.sync().unwrap();
        eprintln!("{MARK}");
    });
}

#[test]
fn the_wal_is_fsynced_before_a_checkpoint_is_due() {
    assert_fsyncs_wal_between_marks(|| {
        let Fixture { mut state, pool, directory: _directory } = Fixture::new(SCHEMA);
        // The last connection to close makes a checkpoint, so keep another one open.
        let _running = begin_query(&pool);
        eprintln!("{MARK}");
        apply(&mut state, &[query(&format!("UPDATE t SET v = zeroblob({})", 3 * MIB))]).unwrap();
        drop(state);
        eprintln!("{MARK}");
    });
}

const MARK: &str = "BEFORE_AND_AFTER_THE_SYNC";

/// Runs the current test again under `strace`, where it calls `test`, which prints `MARK` twice.
fn assert_fsyncs_wal_between_marks(test: impl FnOnce()) {
    if env::var_os(MARK).is_some() {
        return test();
    }
    let mut strace = Command::new("strace");
    strace.args(["-f", "-y", "-e", "fsync,fdatasync"]).arg(env::current_exe().unwrap());
    strace.args(["--exact", thread::current().name().unwrap(), "--nocapture"]).env(MARK, "1");
    let output = match strace.output() {
        Err(_) if env::var_os("CI").is_none() || !cfg!(target_os = "linux") => {
            return eprintln!("skipped: strace is not installed");
        }
        output => output.expect("strace runs"),
    };
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(trace.split(MARK).nth(1).is_some_and(|calls| calls.contains("sqlite.db-wal")), "{trace}");
}
