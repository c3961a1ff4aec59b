//! An HTTP server with 16 workers and an unbounded queue, which degrades on a schedule.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use quorate::resilience::Deadline;
use quorate::time::Time;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use Phase::{Errors, Healthy, Outliers, Slow, Stalled};

/// The header that propagates a deadline.
pub const TIME_LEFT_MS: &str = "time-left-ms";
pub const PHASES: [Phase; 7] = [Healthy, Errors, Outliers, Slow, Healthy, Stalled, Healthy];
pub const PHASE_SECONDS: u32 = 5;
pub const SECONDS: u32 = PHASE_SECONDS * PHASES.len() as u32;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Phase {
    /// A request takes 20 ms.
    Healthy,
    /// 15% of the requests fail.
    Errors,
    /// 4% of the requests take 600 ms.
    Outliers,
    /// A request takes 160 ms, so the workers manage half of the load.
    Slow,
    /// No request ends.
    Stalled,
}

pub fn phase(second: u32) -> Phase {
    PHASES.get((second / PHASE_SECONDS) as usize).copied().unwrap_or(Healthy)
}

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub async fn start(start: Instant) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let (workers, mut dice) = (Arc::new(Semaphore::new(16)), oorandom::Rand32::new(1));
    tokio::spawn(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else { continue };
            let (workers, percentile) = (workers.clone(), dice.rand_range(0..100));
            // As in a thread pool, the work goes on when its client has gone.
            let service =
                service_fn(move |request| tokio::spawn(work(request, workers.clone(), start, percentile)));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    Ok(address)
}

async fn work(
    request: Request<Incoming>,
    workers: Arc<Semaphore>,
    start: Instant,
    percentile: u32,
) -> Response<String> {
    let (now, phase) = (|| Time::ZERO.after(start.elapsed()), || phase(start.elapsed().as_secs() as u32));
    let left = request.headers().get(TIME_LEFT_MS).and_then(|left| left.to_str().ok()?.parse().ok());
    let mut deadline = Deadline::within(left.map_or(Duration::MAX, ms), now());
    let _worker = workers.acquire().await;
    while phase() == Stalled {
        sleep(ms(20)).await;
    }
    let (status, millis) = match phase() {
        _ if deadline.left(now()).is_zero() => (StatusCode::GATEWAY_TIMEOUT, 0),
        Errors if percentile < 15 => (StatusCode::INTERNAL_SERVER_ERROR, 20),
        Outliers if percentile < 4 => (StatusCode::OK, 600),
        Slow => (StatusCode::OK, 160),
        _ => (StatusCode::OK, 20),
    };
    sleep(ms(millis)).await;
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}
