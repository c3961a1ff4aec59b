//! Nodes in this process.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use example_support::{free_ports, wait};
use quorate::driver::service::{DiskService, DiskStateMachine, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::replicated::Error;
use quorate_sqlite::rusqlite::Connection;
use quorate_sqlite::{MigrationError, Refusal, Sql, SqlStateMachine, Sqlite, migrate};

use crate::fixture::{Command, State, query, rows};

pub(crate) const NODES: [u16; 3] = [1, 2, 3];
const MIGRATIONS: &[&str] = &["CREATE TABLE t (v)", "INSERT INTO t VALUES (1)"];

pub(crate) fn start<D: DiskStateMachine<Options = ()>>(root: &Path, port: u16, me: u16) -> DiskService<D> {
    let nodes = NODES.map(|node| (NodeId(node.into()), format!("127.0.0.1:{}", port + node - 1)));
    let setup = Setup::new(ClusterId(1), NodeId(me.into()), nodes);
    let directory = root.join(me.to_string());
    if !directory.exists() {
        setup.create(&directory).unwrap();
    }
    setup.start_on_disk(directory, ()).unwrap()
}

#[test]
fn every_node_migrates_at_every_start() {
    let root = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let nodes = NODES.map(|me| start::<State>(root.path(), port, me));
    thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| migrate(node, MIGRATIONS, Command::Migrate).unwrap());
        }
    });
    let pool = wait("a read", || nodes[0].reader().wait().ok());
    assert_eq!(rows(&pool.connection().unwrap(), "SELECT v FROM t").unwrap(), ["1"]);
    drop(pool);
    let edited = migrate(&nodes[0], &["CREATE TABLE t (w)"], Command::Migrate);
    assert!(matches!(edited, Err(MigrationError::Refused(1, _))), "{edited:?}");

    for node in &nodes {
        node.shutdown_now();
        let _ = node.join();
    }
    let stopped = migrate(&nodes[0], MIGRATIONS, Command::Migrate);
    assert!(matches!(stopped, Err(MigrationError::Request(1, _))), "{stopped:?}");
    let alone = start::<State>(root.path(), port, 1);
    assert_eq!(migrate(&alone, MIGRATIONS, Command::Migrate), Ok(()));
}

#[test]
fn a_row_that_differs_is_reported_once_a_command_changes_it() {
    let root = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let nodes = NODES.map(|me| start::<State>(root.path(), port, me));
    migrate(&nodes[2], MIGRATIONS, Command::Migrate).unwrap();
    let outsider = Connection::open(root.path().join("3/quorate.state/1/sqlite.db")).unwrap();
    outsider.execute("UPDATE t SET v = 1000", []).unwrap();
    wait("only node 3 to be diverged", || {
        let _ = nodes[0].write(query("UPDATE t SET v = v + 1")).wait();
        (nodes.each_ref().map(|node| node.health().status.diverged.is_some()) == [false, false, true])
            .then_some(())
    });
}

/// Starts a cluster of one node, and creates its store if `directory` is missing.
fn start_alone<D: DiskStateMachine<Options = ()>>(directory: &Path) -> Result<DiskService<D>, String> {
    let setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), format!("127.0.0.1:{}", free_ports(1)))]);
    if !directory.exists() {
        setup.create(directory).unwrap();
    }
    setup.start_on_disk(directory, ()).map_err(|error| error.to_string())
}

#[test]
fn a_migration_that_is_too_large_is_known_not_to_have_run() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("data");
    let node = start_alone::<State>(&directory).unwrap();
    let error = migrate(&node, &[&"SELECT 1;".repeat(150_000)], Command::Migrate).unwrap_err();
    assert!(matches!(error, MigrationError::Request(1, Error::NotApplied(_))), "{error}");
    assert!(error.to_string().contains("too large"), "{error}");
}

/// Defines a release of a program whose command is an enum `Command` with these variants. Each variant stores
/// its name.
macro_rules! release {
    ($module:ident: $($variant:ident),+) => {
        mod $module {
            use quorate_sqlite::{Refusal, Sql, SqlStateMachine};

            #[derive(Debug, serde::Serialize, serde::Deserialize)]
            pub(super) enum Command { $($variant),+ }

            pub(super) struct Account;

            impl SqlStateMachine for Account {
                type Command = Command;
                type Response = u64;

                fn execute(sql: &mut Sql<'_>, command: Command) -> Result<u64, Refusal> {
                    sql.migrate(1, "CREATE TABLE t (v)")?;
                    sql.execute("INSERT INTO t VALUES (?)", [format!("{command:?}")])
                }
            }
        }
    };
}
release!(first: Deposit, Withdraw);
release!(inserted: Deposit, Refund, Withdraw);
release!(appended: Deposit, Withdraw, Refund);

/// Lets the first release withdraw, and `S` apply that command again, as after a power cut that the database
/// has not survived. Returns what `S` has stored, or why its node has stopped.
fn replayed_by<S: SqlStateMachine>() -> Result<Vec<String>, String> {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("data");
    let node = start_alone::<Sqlite<first::Account>>(&directory).unwrap();
    wait("level 3", || (node.health().status.level >= 3).then_some(()));
    node.write(first::Command::Withdraw).wait().unwrap().unwrap();
    node.shutdown_now();
    let _ = node.join();
    drop(node);
    for file in directory.join("quorate.state/1").read_dir().unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }

    let node = start_alone::<Sqlite<S>>(&directory)?;
    match node.reader().wait() {
        Ok(pool) => Ok(rows(&pool.connection().unwrap(), "SELECT v FROM t").unwrap()),
        Err(_) => {
            node.shutdown_now();
            Err(node.join().unwrap_err().to_string())
        }
    }
}

#[test]
fn an_inserted_variant_is_rejected_rather_than_misread() {
    assert_eq!(replayed_by::<appended::Account>().unwrap(), ["Withdraw"]);
    let error = replayed_by::<inserted::Account>().unwrap_err();
    assert!(error.contains("Command"), "{error}");
}

struct Retired;

impl SqlStateMachine for Retired {
    type Command = ();
    type Response = ();
    const VERSION: u32 = 5;
    const MIN_VERSION: u32 = 4;

    fn execute(_: &mut Sql<'_>, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

#[test]
fn the_node_learns_which_versions_the_program_implements() {
    assert_eq!((Sqlite::<Retired>::MIN_VERSION, Sqlite::<Retired>::VERSION), (4, 5));
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
static RUNS: AtomicU32 = AtomicU32::new(0);

/// Its first command outlasts the request.
struct SlowRefuser;

impl SqlStateMachine for SlowRefuser {
    type Command = ();
    type Response = ();

    fn execute(_: &mut Sql<'_>, (): ()) -> Result<(), Refusal> {
        if RUNS.fetch_add(1, SeqCst) == 0 {
            thread::sleep(REQUEST_TIMEOUT * 2);
        }
        Err(Refusal::new("too late"))
    }
}

#[test]
fn a_migration_that_is_refused_after_the_timeout_runs_once() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("data");
    let mut setup =
        Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), format!("127.0.0.1:{}", free_ports(1)))]);
    setup.config.request_timeout = REQUEST_TIMEOUT;
    setup.create(&directory).unwrap();
    let node = setup.start_on_disk::<Sqlite<SlowRefuser>>(directory, ()).unwrap();
    assert_eq!(
        migrate(&node, MIGRATIONS, |_, _| ()),
        Err(MigrationError::Refused(1, Refusal::new("too late")))
    );
    assert_eq!(RUNS.load(SeqCst), 1);
}
