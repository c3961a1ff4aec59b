//! The two clients. Both give a call one second.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use quorate::driver::admission::http::{HttpRules, classify, classify_error};
use quorate::driver::admission::{CallRules, PolicyLayer, SharedPolicy};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::{self, Budget, Class};
use quorate::resilience::{Ratio, breaker, bulkhead, policy};
use quorate::time::Delay;
use tokio::net::TcpStream;
use tower::{Layer, ServiceExt, service_fn};

use crate::server::{TIME_LEFT_MS, ms};

pub const DEADLINE: Duration = ms(1000);

pub fn policy() -> Result<SharedPolicy, Box<dyn Error>> {
    let mut breaker = breaker::Config::default();
    (breaker.window, breaker.min_calls) = (40, 40);
    (breaker.open_for, breaker.max_open_for) = (Delay::between(ms(300), ms(500)), Some(ms(1000)));
    let config = policy::Config {
        breaker: Some(breaker),
        budget: Some(Budget::new(Ratio::new(1, 4)?, 20)),
        bulkhead: bulkhead::Config { max_calls: 16, max_waiting: 8 },
        quota: Some(Quota::new(400, ms(1000), 40)?),
    };
    Ok(SharedPolicy::new("catalog", config)?)
}

#[derive(Clone)]
struct Http;

impl CallRules<Request<String>, Response<Incoming>, io::Error> for Http {
    const COPY: Option<fn(&Request<String>) -> Request<String>> = Some(Clone::clone);

    fn config(&self, request: &Request<String>) -> retry::Config {
        let mut config = retry::Config::default();
        config.idempotent = request.method().is_idempotent();
        (config.timeout, config.attempt_timeout, config.hedge_after) =
            (DEADLINE, Some(ms(500)), Some(ms(60)));
        config
    }

    fn set_time_left(&self, request: &mut Request<String>, left: Duration) {
        let left = left.saturating_sub(ms(5)).as_millis() as u64;
        request.headers_mut().insert(TIME_LEFT_MS, left.into());
    }

    /// The `Retry-After` of a 503, which its class does not hold.
    fn outage_pause(&self, result: &io::Result<Response<Incoming>>) -> Option<Duration> {
        CallRules::<Request<String>, _, _>::outage_pause(&HttpRules::default(), result)
    }

    fn classify(&self, result: &io::Result<Response<Incoming>>) -> Class {
        match result {
            Ok(response) => classify(response.status(), response.headers()),
            Err(error) => classify_error(error),
        }
    }
}

/// One call under the policy. Returns whether it succeeded.
pub async fn guarded(server: SocketAddr, policy: SharedPolicy) -> bool {
    let service = PolicyLayer::new(policy, Http).layer(service_fn(move |request| send(server, request)));
    service.oneshot(Request::default()).await.is_ok_and(|response| response.status().is_success())
}

/// One call with only a timeout. Returns whether it succeeded.
pub async fn plain(server: SocketAddr) -> bool {
    let result = tokio::time::timeout(DEADLINE, send(server, Request::default())).await;
    matches!(result, Ok(Ok(response)) if response.status().is_success())
}

async fn send(server: SocketAddr, request: Request<String>) -> io::Result<Response<Incoming>> {
    let stream = TokioIo::new(TcpStream::connect(server).await?);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
    tokio::spawn(connection);
    sender.send_request(request).await.map_err(io::Error::other)
}
