//! A group of servers, with load balancing, health checks, retries and a circuit breaker.
//!
//! ```text
//! request -> breaker and bulkhead -> retries within a budget -> balancer -> connection
//! ```
//! The balancer counts attempts, and ejects a server that fails them. The breaker counts requests, and opens only if
//! they get no response at all. A client can often provoke a 5xx, which must not stop the requests of the others.

use std::error::Error;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use http_body_util::Either;
use hyper::header::{HOST, HeaderName};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Uri, Version};
use quorate::config::ConfigError;
use quorate::driver::admission::{CallError, SharedPolicy};
use quorate::driver::coordination::KeyspaceNode;
use quorate::driver::routing::{Picked, SharedBalancer};
use quorate::resilience::retry::{self, Budget, Class};
use quorate::resilience::{Backoff, Ratio, breaker, bulkhead, policy};
use quorate::routing::balancer::{self, Outcome};
use quorate::routing::{Endpoint, EndpointId};
use quorate::time::Delay;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};
use toml::Spanned;

use crate::config::{self, Invalid, Requests};
use crate::hangs::Hangs;
use crate::limits::lock;
use crate::message::{Payload, Reject, Stream, Upload, whole};
use crate::metrics::METRICS;
use crate::pool::{CONNECT_TIMEOUT, Pool};
use crate::{auth, descriptors, normal, registry};

pub(crate) static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

const UNREACHABLE: Reject = Reject::new(StatusCode::BAD_GATEWAY, "the upstream is unreachable");
pub(crate) const BROKEN: Reject = Reject::new(StatusCode::BAD_GATEWAY, "the upstream sent no valid response");
const LATE: Reject = Reject::new(StatusCode::GATEWAY_TIMEOUT, "the upstream is too slow");
pub(crate) const BUSY: Reject = Reject::new(StatusCode::SERVICE_UNAVAILABLE, "the upstream is unavailable");
const EXHAUSTED: Reject =
    Reject::new(StatusCode::SERVICE_UNAVAILABLE, "the gateway is at its limit of open files");

/// For deadlines around all attempts of a request. Each attempt has a timeout of its own, which ends first.
pub(crate) const NEVER: Duration = Duration::from_secs(1000 * 86_400);

/// Without `hang_after`: a client that leaves after this time makes its server a suspect. A request also holds its permit of
/// the breaker for at most this time.
const SUSPECT_AFTER: Duration = Duration::from_millis(500);
/// The time in which a suspect must answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Upstream {
    pub config: config::Upstream,
    pub servers: SharedBalancer<Pool>,
    pub breaker: SharedPolicy,
    name: String,
    retries: SharedPolicy,
    hangs: Arc<Hangs>,
    health_path: Option<Uri>,
    checks: OnceLock<AbortHandle>,
    discovery: OnceLock<AbortHandle>,
    found: registry::Found,
}

/// What the attempts of one request share.
struct Exchange<'a> {
    head: &'a Parts,
    /// The first attempt that has a connection takes it.
    body: Mutex<Option<Payload>>,
    upload: Option<Arc<Upload>>,
    /// The latest 502, 503 or 504 of a server. The client receives it unless a retry gets another response.
    last_response: Mutex<Option<Response<Stream>>>,
    tried: Mutex<Vec<EndpointId>>,
    timeout: Duration,
    limits: &'a Requests,
}

impl Exchange<'_> {
    /// Since when an attempt that `began` waits for the server alone. `None` until the body has ended.
    fn waits_since(&self, began: Instant) -> Option<Instant> {
        self.upload.as_ref().map_or(Some(began), |upload| upload.ended.get().copied())
    }

    /// Awaits a response. The timeout starts when the body ends, so a slow client is not mistaken for a slow server.
    async fn in_time<T>(&self, response: impl Future<Output = T>) -> Option<T> {
        let began = Instant::now();
        // A body that the server does not read never ends.
        let latest_start = began + self.limits.body_timeout.0;
        let mut response = pin!(response);
        let mut deadline = began + self.timeout;
        loop {
            if let Ok(response) = timeout_at(deadline, &mut response).await {
                return Some(response);
            }
            let now = Instant::now();
            let start = self.waits_since(began).unwrap_or(now);
            deadline = start.min(latest_start) + self.timeout;
            if deadline <= now {
                return None;
            }
        }
    }

    /// Retains a response that is worth a retry, and turns it into a failure. A 500 is not: the server has processed the request.
    fn retain_if_retryable(&self, response: Response<Stream>) -> Attempted {
        if !matches!(response.status().as_u16(), 502..=504) {
            return Ok(response);
        }
        *lock(&self.last_response) = Some(response);
        Err((Class::Failed, BUSY))
    }
}

