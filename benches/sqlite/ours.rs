//! One node of quorate with SQLite: `sqlite-bench DIR ID PORT,PORT,PORT`. It answers each order on standard input with a line.

mod load;

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate::driver::service::{Batch, DiskService, DiskStateMachine, Fallible, Setup};
use quorate::id::{ClusterId, NodeId};
use rusqlite::Connection;
use sqlite_bank::bank::connect;

/// The rows of the large state, and how many of them are written at once.
const LARGE_ROW_BYTES: usize = 16 << 10;
const LARGE_WINDOW: usize = 64;

static CHECKPOINTS: AtomicU64 = AtomicU64::new(0);

#[derive(serde::Serialize, serde::Deserialize)]
enum Command {
    Fill,
    Put { key: i64, value: Vec<u8> },
}

struct Table(Connection);

/// Connections for queries. Opening one costs more than a query.
struct Pool {
    file: PathBuf,
    idle: Mutex<Vec<Connection>>,
}

impl DiskStateMachine for Table {
    type Command = Command;
    type Response = usize;
    type Reader = Pool;
    type Options = ();

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Pool, Option<Vec<u8>>)> {
        let file = directory.join("db");
        let database = Connection::open(&file)?;
        database.execute_batch(
            "PRAGMA journal_mode = WAL; PRAGMA journal_size_limit = 67108864; PRAGMA synchronous = NORMAL;
             CREATE TABLE IF NOT EXISTS stamp (id INTEGER PRIMARY KEY, bytes BLOB, syncs INTEGER);
             INSERT OR IGNORE INTO stamp VALUES (0, NULL, 0)",
        )?;
        database.execute_batch(load::CREATE)?;
        let stamp = database.query_row("SELECT bytes FROM stamp", [], |row| row.get(0))?;
        Ok((Self(database), Pool { file, idle: Mutex::default() }, stamp))
    }

    /// No data can refuse these commands, so they need no savepoint.
    fn apply(&mut self, batch: Batch<Command>) -> Fallible<Vec<usize>> {
        let transaction = self.0.transaction()?;
        let mut responses = Vec::new();
        for (_, command) in batch.commands {
            responses.push(match command {
                Command::Fill => transaction.execute(load::FILL, [])?,
                Command::Put { key, value } => {
                    transaction.prepare_cached(load::PUT)?.execute((key, value))?
                }
            });
        }
        transaction.prepare_cached("UPDATE stamp SET bytes = ?1")?.execute([batch.stamp])?;
        transaction.commit()?;
        Ok(responses)
    }

    fn sync(&mut self) -> Fallible {
        self.0.execute_batch("PRAGMA synchronous = FULL; UPDATE stamp SET syncs = syncs + 1")?;
        Ok(self.0.execute_batch("PRAGMA synchronous = NORMAL")?)
    }

    fn checkpoint(pool: &Pool, directory: &Path) -> Fallible {
        CHECKPOINTS.fetch_add(1, Ordering::Relaxed);
        connect(&pool.file)?.execute("VACUUM INTO ?1", [directory.join("db").to_str()])?;
        Ok(())
    }
}

impl Pool {
    fn get(&self, key: i64) -> rusqlite::Result<Vec<u8>> {
        let idle = self.idle.lock().unwrap().pop();
        let connection = idle.map_or_else(|| connect(&self.file), Ok)?;
        let value = connection.prepare_cached(load::GET)?.query_row([key], |row| row.get(0))?;
        self.idle.lock().unwrap().push(connection);
        Ok(value)
    }
}

async fn write(node: DiskService<Table>, random: u64) -> Result<(), String> {
    let command = Command::Put { key: load::key(random), value: load::value(random, load::VALUE_BYTES) };
    let rows = node.write(command).await.map_err(|error| error.to_string())?;
    if rows == 1 { Ok(()) } else { Err(format!("{rows} rows")) }
}

async fn read(node: DiskService<Table>, random: u64) -> Result<(), String> {
    let pool = node.reader().await.map_err(|error| error.to_string())?;
    let value = pool.get(load::key(random)).map_err(|error| error.to_string())?;
    if value.len() == load::VALUE_BYTES { Ok(()) } else { Err("a wrong row".to_owned()) }
}

/// Writes or overwrites the large rows. Returns how many attempts have failed.
fn write_large(node: &DiskService<Table>, megabytes: usize) -> usize {
    let mut random = load::Random::new(0);
    let rows = (megabytes << 20) / LARGE_ROW_BYTES;
    let mut waiting: Vec<i64> = (load::KEYS as i64..).take(rows).collect();
    waiting.reverse();
    let mut failures = 0;
    while !waiting.is_empty() {
        let keys = waiting.split_off(waiting.len().saturating_sub(LARGE_WINDOW));
        let put = |key| {
            (key, node.write(Command::Put { key, value: load::value(random.number(), LARGE_ROW_BYTES) }))
        };
        let replies: Vec<_> = keys.into_iter().rev().map(put).collect();
        for (key, reply) in replies {
            if let Err(error) = reply.wait() {
                assert!(error.is_transient(), "{error}");
                failures += 1;
                waiting.push(key);
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    }
    failures
}

fn main() -> Fallible {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, directory, id, ports] = &arguments[..] else { return Err("usage: DIR ID PORT,PORT,PORT".into()) };
    let me = NodeId(id.parse()?);
    let nodes = (1..).map(NodeId).zip(ports.split(',').map(|port| format!("127.0.0.1:{port}")));
    let setup = Setup::new(ClusterId(1), me, nodes);
    // The script never deletes the directory of a single node.
    if !Path::new(directory).exists() {
        setup.create(directory)?;
    }
    let node = setup.start_on_disk::<Table>(directory, ())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        let own = node.clone();
        let answer = match words[0] {
            "status" => {
                let status = node.health().status;
                format!(
                    "{} {} {}",
                    u8::from(status.leader == Some(me)),
                    status.term.0,
                    status.applied.index.0
                )
            }
            "fill" => node.write(Command::Fill).wait()?.to_string(),
            "write" => runtime.block_on(load::window(&words[1..], move |random| write(own.clone(), random))),
            "read" => runtime.block_on(load::window(&words[1..], move |random| read(own.clone(), random))),
            "large" => write_large(&node, words[1].parse()?).to_string(),
            "copies" => CHECKPOINTS.load(Ordering::Relaxed).to_string(),
            other => return Err(format!("no such order: {other}").into()),
        };
        println!("{answer}");
    }
    Ok(())
}
