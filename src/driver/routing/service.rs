//! A balancer as a tower service.

use core::error::Error;
use core::fmt;
use core::future::poll_fn;
use core::pin::Pin;
use core::task::{Context, Poll};

use tower_service::Service;

use super::SharedBalancer;
use super::tried::{Running, Tried};
use crate::retryable::Retryable;
use crate::routing::balancer::{Outcome, Refusal};

/// What a [`BalanceService`] must know about requests and results. `()` has all defaults: no affinity, and every error is a
/// failure of the endpoint. For HTTP, where a failure can be a response, use `admission::http::HttpRules`.
///
/// In rules of your own, put a new `Tried` into each request, and return it from `tried`. Return the same value from
/// `CallRules::tried_endpoints`, because the policies above and below the balancer depend on it. For HTTP with affinity, delegate
/// `outcome`, `is_unsent` and `tried` to `HttpRules`.
pub trait RouteRules<Request, Response, Error> {
    /// The key for [affinity](crate::routing::balancer::Strategy::Hash).
    fn key<'a>(&self, _request: &'a Request) -> Option<&'a [u8]> {
        None
    }

    /// The endpoints of the request's earlier attempts. Without them, a retry or a hedge may go to the same endpoint.
    fn tried<'a>(&self, _request: &'a Request) -> Option<&'a Tried> {
        None
    }

    /// What a result shows about its endpoint.
    fn outcome(&self, result: &Result<Response, Error>) -> Outcome {
        if result.is_ok() { Outcome::Succeeded } else { Outcome::Failed }
    }

    /// Whether the request certainly did not reach the endpoint. Such an error becomes [`BalanceError::NotSent`].
    fn is_unsent(&self, _error: &Error) -> bool {
        false
    }
}

impl<Request, Response, Error> RouteRules<Request, Response, Error> for () {}

/// Why a [`BalanceService`] has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BalanceError<E> {
    /// The request was not sent.
    Refused(Refusal),
    /// The error of the endpoint.
    Failed(E),
    /// The error of an endpoint that the request [did not reach](RouteRules::is_unsent). Any request may be repeated after it.
    NotSent(E),
}

/// Each error is transient, because the next request may reach another endpoint. `NotSent` describes the endpoint's last attempt, so
/// leave the retries to a layer above the balancer.
impl<E> Retryable for BalanceError<E> {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Failed(_) => true,
            Self::Refused(_) | Self::NotSent(_) => false,
        }
    }

    fn is_transient(&self) -> bool {
        true
    }
}

impl<E: fmt::Display> fmt::Display for BalanceError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Failed(error) | Self::NotSent(error) => error.fmt(f),
        }
    }
}

/// To accept any endpoint error, we don't require that `E` implements [`Error`]. So `source` cannot return
/// it.
impl<E: fmt::Debug + fmt::Display> Error for BalanceError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::NotSent(_) => Some(&Unsent),
            Self::Failed(_) => None,
        }
    }
}

/// The marker that `Error::source` returns for [`BalanceError::NotSent`]. A classifier can find it in the
/// chain of causes, and so learn that nothing was sent without knowing the endpoint's error type.
#[derive(Debug, thiserror::Error)]
#[error("the request was not sent")]
pub(crate) struct Unsent;

/// A tower service that sends each request to one of the services of a [`SharedBalancer`].
///
/// Wrap it in a [`PolicyLayer`](crate::driver::admission::PolicyLayer) for deadlines and retries: each attempt picks anew. It is
/// always ready. A call waits for a clone of its endpoint's service to be ready, and that wait counts as load and latency.
///
/// # A policy above the balancer
/// **A `Retry-After` concerns the server that sent it.** The retry goes to another server within 50 ms. A call waits for the
/// pause once it has tried all servers that are up, even the ejected ones. After a second 429 it also waits, if its deadline allows that, because that quota
/// is probably the caller's. A [shared pause](crate::driver::admission::SharedPolicy::set_max_pause) stops the calls to all servers.
///
/// **The breaker judges the service, not one server.** It ignores the failures of an endpoint that receives no more calls, such
/// as an ejected one. It also ignores those of a *dead* one while another endpoint works, or while a retry awaits the answer
/// of an ejected one. An endpoint is dead if it refuses the connection, has failed five times in a row, or has only failed since
/// it joined or returned.
///
/// A server that begins to hang or to answer 500 adds four failures before it is dead, and more if its older calls still
/// succeed. So 13 servers that break together can open a default breaker, however many others work.
/// This is likeliest with `round_robin` and `least_connections`, because the default strategy avoids a server after its first failure.
///
/// So in a large fleet, set the breaker's `window` and `min_calls` to about 20 times the number of servers
/// that can fail together.
///
/// The breaker ignores a call that has found no endpoint, so the service is in use as soon as discovery finds one.
///
/// # Rolling restarts
/// A retry that has tried all healthy endpoints goes to an ejected one, unless that endpoint's last call hung.
/// A success there ends the ejection. So you can restart two servers in turn, even if the first is still
/// ejected when the second stops. A call needs one retry for each server that is down but not ejected. With
/// the default of two retries, restart at most two servers at a time, or use health checks.
///
/// Calls that are not retried, such as POSTs after a 503, need health checks too. An ejection ends when the
/// checks see the endpoint go down and come up again, so check often enough that three checks fail during a
/// restart. A server that the checks have marked down receives no retries until it has passed two checks, so
/// wait for that before you stop the next one. A quick rolling restart can also open the breaker.
///
/// # A policy for each endpoint
/// An endpoint may have a policy of its own, for example for its quota. Pass `HttpRules` to that policy too. It then reports a
/// refused connection to the balancer, whatever the type of your client's error. Set `max_retries` to 0 in its rules. Otherwise
/// it repeats each attempt at the same server, and three attempts become nine.
///
/// An endpoint may also be another balancer, for example one for each zone.
#[derive(Debug)]
pub struct BalanceService<S, R = ()> {
    balancer: SharedBalancer<S>,
    rules: R,
}

impl<S, R> BalanceService<S, R> {
    /// Creates the service. [Update](SharedBalancer::update) the endpoints through a clone of `balancer`.
    pub const fn new(balancer: SharedBalancer<S>, rules: R) -> Self {
        Self { balancer, rules }
    }
}

impl<S, R: Clone> Clone for BalanceService<S, R> {
    fn clone(&self) -> Self {
        Self::new(self.balancer.clone(), self.rules.clone())
    }
}

impl<S, R, Request> Service<Request> for BalanceService<S, R>
where
    S: Service<Request, Error: Send, Future: Send> + Clone + Send + Sync + 'static,
    R: RouteRules<Request, S::Response, S::Error> + Clone + Send + 'static,
    Request: Send + 'static,
{
    type Response = S::Response;
    type Error = BalanceError<S::Error>;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let rules = self.rules.clone();
        let running = Running::begin(&self.balancer, rules.key(&request), rules.tried(&request));
        Box::pin(async move {
            let running = running.map_err(BalanceError::Refused)?;
            let mut service = running.target().clone();
            let result = match poll_fn(|cx| service.poll_ready(cx)).await {
                Ok(()) => service.call(request).await,
                Err(error) => Err(error),
            };
            let is_unsent = |error| running.is_unsent().unwrap_or_else(|| rules.is_unsent(error));
            let is_unsent = result.as_ref().is_err_and(is_unsent);
            running.finish(rules.outcome(&result), is_unsent);
            result.map_err(if is_unsent { BalanceError::NotSent } else { BalanceError::Failed })
        })
    }
}
