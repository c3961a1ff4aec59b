//! A closed-loop load generator: each client has its own connection, and one request in progress. The script `run` calls it.
//!
//! Every reply is checked, and an error ends the run. The result is one line of JSON.

mod clients;

use std::time::{Duration, Instant};

use clients::{Client, Etcd, Redis};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const KEYS: usize = 10_000;
const VALUE: [u8; 256] = [b'v'; 256];
const USAGE: &str = "usage: load resp|grpc fill|put|get|ping ADDRESS CLIENTS SECONDS";

#[derive(Clone, Copy, PartialEq)]
enum Work {
    /// Writes each key once.
    Fill,
    Put,
    Get,
    Ping,
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, protocol, work, address, clients, seconds] = &args[..] else { return Err(USAGE.into()) };
    let work = match work.as_str() {
        "fill" => Work::Fill,
        "put" => Work::Put,
        "get" => Work::Get,
        "ping" => Work::Ping,
        _ => return Err(USAGE.into()),
    };
    let (clients, window) = (clients.parse()?, Duration::try_from_secs_f64(seconds.parse()?)?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let tasks = tokio::task::LocalSet::new();
    match protocol.as_str() {
        "resp" => tasks.block_on(&runtime, measure::<Redis>(work, address, clients, window)),
        "grpc" => tasks.block_on(&runtime, measure::<Etcd>(work, address, clients, window)),
        _ => Err(USAGE.into()),
    }
}

async fn measure<C: Client>(work: Work, address: &str, clients: usize, window: Duration) -> Result<()> {
    let mut connections = Vec::new();
    for _ in 0..clients {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        connections.push(C::open(stream).await?);
    }
    let start = Instant::now();
    let spawn = |(first, client)| {
        tokio::task::spawn_local(run(client, work, (first..).step_by(clients), start + window))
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
    work: Work,
    numbers: impl Iterator<Item = usize>,
    end: Instant,
) -> Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    for number in numbers {
        // A prime factor scatters the requests over all keys.
        let key = format!("key-{:08}", number * 7919 % KEYS);
        let sent = Instant::now();
        match work {
            Work::Fill if number >= KEYS => break,
            Work::Put | Work::Get | Work::Ping if sent >= end => break,
            Work::Fill | Work::Put => client.put(&key).await?,
            Work::Get => client.get(&key).await?,
            Work::Ping => client.ping().await?,
        }
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}
