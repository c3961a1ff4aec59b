//! A policy as tower middleware.

use core::future::{pending, poll_fn};
use core::pin::Pin;
use core::sync::atomic::{AtomicU32, Ordering::Relaxed};
use core::task::{Context, Poll};
use core::time::Duration;

use tower_layer::Layer;
use tower_service::Service;

use super::call::Circumstances;
use super::shared::Unsent;
use super::{CallError, Fallback, Moment, SharedPolicy, lock};
#[cfg(feature = "routing")]
use crate::driver::routing::Tried;
use crate::driver::runtime::Runtime;
use crate::internal::resilience::forbid_retries;
use crate::resilience::retry::{Call, Class, Config};

/// What a [`PolicyLayer`] must know about requests and results. `()` has all defaults: one attempt within 30 seconds,
/// and every error is a failure.
pub trait CallRules<Request, Response, Error> {
    /// Copies a request, usually `Some(Clone::clone)`. Without a [copy](Self::try_copy) there are no retries and no hedges.
    const COPY: Option<fn(&Request) -> Request> = None;

    /// Copies a request before an attempt that may not be the last, by default with [`COPY`](Self::COPY). With `None`, as
    /// for a streamed body, the request itself is sent, and no retry or hedge follows.
    fn try_copy(&self, request: &Request) -> Option<Request> {
        Self::COPY.map(|copy| copy(request))
    }

    /// Changes a request once, before its first attempt. All copies have the change.
    fn before_attempts(&self, _request: &mut Request) {}

    /// The same value as [`RouteRules::tried`](crate::driver::routing::RouteRules::tried), if this policy is above or below a
    /// balancer.
    ///
    /// - Above, the breaker then ignores the failures of dead endpoints while another one works. A retry at another endpoint
    ///   does not wait for the `retry_after` of the first.
    /// - Below, the balancer then learns that a call was [not sent](Class::NotSent), which the [`CallError`] may hide.
    #[cfg(feature = "routing")]
    fn tried_endpoints<'a>(&self, _request: &'a Request) -> Option<&'a Tried> {
        None
    }

    /// The deadline of this request, whether it is idempotent, and its retries.
    fn config(&self, _request: &Request) -> Config {
        Config::default()
    }

    /// Deadline propagation: writes the time that an attempt has into its request, less a reserve for the hop.
    fn set_time_left(&self, _request: &mut Request, _left: Duration) {}

    /// The classifier.
    fn classify(&self, result: &Result<Response, Error>) -> Class {
        Class::of(result)
    }

    /// Whether a [permanent](Class::Permanent) error came from the service, and so shows its [health](Class::health). The breaker
    /// ignores any other permanent error, such as the refusal by an inner policy.
    fn is_answer(&self, _result: &Result<Response, Error>) -> bool {
        true
    }

    /// Whether an [overloaded](Class::Overloaded) result means that the server is unavailable for everybody. The breaker counts
    /// such a result as a failure, and ignores any other overloaded result. It opens for at most the `retry_after`, unless that is
    /// zero.
    ///
    /// Any call is repeated after an overloaded result. If the request may have taken effect, classify the result as
    /// [failed](Class::Failed), and implement [`outage_pause`](Self::outage_pause).
    fn is_outage(&self, _result: &Result<Response, Error>) -> bool {
        false
    }

    /// The pause that a [failed](Class::Failed) result asks for, as HTTP 503 does with `Retry-After`. Other classes ignore it.
    ///
    /// A call that is not idempotent ends with that result. In all else the result counts as an overloaded one that
    /// [is an outage](Self::is_outage): a retry waits for the pause and the backoff [`Config::overloaded`], and the pause limits the
    /// opening of the breaker.
    fn outage_pause(&self, _result: &Result<Response, Error>) -> Option<Duration> {
        None
    }

    /// The fallback if this request fails or is refused, as in [`SharedPolicy::call_or`]. It is created before the first
    /// attempt, so it can capture what it needs of the request.
    fn fallback(&self, _request: &Request) -> Option<Fallback<Response, Error>> {
        None
    }
}

impl<Request, Response, Error> CallRules<Request, Response, Error> for () {}

/// A `tower::Layer` that makes each request a [`SharedPolicy::call`]. All its services share the policy.
///
/// Prefer the policy's bulkhead and quota to limits of tower inside this layer, because the policy cannot shed
/// a request that waits there. A `Buffer` belongs outside the layer, or its queue counts as the time of the
/// service.
#[derive(Clone, Debug)]
pub struct PolicyLayer<R = ()> {
    policy: SharedPolicy,
    rules: R,
}

impl<R> PolicyLayer<R> {
    /// Creates a layer with these [`CallRules`].
    pub const fn new(policy: SharedPolicy, rules: R) -> Self {
        Self { policy, rules }
    }
}

impl<S, R: Clone> Layer<S> for PolicyLayer<R> {
    type Service = PolicyService<S, R>;

    fn layer(&self, inner: S) -> Self::Service {
        PolicyService { layer: self.clone(), inner }
    }
}