type Attempted = Result<Response<Stream>, (Class, Reject)>;

impl Upstream {
    pub(crate) fn new(name: &Spanned<String>, config: &config::Upstream) -> Result<Self, Invalid> {
        let mut servers = Vec::new();
        for config::Backend { address, weight, priority } in &config.servers {
            let invalid = || Invalid::at(address, "must be HOST:PORT, without a scheme or a user");
            let endpoint = Endpoint::new(address.get_ref().as_str()).weight(weight.get().into());
            servers.push((endpoint.priority(*priority), Pool::parse(address.get_ref()).ok_or_else(invalid)?));
        }
        match &config.service {
            None if servers.is_empty() => {
                return Err(Invalid::at(
                    name,
                    format!("the upstream {name} has no `servers`: add one, or a `service`"),
                ));
            }
            Some(service) if !servers.is_empty() || service.get_ref().is_empty() => {
                return Err(Invalid::at(service, "must name a service, and excludes `servers`"));
            }
            _ => {}
        }
        let health_path = config.health.as_ref().map(|config::Health { path, .. }| {
            let uri = path.get_ref().parse().ok().filter(|_| path.get_ref().starts_with('/'));
            uri.ok_or_else(|| Invalid::at(path, format!("\"{path}\" must be a path such as \"/health\"")))
        });
        Self::assemble(name.get_ref(), config, servers, health_path.transpose()?)
            .map_err(|error| Invalid::at(name, error))
    }

    fn assemble(
        name: &str,
        config: &config::Upstream,
        endpoints: Vec<(Endpoint, Pool)>,
        health_path: Option<Uri>,
    ) -> Result<Self, ConfigError> {
        let mut balancing = balancer::Config::default();

        (balancing.strategy, balancing.hang_after) = (config.strategy, None);
        if let Some(health) = &config.health {
            (balancing.health.rise, balancing.health.fall) = (health.rise.0, health.fall.0);
        }
        let servers = SharedBalancer::new(balancing)?;
        servers.update(endpoints)?;

        let max_calls = config.max_requests.0;
        let mut breaker = breaker::Config::consecutive(config.breaker.failures.0);
        if let Some(open_for) = &config.breaker.open_for {
            breaker.open_for = Delay::exactly(open_for.0);
        }
        (breaker.probes, breaker.probes_in_flight) = (1, 1);
        (breaker.lease, breaker.max_in_flight) = (NEVER, max_calls);
        let base =
            policy::Config { bulkhead: bulkhead::Config { max_calls, max_waiting: 0 }, ..Default::default() };
        // The burst covers a server that dies with every request in flight.
        let budget = Budget::new(Ratio::HALF, max_calls);
        Ok(Self {
            config: config.clone(),
            hangs: Arc::new(Hangs::new(servers.clone())),
            servers,
            breaker: SharedPolicy::new(name, policy::Config { breaker: Some(breaker), ..base })?,
            name: name.to_owned(),
            retries: SharedPolicy::new(name, policy::Config { budget: Some(budget), ..base })?,
            health_path,
            checks: OnceLock::new(),
            discovery: OnceLock::new(),
            found: registry::Found::default(),
        })
    }

    /// Begins with the servers that `old` has found for the same service, so that a reload needs no answer from the registry.
    pub(crate) fn succeeding(self, old: Option<&Self>) -> Self {
        if let Some(old) =
            old.filter(|old| old.config.service.is_some() && old.config.service == self.config.service)
        {
            let found = lock(&old.found).clone();
            lock(&self.found).clone_from(&found);
            // The next roster reports the same error.
            _ = self.servers.update(found);
        }
        self
    }

