//! A closed-loop load generator: each client has one request in progress. The script `run` calls it.
//!
//! With `resp` and `grpc`, each client has its own connection. With `client`, all share one, as the tasks of a
//! front end do. Every reply is checked, and an error ends the run. The result is one line of JSON.
//!
//! `etcd-load.go` generates the same load through etcd's own client, so change both together.

mod clients;
mod store;

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clients::{Client, Etcd, Redis, connect};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const MAX_KEYS: usize = 10_000;
/// Large values get fewer keys.
const MAX_BYTES: usize = 32 << 20;
const USAGE: &str =
    "usage: load resp|grpc|client ADDRESS KEYS_DIR fill|put|get|ping CLIENTS SECONDS VALUE_BYTES
       load node ID PORT KEYS_DIR DIR";

#[derive(Clone, Copy, PartialEq)]
enum Work {
    /// Writes each key once.
    Fill,
    Put,
    Get,
    Ping,
}

#[derive(Clone)]
struct Load {
    work: Work,
    clients: usize,
    window: Duration,
    value: Bytes,
}

impl Load {
    fn parse(words: &[&str]) -> Result<Self> {
        let [work, clients, seconds, value_bytes] = words else { return Err(USAGE.into()) };
        let work = match *work {
            "fill" => Work::Fill,
            "put" => Work::Put,
            "get" => Work::Get,
            "ping" => Work::Ping,
            _ => return Err(USAGE.into()),
        };
        let value = vec![b'v'; value_bytes.parse::<std::num::NonZero<usize>>()?.get()].into();
        Ok(Self {
            work,
            clients: clients.parse()?,
            window: Duration::try_from_secs_f64(seconds.parse()?)?,
            value,
        })
    }
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["node", id, port, keys, directory] => {
                store::run_node(id.parse()?, port.parse()?, keys.as_ref(), directory.as_ref()).await
            }
            [protocol, address, keys, ref load @ ..] => {
                generate(protocol, address, keys.as_ref(), &Load::parse(load)?).await
            }
            _ => Err(USAGE.into()),
        }
    })
}

async fn generate(protocol: &str, address: &str, keys: &Path, load: &Load) -> Result<()> {
    match protocol {
        "resp" => measure(load, async || Redis::open(connect(address).await?).await).await,
        "grpc" => measure(load, async || Etcd::open(connect(address).await?).await).await,
        "client" => {
            let shared = store::connect(address, keys).await?;
            measure(load, async || Ok(shared.clone())).await
        }
        _ => Err(USAGE.into()),
    }
}

async fn measure<C: Client>(load: &Load, open: impl AsyncFn() -> Result<C>) -> Result<()> {
    let mut connections = Vec::new();
    for _ in 0..load.clients {
        connections.push(open().await?);
    }
    let start = Instant::now();
    let spawn = |(first, client)| {
        tokio::task::spawn_local(run(
            client,
            load.clone(),
            (first..).step_by(load.clients),
            start + load.window,
        ))
    };
    let tasks: Vec<_> = connections.into_iter().enumerate().map(spawn).collect();
    let mut latencies = Vec::new();
    for task in tasks {
        latencies.extend(task.await??);
    }
    let (count, seconds) = (latencies.len(), start.elapsed().as_secs_f64());
    latencies.sort_unstable();
    let [p50, p99, max] =
        [50, 99, 100].map(|percent| latencies[(count - 1) * percent / 100].as_secs_f64() * 1e3);
    println!(r#"{{"count": {count}, "seconds": {seconds}, "p50": {p50}, "p99": {p99}, "max": {max}}}"#);
    Ok(())
}

/// Runs one client, and returns the latency of each request.
async fn run(
    mut client: impl Client,
    Load { work, value, .. }: Load,
    numbers: impl Iterator<Item = usize>,
    end: Instant,
) -> Result<Vec<Duration>> {
    let keys = (MAX_BYTES / value.len()).clamp(1, MAX_KEYS);
    let mut latencies = Vec::new();
    for number in numbers {
        // A prime factor scatters the requests over all keys.
        let key = format!("key-{:08}", number * 7919 % keys);
        let sent = Instant::now();
        match work {
            Work::Fill if number >= keys => break,
            Work::Put | Work::Get | Work::Ping if sent >= end => break,
            Work::Fill | Work::Put => client.put(&key, &value).await?,
            Work::Get => client.get(&key, &value).await?,
            Work::Ping => client.ping().await?,
        }
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}