/// The service of a [`PolicyLayer`].
///
/// It is always ready: the policy queues or refuses requests, so an idle clone holds no permit. Each attempt waits for a
/// clone of the inner service to be ready, and holds its permit until the inner service has responded.
///
/// The wait for readiness counts against the service only if that [hangs](crate::resilience::policy::HangDetector::give_up), so a
/// limit of tower inside this layer opens no breaker. But tower's `Buffer` is ready while it has space, and its queue then looks
/// like a slow service. Put a `Buffer` outside this layer.
#[derive(Clone, Debug)]
pub struct PolicyService<S, R = ()> {
    layer: PolicyLayer<R>,
    inner: S,
}

impl<S, R, Request> Service<Request> for PolicyService<S, R>
where
    S: Service<Request, Response: Send, Error: Send, Future: Send> + Clone + Send + 'static,
    R: CallRules<Request, S::Response, S::Error> + Clone + Send + Sync + 'static,
    Request: Send + 'static,
{
    type Response = S::Response;
    type Error = CallError<S::Error>;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        let Self { layer: PolicyLayer { policy, rules }, inner } = self.clone();
        rules.before_attempts(&mut request);
        let config = rules.config(&request);
        #[cfg(feature = "routing")]
        let tried = rules.tried_endpoints(&request).cloned();
        #[cfg(not(feature = "routing"))]
        let tried = None::<Tried>;
        Box::pin(async move {
            let fallback = rules.fallback(&request);
            let (mut original, mut retries, rules) = (Some(request), 0..config.max_retries, &rules);
            // Counts the attempts that may have sent the request. Each attempt counts when it starts, and is
            // subtracted only if its result is `NotSent`. So one that times out without a result stays
            // counted.
            let possible_sends = &AtomicU32::new(0);
            let attempt = move |left, call: &mut Call| {
                possible_sends.fetch_add(1, Relaxed);
                let copy = retries.next().and(original.as_ref()).and_then(|request| rules.try_copy(request));
                let request = copy.or_else(|| {
                    forbid_retries(call);
                    original.take()
                });
                let (mut inner, began) = (inner.clone(), Moment::now());
                let unsent = Unsent::default();
                let waited = unsent.clone();
                let future = async move {
                    // This cannot be `None`: the attempt that takes `original` calls `forbid_retries`, so no
                    // attempt comes after it.
                    let Some(mut request) = request else { return pending().await };
                    wait_until_ready(&mut inner, began, &waited).await?;
                    rules.set_time_left(&mut request, Duration::saturating_sub(left, began.elapsed()));
                    inner.call(request).await
                };
                (future, Some(unsent))
            };
            let runtime = Runtime::current_tokio();
            let explain = |result: Option<&_>| Circumstances {
                is_local: result.is_some_and(|result| !rules.is_answer(result)),
                is_outage: result.is_some_and(|result| rules.is_outage(result)),
                outage_pause: result.and_then(|result| rules.outage_pause(result)),
                is_excused: tried.as_ref().is_some_and(Tried::take_excuse),
            };
            // If a balancer's attempt is already in flight, this policy belongs to a single endpoint below
            // that balancer. Our retries then go to the same endpoint, so the balancer's other endpoints are
            // no alternative for us.
            let balanced = tried.as_ref().filter(|tried| !tried.is_running());
            let has_alternative = || balanced.is_some_and(Tried::has_alternative);
            let classify = |result: &_| {
                let class = rules.classify(result);
                possible_sends.fetch_sub((class == Class::NotSent).into(), Relaxed);
                class
            };
            let called = policy.run(&runtime, config, classify, explain, has_alternative, attempt).await;
            if let Some(tried) = &tried {
                // Tell an outer balancer whether the request was certainly not sent. We cannot promise that
                // if there is a fallback, which might send it.
                tried.report_delivery(possible_sends.load(Relaxed) == 0 && fallback.is_none());
            }
            match fallback {
                Some(fallback) => fallback.after(called, |result| rules.classify(result)).await,
                None => called,
            }
        })
    }
}

/// Waits until `service` is ready, and keeps `unsent` up to date for an attempt that `began` at that moment.
fn wait_until_ready<S: Service<Request>, Request>(
    service: &mut S,
    began: Moment,
    unsent: &Unsent,
) -> impl Future<Output = Result<(), S::Error>> {
    let mut has_waited = false;
    poll_fn(move |cx| {
        let readiness = service.poll_ready(cx);
        has_waited |= readiness.is_pending();
        if has_waited {
            *lock(unsent) = if readiness.is_pending() { Duration::MAX } else { began.elapsed() };
        }
        readiness
    })
}

/// An uninhabited stand-in for `routing::Tried`, so that `call` compiles without the `routing` feature. An
/// `Option` of it is always `None`.
#[cfg(not(feature = "routing"))]
enum Tried {}

#[cfg(not(feature = "routing"))]
impl Tried {
    const fn take_excuse(&self) -> bool {
        match *self {}
    }

    const fn is_running(&self) -> bool {
        match *self {}
    }

    const fn has_alternative(&self) -> bool {
        match *self {}
    }

    const fn report_delivery(&self, _is_unsent: bool) {
        match *self {}
    }
}
