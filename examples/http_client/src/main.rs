//! Two HTTP clients, with and without a policy, each against its own copy of a server that degrades.
//!
//! ```sh
//! cargo run -p quorate-http-client -- chart.svg
//! ```
//!
//! | phase | the server | the policy |
//! |---|---|---|
//! | errors | fails 15% of the requests | retries them, which costs latency |
//! | outliers | needs 600 ms for 4% of the requests | hedges them after 60 ms |
//! | slow | manages half of the load | refuses the other half; without it, the server works only for callers that have left |
//! | stalled | answers nothing | opens the breaker; afterwards the server skips the requests whose deadline has passed |

mod client;
mod report;
mod server;

use std::error::Error;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use report::Log;
use server::SECONDS;

/// The calls of each client in a second. They begin on schedule, however slow earlier calls are.
const RATE: u32 = 200;

fn main() -> Result<(), Box<dyn Error>> {
    let Some(file) = std::env::args().nth(1).filter(|file| !file.starts_with('-')) else {
        eprintln!(
            "usage: quorate-http-client CHART.svg\nRuns for {SECONDS} seconds, and then writes the chart."
        );
        std::process::exit(2);
    };
    let logs = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(run())?;
    report::print_summary(&logs);
    Ok(std::fs::write(&file, report::chart(&logs))
        .map_err(|error| format!("cannot write {file}: {error}"))?)
}

async fn run() -> Result<[Log; 2], Box<dyn Error>> {
    let (start, policy) = (Instant::now(), client::policy()?);
    let servers = [server::start(start).await?, server::start(start).await?];
    let logs = [Log::default(), Log::default()];
    report::print_header();
    for second in 0..SECONDS {
        for call in 1..=RATE {
            let due = start + Duration::from_secs(1) * (second * RATE + call) / RATE;
            sleep_until(due).await;
            tokio::spawn(logs[0].clone().record(start, due, client::plain(servers[0])));
            tokio::spawn(logs[1].clone().record(start, due, client::guarded(servers[1], policy.clone())));
        }
        report::print_second(second, &logs, policy.status());
    }
    sleep(client::DEADLINE).await;
    Ok(logs)
}
