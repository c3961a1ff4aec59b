//! The guides' advice on rolling restarts and on tower's limits. On a paused clock.

use std::future::poll_fn;
use std::io::ErrorKind::{self, ConnectionRefused};
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::{Method, Request, Response};
use oorandom::Rand32;
use quorate::driver::admission::http::HttpRules;
use quorate::driver::admission::{CallError, SharedPolicy};
use quorate::driver::routing::{BalanceService, SharedBalancer};
use quorate::resilience::breaker::State;
use quorate::routing::balancer::Config;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use tower_layer::Layer;
use tower_service::Service;

use crate::service::block_on;
use crate::web::{ClientError, Late, SECOND, Server, guarded, layer, post};
use crate::weighted;

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

const POLICY: &str = r#"{ "breaker": {} }"#;

fn policy_of_the_guide() -> SharedPolicy {
    assert!(include_str!("../../../docs/systems/routing.md").contains(POLICY));
    SharedPolicy::new("", serde_json::from_str(POLICY).unwrap()).unwrap()
}

/// Answers 200 after 150 to 450 ms. While it is down, new calls fail immediately, but running ones finish.
#[derive(Clone)]
struct Backend {
    down: Range<Instant>,
    while_down: Result<u16, ErrorKind>,
    random: Arc<Mutex<Rand32>>,
}

impl Backend {
    fn is_up(&self) -> bool {
        !self.down.contains(&Instant::now())
    }
}

impl Service<Request<()>> for Backend {
    type Response = Response<()>;
    type Error = ClientError;
    type Future = Boxed<Result<Response<()>, ClientError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<()>) -> Self::Future {
        // `Server` adds another 50 ms to a 200.
        let work = self.random.lock().unwrap().rand_range(100..400);
        let (reply, millis) = if self.is_up() { (Ok(200), work) } else { (self.while_down, 1) };
        let response = Server(reply).call(request);
        Box::pin(async move {
            sleep(Duration::from_millis(millis.into())).await;
            let mut response = response.await?;
            response.headers_mut().remove("retry-after");
            Ok(response)
        })
    }
}

/// Two servers restart in turn, so one of them works at all times.
#[derive(Clone, Debug)]
struct Restart {
    while_down: Result<u16, ErrorKind>,
    length: Duration,
    /// From the return of the first server until the second stops.
    pause: Duration,
    has_checks: bool,
    method: Method,
    calls_per_second: u32,
}

const HASTY: Restart = Restart {
    while_down: Err(ConnectionRefused),
    length: Duration::from_secs(5),
    pause: Duration::from_millis(500),
    has_checks: true,
    method: Method::GET,
    calls_per_second: 50,
};

impl Restart {
    /// Returns for how long `policy` rejects calls, until 10 s after the second server has returned.
    async fn outage(&self, policy: &SharedPolicy, seed: u32) -> Duration {
        let first_stop = Instant::now() + 2 * SECOND + seed * SECOND / 6;
        let second_stop = first_stop + self.length + self.pause;
        let random = Arc::new(Mutex::new(Rand32::new(seed.into())));
        let backends = [first_stop, second_stop].map(|stop| Backend {
            down: stop..stop + self.length,
            while_down: self.while_down,
            random: Arc::clone(&random),
        });
        let servers = SharedBalancer::new(Config::default()).unwrap();
        servers.update(weighted(&[1, 1]).into_iter().zip(backends)).unwrap();
        let mut client = layer(policy).layer(BalanceService::new(servers.clone(), HttpRules::default()));
        let check = |backend: Arc<Backend>| async move { backend.is_up() };
        let checks = async move { servers.run_checks(SECOND, SECOND, check).await };
        let checks = self.has_checks.then(|| tokio::spawn(checks));

        let interval = SECOND / self.calls_per_second;
        let mut calls = Vec::new();
        while Instant::now() < second_stop + self.length + 10 * SECOND {
            let request = Request::builder().method(&self.method).body(()).unwrap();
            calls.push(tokio::spawn(client.call(request)));
            sleep(interval).await;
        }
        let mut rejected = 0;
        for call in calls {
            rejected += u32::from(matches!(call.await.unwrap(), Err(CallError::Refused(_))));
        }
        checks.inspect(|checks| checks.abort());
        rejected * interval
    }
}

