//! One node of quorate with SQLite: `sqlite-bench DIR ID PORT,PORT,PORT package|by-hand`. It answers each order on standard input with a line.

mod by_hand;
mod load;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate::driver::service::{DiskService, DiskStateMachine, Fallible, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate_sqlite::{Pool, Refusal, Sql, SqlStateMachine, Sqlite};

/// The rows of the large state, and how many of them are written at once.
const LARGE_ROW_BYTES: usize = 16 << 10;
const LARGE_WINDOW: usize = 64;

/// Only the hand-written program counts its copies.
static CHECKPOINTS: AtomicU64 = AtomicU64::new(0);

#[derive(serde::Serialize, serde::Deserialize)]
pub enum Command {
    Fill,
    Put { key: i64, value: Vec<u8> },
}

/// One way to replicate the table.
trait Subject: DiskStateMachine<Command = Command, Options = (), Response: Send> {
    fn changed_rows(response: Self::Response) -> Fallible<u64>;
    fn get(reader: &Self::Reader, key: i64) -> rusqlite::Result<Vec<u8>>;
}

struct OnPackage;

impl SqlStateMachine for OnPackage {
    type Command = Command;
    type Response = u64;

    fn execute(sql: &mut Sql, command: Command) -> Result<u64, Refusal> {
        match command {
            Command::Fill => {
                sql.migrate(1, load::CREATE)?;
                sql.execute(load::FILL, [])
            }
            Command::Put { key, value } => sql.execute(load::PUT, (key, value)),
        }
    }
}

impl Subject for Sqlite<OnPackage> {
    fn changed_rows(response: Result<u64, Refusal>) -> Fallible<u64> {
        Ok(response?)
    }

    fn get(pool: &Pool, key: i64) -> rusqlite::Result<Vec<u8>> {
        pool.connection()?.prepare_cached(load::GET)?.query_row([key], |row| row.get(0))
    }
}

async fn write<S: Subject>(node: DiskService<S>, random: u64) -> Result<(), String> {
    let command = Command::Put { key: load::key(random), value: load::value(random, load::VALUE_BYTES) };
    let response = node.write(command).await.map_err(|error| error.to_string())?;
    let rows = S::changed_rows(response).map_err(|error| error.to_string())?;
    if rows == 1 { Ok(()) } else { Err(format!("{rows} rows")) }
}

async fn read<S: Subject>(node: DiskService<S>, random: u64) -> Result<(), String> {
    let pool = node.reader().await.map_err(|error| error.to_string())?;
    let value = S::get(&pool, load::key(random)).map_err(|error| error.to_string())?;
    if value.len() == load::VALUE_BYTES { Ok(()) } else { Err("a wrong row".to_owned()) }
}

/// Writes or overwrites the large rows. Returns how many attempts have failed.
fn write_large<S: Subject>(node: &DiskService<S>, megabytes: usize) -> usize {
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
    let [_, directory, id, ports, subject] = &arguments[..] else {
        return Err("usage: DIR ID PORT,PORT,PORT package|by-hand".into());
    };
    let me = NodeId(id.parse()?);
    let nodes = (1..).map(NodeId).zip(ports.split(',').map(|port| format!("127.0.0.1:{port}")));
    let setup = Setup::new(ClusterId(1), me, nodes);
    // The script never deletes the directory of a single node.
    if !Path::new(directory).exists() {
        setup.create(directory)?;
    }
    match subject.as_str() {
        "package" => serve(&setup.start_on_disk::<Sqlite<OnPackage>>(directory, ())?, me),
        "by-hand" => serve(&setup.start_on_disk::<by_hand::Table>(directory, ())?, me),
        other => Err(format!("no such subject: {other}").into()),
    }
}

fn serve<S: Subject>(node: &DiskService<S>, me: NodeId) -> Fallible {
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
            "fill" => S::changed_rows(node.write(Command::Fill).wait()?)?.to_string(),
            "write" => runtime.block_on(load::window(&words[1..], move |random| write(own.clone(), random))),
            "read" => runtime.block_on(load::window(&words[1..], move |random| read(own.clone(), random))),
            "large" => write_large(node, words[1].parse()?).to_string(),
            "copies" => CHECKPOINTS.load(Ordering::Relaxed).to_string(),
            other => return Err(format!("no such order: {other}").into()),
        };
        println!("{answer}");
    }
    Ok(())
}
