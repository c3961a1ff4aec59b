//! The event store on a real disk. Its files are in `$TMPDIR`.

mod client;
mod history;
mod idle;
mod servers;

use std::error::Error;
use std::time::{Duration, Instant};

use client::Client;
use servers::Servers;

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

const USAGE: &str =
    "usage: event-store nats PATH_OF_NATS_SERVER [SECONDS [ROUNDS]], history [EVENTS], or idle [WRITES]";
const EVENT_BYTES: usize = 256;
const PRODUCERS: usize = 64;

fn main() -> Outcome {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let number = |at: usize, default: u64| args.get(at).map_or(Ok(default), |text| text.parse());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match args[..] {
        ["nats", path, ..] => runtime.block_on(compare(path, number(2, 10)?, number(3, 3)?)),
        ["history", ..] => history::run(number(1, 10_000_000)?),
        ["idle", ..] => idle::run(number(1, 2000)?),
        ["serve", directory, node, ref ports @ ..] => {
            runtime.block_on(servers::serve(directory, node.parse()?, ports))
        }
        _ => Err(USAGE.into()),
    }
}

/// The two systems take turns, each time with new processes and directories.
async fn compare(nats: &str, seconds: u64, rounds: u64) -> Outcome {
    println!("3 processes, {PRODUCERS} producers, {EVENT_BYTES} bytes an event, {seconds} s a round");
    let (window, mut ratios) = (Duration::from_secs(seconds), Vec::new());
    for _ in 0..rounds {
        let ours = measure("quorate", &Servers::quorate().await?, window).await?;
        let servers = match Servers::nats(nats).await {
            // Sometimes a new cluster of JetStream finds no peers for a stream.
            Err(_) => Servers::nats(nats).await?,
            Ok(servers) => servers,
        };
        ratios.push(ours / measure("JetStream", &servers, window).await?);
    }
    ratios.sort_by(f64::total_cmp);
    println!("ratio: median {:.1}, all {ratios:.1?}", ratios.get(ratios.len() / 2).ok_or(USAGE)?);
    Ok(())
}

/// Each producer has a connection to the leader and a stream, and awaits each acknowledgement.
async fn measure(name: &str, servers: &Servers, window: Duration) -> Outcome<f64> {
    let (port, began) = (servers.leader, Instant::now());
    let producer = |producer: usize| {
        tokio::spawn(async move {
            let (mut client, subject) = (Client::connect(port).await?, format!("events.{producer}"));
            let mut times = Vec::new();
            while began.elapsed() < window {
                let (sent, id) = (Instant::now(), producer << 32 | times.len());
                let reply = client.request(&subject, id, &[b'x'; EVENT_BYTES]).await?;
                if !reply.contains(r#""seq""#) || reply.contains("error") || reply.contains("duplicate") {
                    return Err(reply.into());
                }
                times.push(sent.elapsed());
            }
            Outcome::Ok(times)
        })
    };
    let mut times = Vec::new();
    for task in (0..PRODUCERS).map(producer).collect::<Vec<_>>() {
        times.extend(task.await??);
    }
    let rate = times.len() as f64 / began.elapsed().as_secs_f64();
    let info = Client::connect(port).await?.request(servers::INFO, 0, b"").await?;
    if !info.contains(&format!(r#""messages":{},"#, times.len())) {
        return Err(format!("{name} has acknowledged {} events, but reports {info}", times.len()).into());
    }
    times.sort_unstable();
    let percentile = |share: usize| times.get(times.len() * share / 100).ok_or("no event was appended");
    println!("{name:<10} {rate:>8.0} events/s, median {:.1?}, p99 {:.1?}", percentile(50)?, percentile(99)?);
    Ok(rate)
}
