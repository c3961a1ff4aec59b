//! A closed-loop load generator for any server of etcd's v3 API. The script `run` calls it.
//!
//! Responses are checked, and an error ends the run. The result is one line of JSON.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use etcd_protocol::client::Client;
use etcd_protocol::{
    GrantRequest, LockRequest, PutRequest, RangeRequest, RequestOp, RevokeRequest, TxnRequest, UnlockRequest,
    WatchCreate, WatchRequest,
};
use tokio::task::{JoinSet, LocalSet};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Latencies = Result<Vec<Duration>>;

const USAGE: &str = "usage: keyspace-load put|idle|lock|watch ADDRESS CLIENTS SECONDS, fill ADDRESS CLIENTS KEYS, or resume ADDRESS CLIENTS WATCHES";
const KEYS: usize = 10_000;
const VALUE: [u8; 256] = [b'v'; 256];
const PUTS_PER_TRANSACTION: usize = 100;
const IDLE_WATCHES: usize = 10_000;
const WATCHERS_PER_CONNECTION: usize = 10;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, work, address, clients, amount] = &args[..] else { return Err(USAGE.into()) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (start, mut latencies) =
        LocalSet::new().block_on(&runtime, run(work, address, clients.parse()?, amount.parse()?))?;
    let (count, seconds) = (latencies.len(), start.elapsed().as_secs_f64());
    latencies.sort_unstable();
    let percentile = |percent: usize| latencies[(count - 1) * percent / 100].as_secs_f64() * 1e3;
    println!(
        r#"{{"count": {count}, "seconds": {seconds}, "p50": {}, "p99": {}}}"#,
        percentile(50),
        percentile(99)
    );
    Ok(())
}

async fn run(work: &str, address: &str, clients: usize, amount: f64) -> Result<(Instant, Vec<Duration>)> {
    let mut connections = Vec::new();
    for _ in 0..if work == "watch" { clients.div_ceil(WATCHERS_PER_CONNECTION) + 1 } else { clients } {
        connections.push(Client::connect(address).await?);
    }
    let _idle = if work == "idle" { Some(watch_in_vain(&connections[0]).await?) } else { None };
    let start = Instant::now();
    let (end, is_held, mut tasks) =
        (start + Duration::try_from_secs_f64(amount)?, Rc::default(), JoinSet::new());
    if work == "watch" {
        return Ok((start, watch(&connections, clients, end - start).await?));
    }
    for (first, client) in connections.iter().cloned().enumerate() {
        let numbers = (first..).step_by(clients);
        match work {
            "put" | "idle" => tasks.spawn_local(put(client, numbers, end)),
            "fill" => tasks.spawn_local(fill(client, numbers, amount as usize)),
            "resume" => tasks.spawn_local(resume(client, numbers, amount as usize)),
            "lock" => tasks.spawn_local(lock(client, Rc::clone(&is_held), end)),
            _ => return Err(USAGE.into()),
        };
    }
    let latencies = tasks.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
    if work == "fill" && count_keys(&connections[0]).await? != amount as usize {
        return Err("keys are missing".into());
    }
    Ok((start, latencies))
}

async fn count_keys(client: &Client) -> Result<usize> {
    let count = RangeRequest {
        key: b"key-".into(),
        range_end: b"key.".into(),
        count_only: true,
        ..Default::default()
    };
    Ok(client.call(&count).await?.count.try_into()?)
}

fn entry(number: usize) -> PutRequest {
    PutRequest { key: format!("key-{number:08}").into(), value: VALUE.into(), ..Default::default() }
}