    /// Starts discovery and active health checks, unless they run already. They stop when the upstream is dropped.
    pub(crate) fn start(&self, registry: Option<&KeyspaceNode>) {
        if let Some((node, service)) = registry.zip(self.config.service.as_ref()) {
            let follow = registry::follow(
                node.discover(service.get_ref()),
                self.name.clone(),
                self.servers.clone(),
                Arc::clone(&self.found),
            );
            self.discovery.get_or_init(|| tokio::spawn(follow).abort_handle());
        }
        self.start_checks();
    }

    fn start_checks(&self) {
        let (Some(health), Some(path)) = (self.config.health.clone(), self.health_path.clone()) else {
            return;
        };
        let servers = self.servers.clone();
        let check = move |pool: Arc<Pool>| {
            let path = path.clone();
            async move { probe(&pool, Method::GET, path).await.is_some_and(|status| status.is_success()) }
        };
        let checks = async move { servers.run_checks(health.interval.0, health.timeout.0, check).await };
        self.checks.get_or_init(|| tokio::spawn(checks).abort_handle());
    }

    pub(crate) async fn forward(
        &self,
        head: &Parts,
        body: Option<Stream>,
        limits: &Requests,
    ) -> Result<Response<Stream>, Reject> {
        let permit = self.breaker.try_acquire().map_err(|refusal| match refusal {
            policy::Refusal::Breaker(breaker::Refusal::Open { retry_after }) => BUSY.retry_after(retry_after),
            _ => BUSY,
        })?;
        // An upload does not hold its permit. As the probe of a half-open breaker, a slow one would block all others.
        let mut permit = body.is_none().then_some(permit);
        let mut rules = retry::Config::default();
        // A body is not retained, so a request is never repeated once its body has begun to stream.
        rules.idempotent = head.method.is_idempotent() && body.is_none();
        (rules.timeout, rules.max_retries) = (NEVER, self.config.retries.into());
        rules.failed = Some(Backoff::full_jitter(Duration::from_millis(5), CONNECT_TIMEOUT));
        rules.not_sent = rules.failed;
        let exchange = Exchange {
            head,
            upload: body.as_ref().and_then(|body| body.upload.clone()),
            body: Mutex::new(body.map(Either::Right)),
            last_response: Mutex::default(),
            tried: Mutex::default(),
            timeout: self.config.timeout.0,
            limits,
        };
        let mut call = pin!(self.retries.call(rules, classify, |_| self.attempt(&exchange)));
        let early = tokio::time::timeout(SUSPECT_AFTER, &mut call).await;
        let called = if let Ok(called) = early {
            called
        } else {
            // Neither does a long poll hold its permit.
            permit = None;
            call.await
        };
        let called = called.or_else(|error| lock(&exchange.last_response).take().ok_or(error));
        let result = match called {
            Ok(response) => Ok(response),
            Err(CallError::Failed(failure)) => Err(failure),
            Err(CallError::Refused(_) | CallError::TimedOut) => return Err(BUSY),
        };
        if let Some(permit) = permit.or_else(|| self.breaker.try_acquire().ok()) {
            permit.finish(classify(&result).outcome());
        }
        result.map_err(|(_, reject)| reject)
    }

    async fn attempt(&self, exchange: &Exchange<'_>) -> Attempted {
        let headers = &exchange.head.headers;
        let client = headers.get(&auth::USER).or_else(|| headers.get(&FORWARDED_FOR));
        let avoided = self.hangs.avoided(&lock(&exchange.tried));
        let server = self.servers.pick_for(client.map(|client| client.as_bytes()), &avoided);
        let server = server.map_err(|_| (Class::NotSent, BUSY))?;
        let patience = self.config.hang_after.map_or(SUSPECT_AFTER, |period| period.0);
        let mut running = Running {
            server: None,
            exchange,
            hangs: &self.hangs,
            began: Instant::now(),
            patience,
            probes: self.config.hang_after.is_none(),
        };
        let server = running.server.insert(server);
        let result = send(server, exchange).await;
        let outcome = match &result {
            Ok(response) if response.status().is_client_error() => Outcome::Rejected,
            Ok(response) if !matches!(response.status().as_u16(), 500 | 502..=504) => Outcome::Succeeded,
            Err((Class::Permanent, _)) => Outcome::Cancelled,
            _ => {
                lock(&exchange.tried).push(server.id());
                METRICS
                    .failed_attempts
                    .with_label_values(&[self.name.as_str(), server.address.as_str()])
                    .inc();
                Outcome::Failed
            }
        };
        let is_late = result.as_ref().is_err_and(|(_, reject)| reject.status == LATE.status);
        running.finish(outcome, is_late);
        exchange.retain_if_retryable(result?)
    }
}