#[test]
fn a_pause_for_the_health_checks_avoids_the_outage() {
    block_on(async {
        let patient = Restart { pause: 3 * SECOND, ..HASTY };
        assert_eq!(patient.outage(&guarded(), 0).await, Duration::ZERO);
    });
}

#[test]
fn a_short_first_opening_limits_the_outage_of_a_restart() {
    let draining = Restart {
        while_down: Ok(503),
        length: 2 * SECOND,
        pause: 3 * SECOND,
        calls_per_second: 200,
        ..HASTY
    };
    let unchecked = Restart { length: 5 * SECOND, has_checks: false, ..draining.clone() };
    let posts = Restart { method: Method::POST, calls_per_second: 50, ..draining };
    block_on(async {
        for restart in [HASTY, draining, unchecked, posts] {
            for seed in 0..if cfg!(feature = "deep") { 5 } else { 1 } {
                let policy = policy_of_the_guide();
                let outage = restart.outage(&policy, seed).await;
                println!("{outage:?}: {restart:?}");
                assert!(outage <= 4 * SECOND, "{outage:?}: {restart:?}");
                assert_eq!(policy.status().breaker, Some(State::Closed), "{restart:?}");
            }
        }
    });
}

#[test]
fn a_short_first_opening_still_spares_a_dead_service() {
    block_on(async {
        let mut client = layer(&policy_of_the_guide()).layer(Server(Ok(500)));
        let mut sent = 0;
        for _ in 0..3000 {
            sent += u32::from(client.call(post()).await.is_ok());
            sleep(SECOND / 5).await;
        }
        assert!(sent < 200, "{sent} calls in ten minutes");
    });
}

/// Allows ten concurrent calls, and makes further ones wait in `poll_ready`, as tower's limits do.
struct Limit<S> {
    inner: S,
    permits: Arc<Semaphore>,
    acquiring: Option<Boxed<OwnedSemaphorePermit>>,
    permit: Option<OwnedSemaphorePermit>,
}

impl<S> Limit<S> {
    fn new(inner: S) -> Self {
        Self { inner, permits: Arc::new(Semaphore::new(10)), acquiring: None, permit: None }
    }
}

impl<S: Clone> Clone for Limit<S> {
    fn clone(&self) -> Self {
        Self { permits: Arc::clone(&self.permits), ..Self::new(self.inner.clone()) }
    }
}

impl<S: Service<Request<()>, Future: Send + 'static>> Service<Request<()>> for Limit<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = Boxed<Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        let permits = Arc::clone(&self.permits);
        let acquire = async move { permits.acquire_owned().await.unwrap() };
        let acquiring = self.acquiring.get_or_insert_with(|| Box::pin(acquire));
        self.permit = Some(ready!(acquiring.as_mut().poll(cx)));
        self.acquiring = None;
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<()>) -> Self::Future {
        let permit = self.permit.take();
        let response = self.inner.call(request);
        Box::pin(async move {
            let _permit = permit;
            response.await
        })
    }
}

/// Sends 500 requests, each as soon as `client` is ready, and returns how many fail.
async fn failures_of_a_batch<S>(mut client: S) -> usize
where
    S: Service<Request<()>, Response = Response<()>, Error: Send + 'static, Future: Send + 'static>,
{
    let mut calls = Vec::new();
    for _ in 0..500 {
        assert!(poll_fn(|cx| client.poll_ready(cx)).await.is_ok());
        calls.push(tokio::spawn(client.call(post())));
    }
    let mut failures = 0;
    for call in calls {
        failures += usize::from(call.await.unwrap().is_err());
    }
    failures
}

#[test]
fn a_limit_opens_no_breaker_on_either_side_of_the_policy() {
    block_on(async {
        let server = Late(Server(Ok(200)));
        let policy = guarded();
        assert_eq!(failures_of_a_batch(Limit::new(layer(&policy).layer(server.clone()))).await, 0);
        assert_eq!(policy.status().breaker, Some(State::Closed));

        assert!(failures_of_a_batch(layer(&policy).layer(Limit::new(server))).await > 0);
        assert_eq!(policy.status().breaker, Some(State::Closed));
    });
}