async fn put(client: Client, numbers: impl Iterator<Item = usize>, end: Instant) -> Latencies {
    let mut latencies = Vec::new();
    for (number, sent) in numbers.map(|number| (number, Instant::now())).take_while(|(_, now)| *now < end) {
        // A prime factor scatters the requests over all keys.
        client.call(&entry(number * 7919 % KEYS)).await?;
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}

/// Watches keys and prefixes that no put concerns, until the result is dropped.
async fn watch_in_vain(client: &Client) -> Result<impl Sized + use<>> {
    let mut stream = client.stream(&[]).await?;
    for number in 0..IDLE_WATCHES {
        let key = format!("idle-{number}/").into();
        let range_end = if number % 2 == 0 { Vec::new() } else { format!("idle-{number}0").into() };
        let create_request = Some(WatchCreate { key, range_end, ..Default::default() });
        stream.send(&WatchRequest { create_request, ..Default::default() })?;
        if stream.next().await?.canceled {
            return Err("a watch was refused".into());
        }
    }
    Ok(stream)
}

/// Resumes watches from the first revision, after `fill`. Each has one of the last keys, so its event follows most of the history.
async fn resume(client: Client, numbers: impl Iterator<Item = usize>, watches: usize) -> Latencies {
    let mut stream = client.stream(&[]).await?;
    let keys = count_keys(&client).await?;
    let first = keys.checked_sub(watches).ok_or("there are more watches than keys")?;
    let sent = Instant::now();
    let mut count = 0;
    for number in numbers.take_while(|number| *number < watches) {
        let create_request =
            Some(WatchCreate { key: entry(first + number).key, start_revision: 1, ..Default::default() });
        stream.send(&WatchRequest { create_request, ..Default::default() })?;
        count += 1;
    }
    let mut latencies = Vec::new();
    while latencies.len() < count {
        let response = stream.next().await?;
        if response.canceled {
            return Err("a watch was refused".into());
        }
        latencies.extend(response.events.iter().map(|_| sent.elapsed()));
    }
    Ok(latencies)
}

/// Writes each key once.
async fn fill(client: Client, batches: impl Iterator<Item = usize>, keys: usize) -> Latencies {
    let mut latencies = Vec::new();
    for first in batches.map(|batch| batch * PUTS_PER_TRANSACTION).take_while(|first| *first < keys) {
        let operation = |number| RequestOp { request_put: Some(entry(number)), ..Default::default() };
        let success = (first..keys).take(PUTS_PER_TRANSACTION).map(operation).collect();
        let sent = Instant::now();
        client.call(&TxnRequest { success, ..Default::default() }).await?;
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}

/// All clients queue for one lock, and release it at once. A latency is the wait for the lock.
async fn lock(client: Client, is_held: Rc<Cell<bool>>, end: Instant) -> Latencies {
    let (lease, mut latencies) = (client.call(&GrantRequest { ttl: 3600, id: 0 }).await?.id, Vec::new());
    while Instant::now() < end {
        let sent = Instant::now();
        let key = client.call(&LockRequest { name: b"lock".into(), lease }).await?.key;
        latencies.push(sent.elapsed());
        if is_held.replace(true) {
            return Err("two clients hold the lock".into());
        }
        tokio::task::yield_now().await;
        is_held.set(false);
        client.call(&UnlockRequest { key }).await?;
    }
    client.call(&RevokeRequest { id: lease }).await?;
    Ok(latencies)
}

/// Each watcher has its own stream. A put follows once all have received the previous one. A latency lasts from the sending of
/// a put to its event at one watcher.
async fn watch(connections: &[Client], watchers: usize, window: Duration) -> Latencies {
    let request = PutRequest { key: b"watched".into(), ..entry(0) };
    let create_request = Some(WatchCreate { key: request.key.clone(), ..Default::default() });
    let (arrived, mut arrivals) = tokio::sync::mpsc::unbounded_channel();
    for client in connections[1..].iter().cycle().take(watchers) {
        let (mut stream, arrived) = (client.stream(&[]).await?, arrived.clone());
        stream.send(&WatchRequest { create_request: create_request.clone(), ..Default::default() })?;
        stream.next().await?;
        tokio::task::spawn_local(async move {
            while arrived.send((stream.next().await, Instant::now())).is_ok() {}
        });
    }
    let (end, mut latencies) = (Instant::now() + window, Vec::new());
    while Instant::now() < end {
        let sent = Instant::now();
        let revision = connections[0].call(&request).await?.header.map(|header| header.revision);
        for _ in 0..watchers {
            let (response, at) = arrivals.recv().await.ok_or("the watchers have ended")?;
            if !response?.events.iter().map(|event| Some(event.kv.as_ref()?.mod_revision)).eq([revision]) {
                return Err("a watcher has received other events".into());
            }
            latencies.push(at - sent);
        }
    }
    Ok(latencies)
}