/// An attempt, which is dropped if its client leaves. The balancer's own `hang_after` would also count slow uploads.
struct Running<'a> {
    server: Option<Picked<Pool>>,
    exchange: &'a Exchange<'a>,
    hangs: &'a Arc<Hangs>,
    began: Instant,
    /// A client that leaves sooner after the end of its request shows nothing about the server.
    patience: Duration,
    /// Whether a probe must confirm that the server hangs.
    probes: bool,
}

impl Running<'_> {
    fn finish(&mut self, outcome: Outcome, is_late: bool) {
        let Some(server) = self.server.take() else { return };
        if is_late {
            self.hangs.finish_hung(server);
        } else {
            self.hangs.finish(server, outcome);
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let Some(server) = self.server.take() else { return };
        if self.exchange.waits_since(self.began).is_none_or(|since| since.elapsed() < self.patience) {
            return;
        }
        if !self.probes {
            return self.hangs.finish_hung(server);
        }
        // A long poll looks like a hang. But its server still answers other requests, with whatever status.
        let Ok(suspicion) = Arc::clone(&server.suspicion).try_lock_owned() else { return };
        let hangs = Arc::clone(self.hangs);
        tokio::spawn(async move {
            let answer = timeout(PROBE_TIMEOUT, probe(&server, Method::OPTIONS, Uri::from_static("*"))).await;
            match answer {
                Ok(_) => hangs.finish(server, Outcome::Cancelled),
                Err(_) => hangs.finish_hung(server),
            }
            drop(suspicion);
        });
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.checks.get().into_iter().chain(self.discovery.get()).for_each(AbortHandle::abort);
    }
}

/// Sends a request of the gateway's own, and returns the status of the response.
async fn probe(server: &Pool, method: Method, target: Uri) -> Option<StatusCode> {
    let request = Request::builder().method(method).uri(target).header(HOST, server.address.as_str());
    let request = request.body(whole("")).ok()?;
    let mut lease = server.lease().await.ok()?;
    let response = lease.sender().send_request(request).await.ok()?;
    lease.keep_alive(response.headers());
    Some(response.status())
}

async fn send(server: &Pool, exchange: &Exchange<'_>) -> Attempted {
    let mut lease = server.lease().await.map_err(|error| {
        if descriptors::are_exhausted(&error) {
            (Class::Permanent, EXHAUSTED)
        } else {
            (Class::NotSent, UNREACHABLE)
        }
    })?;
    let body = lock(&exchange.body).take().unwrap_or_else(|| whole(""));
    let sent = lease.sender().try_send_request(Request::from_parts(exchange.head.clone(), body));
    let mut response = match exchange.in_time(sent).await.ok_or((Class::Failed, LATE))? {
        Ok(response) => response,
        Err(mut error) => {
            // hyper returns a request of which it has written nothing.
            if let Some(unsent) = error.take_message() {
                *lock(&exchange.body) = Some(unsent.into_body());
                return Err((Class::NotSent, UNREACHABLE));
            }
            // A bad body says nothing about the server. Nor does a server that gives up on a slow client.
            let of_body = error.error().source().and_then(|cause| cause.downcast_ref::<Reject>());
            let is_slow = exchange.upload.as_ref().is_some_and(|upload| upload.awaits_client.load(Relaxed));
            let class = if of_body.is_some() || is_slow { Class::Permanent } else { Class::Failed };
            return Err((class, of_body.cloned().unwrap_or(BROKEN)));
        }
    };
    lease.keep_alive(response.headers());
    if response.status().is_informational() || !normal::drop_hop_by_hop(response.headers_mut()) {
        return Err((Class::Failed, BROKEN));
    }
    *response.version_mut() = Version::HTTP_11;
    Ok(response.map(|body| Stream::response(body, exchange.limits.stall_timeout.0, lease)))
}

fn classify(result: &Attempted) -> Class {
    match result {
        Ok(_) => Class::Succeeded,
        Err((class, _)) => *class,
    }
}
