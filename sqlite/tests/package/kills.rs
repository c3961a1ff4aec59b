//! Three processes are killed inside a migration. Each runs this test again, and finds its settings among the filters of tests.

use std::path::Path;
use std::{env, io, process, thread};

use example_support::{Processes, free_ports, wait};
use quorate_sqlite::{Refusal, Sql, SqlStateMachine, Sqlite, migrate};

use crate::fixture::rows;
use crate::migrations::{REBUILD, SCHEMA};
use crate::nodes::{NODES, start};

const TEST: &str = "kills::a_migration_runs_once_although_its_nodes_are_killed";
/// The row exceeds SQLite's cache, so a part of the transaction reaches the WAL.
const LARGE_ROW: &str = "INSERT INTO author (name) VALUES (zeroblob(4000000))";
const HOLDING: &str = "inside the migration";

#[test]
fn a_migration_runs_once_although_its_nodes_are_killed() {
    if let Some(node) = setting("node=") {
        run_node(node.parse().unwrap());
    }
    let root = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let processes = Processes::new(env::current_exe().unwrap(), root.path());
    for (hold, expected) in [("2", HOLDING), ("none", "2 authors, 2 books")] {
        for node in NODES {
            let settings = [
                format!("node={node}"),
                format!("port={port}"),
                format!("root={}", root.path().display()),
                format!("hold={hold}"),
            ];
            let arguments = [TEST, "--exact", "--nocapture"].map(String::from);
            processes.start(node, arguments.into_iter().chain(settings)).unwrap();
        }
        for node in NODES {
            processes.wait(expected, || processes.log(node).contains(expected).then_some(())).unwrap();
        }
        processes.kill(NODES);
    }
}

fn setting(prefix: &str) -> Option<String> {
    env::args().find_map(|argument| argument.strip_prefix(prefix).map(String::from))
}

/// The process ends with its parent.
fn run_node(me: u16) -> ! {
    let root = setting("root=").unwrap();
    let port = setting("port=").unwrap().parse().unwrap();
    let running = start::<Sqlite<Holder>>(Path::new(&root), port, me);
    let node = running.clone();
    thread::spawn(move || {
        migrate(&node, &[SCHEMA, &format!("{LARGE_ROW}; {REBUILD}")], |number, text| (number, text)).unwrap();
        let pool = wait("a read", || node.reader().wait().ok());
        let counts = "SELECT count(*), 'authors,', (SELECT count(*) FROM book), 'books' FROM author";
        println!("{:?}", rows(&pool.connection().unwrap(), counts));
    });
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    running.shutdown_now();
    process::exit(0)
}

/// It never commits the migration that the setting `hold` names.
struct Holder;

impl SqlStateMachine for Holder {
    type Command = (u32, String);
    type Response = ();

    fn execute(sql: &mut Sql<'_>, (number, text): (u32, String)) -> Result<(), Refusal> {
        sql.migrate(number, &text)?;
        while setting("hold=") == Some(number.to_string()) {
            println!("{HOLDING}");
            thread::park();
        }
        Ok(())
    }
}
