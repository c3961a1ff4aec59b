//! Admission control for HTTP, on the types of the crate `http`: for axum, hyper and their clients.
//!
//! | to | use |
//! |---|---|
//! | answer 429 with `Retry-After` to clients that send too much | [`RateLimitLayer`] |
//! | retry the requests of a tower client | [`HttpRules`] in a [`PolicyLayer`](super::PolicyLayer) |
//! | balance them over servers (feature `routing`) | [`HttpRules`] also in a `BalanceService` |
//! | classify results in your own rules or calls | [`classify`], [`classify_error`] |

#[cfg(feature = "routing")]
mod balanced;
mod client_key;
mod rate_limit;

use core::error::Error;
use core::time::Duration;
use std::io;
use std::io::ErrorKind::{AddrNotAvailable, ConnectionRefused};

use http::header::{DATE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};

use super::{CallError, CallRules};
use crate::resilience::retry::{Class, Config};
use crate::resilience::{breaker, bulkhead, policy, rate_limit::Refusal};

pub use client_key::{ClientKey, forwarded_for};
pub use rate_limit::{RateLimitLayer, RateLimitService};

/// Classifies a response.
///
/// | status | class |
/// |---|---|
/// | 429 | `Overloaded`: declined without effect, so any method is retried after its `Retry-After` |
/// | 408; other 5xx except 501 and 505 | `Failed`: it may have taken effect, so only an idempotent call is retried |
/// | other 4xx; 501, 505 | `Permanent` |
/// | all others | `Succeeded` |
///
/// `Retry-After` has seconds or a date. A call whose deadline is earlier returns the response at once, unless a balancer has
/// another server.
///
/// A 503 is `Failed` even with `Retry-After`, because a proxy also sends it if its backend dies after the work. That class has no
/// pause. [`HttpRules`] obeys the header through [`CallRules::outage_pause`].
#[must_use]
pub fn classify(status: StatusCode, headers: &HeaderMap) -> Class {
    match status.as_u16() {
        429 => Class::Overloaded { retry_after: requested_pause(headers).unwrap_or_default() },
        400..=407 | 409..=499 | 501 | 505 => Class::Permanent,
        408 | 500.. => Class::Failed,
        _ => Class::Succeeded,
    }
}

/// Classifies an error by its chain of causes: a refused connection or a lack of local ports is `NotSent`, as is a refusal by
/// a balancer. A refusal by a local policy or limiter is `Permanent`, and all else is `Failed`.
///
/// A client that follows redirects may have sent the request before a connection is refused. Treat its errors as `Failed`.
/// [`CallError::Failed`] hides its causes unless it is [`boxed`](CallError::boxed), or holds an [`io::Error`] or a boxed error.
#[must_use]
pub fn classify_error(error: &(dyn Error + 'static)) -> Class {
    let mut next = Some(error);
    while let Some(cause) = next {
        if cause.is::<policy::Refusal>()
            || cause.is::<Refusal>()
            || cause.is::<breaker::Refusal>()
            || cause.is::<bulkhead::Full>()
        {
            return Class::Permanent;
        }
        #[cfg(feature = "routing")]
        if let Some(class) = balanced::class_of(cause) {
            return class;
        }
        next = match cause.downcast_ref::<io::Error>() {
            Some(error) if matches!(error.kind(), ConnectionRefused | AddrNotAvailable) => {
                return Class::NotSent;
            }
            // `io::Error::source` skips the wrapped error and returns that error's source, so use `get_ref`
            // to look at the wrapped error itself.
            Some(error) => error.get_ref().map(|wrapped| wrapped as _),
            None => cause.source().or_else(|| failed_attempt(cause)),
        };
    }
    Class::Failed
}

/// The error inside a [`CallError`], which `Error::source` does not expose. Downcasting needs the exact type,
/// so this works only for an `io::Error` or a boxed error.
fn failed_attempt<'a>(cause: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    if let Some(CallError::<io::Error>::Failed(error)) = cause.downcast_ref() {
        return Some(error);
    }
    match cause.downcast_ref()? {
        CallError::<Box<dyn Error + Send + Sync>>::Failed(error) => Some(&**error),
        _ => None,
    }
}

/// The value of a `Retry-After` header: whole seconds, at least 1, and rounded up so that a client is never early.
#[must_use]
pub fn retry_after(wait: Duration) -> HeaderValue {
    wait.as_secs().saturating_add((wait.subsec_nanos() > 0).into()).max(1).into()
}

fn requested_pause(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    // Accept more than the standard allows: some servers send fractional seconds, and proxies join repeated
    // headers with commas.
    let number = text.split(',').next()?.trim_end();
    if number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return Some(Duration::try_from_secs_f64(number.parse().ok()?).unwrap_or(Duration::MAX));
    }
    // The header is a date. Measure it against the response's `Date` header if there is one, so that clock
    // skew between us and the server does not matter.
    let sent = headers.get(DATE).and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
    let until = httpdate::parse_http_date(text).ok()?;
    Some(until.duration_since(sent.unwrap_or_else(crate::driver::runtime::wall_clock)).unwrap_or_default())
}

/// The rules of an HTTP client whose bodies can be cloned, with [`classify`] and [`classify_error`].
///
/// After a 503, only an idempotent request is repeated. It waits for the [`Retry-After`](CallRules::outage_pause).
/// If such responses open the breaker, `Retry-After` also caps how long it stays open, unless the value is zero.
///
/// With the feature `routing`, pass them to the `BalanceService` below the policy too. Then a retry goes to another endpoint, and
/// a response such as 500 counts against its endpoint.
#[derive(Clone, Copy, Debug, Default)]
pub struct HttpRules(Config);

impl HttpRules {
    /// Creates rules under which a request is idempotent if its method is, as GET and PUT are. With
    /// [`Config::idempotent`], a POST is too.
    #[must_use]
    pub const fn new(config: Config) -> Self {
        Self(config)
    }
}

impl<B: Clone, R, E: Error + 'static> CallRules<Request<B>, Response<R>, E> for HttpRules {
    const COPY: Option<fn(&Request<B>) -> Request<B>> = Some(Clone::clone);

    #[cfg(feature = "routing")]
    fn before_attempts(&self, request: &mut Request<B>) {
        request.extensions_mut().get_or_insert_default::<crate::driver::routing::Tried>();
    }

    #[cfg(feature = "routing")]
    fn tried_endpoints<'a>(&self, request: &'a Request<B>) -> Option<&'a crate::driver::routing::Tried> {
        request.extensions().get()
    }

    fn is_answer(&self, result: &Result<Response<R>, E>) -> bool {
        result.is_ok()
    }

    fn is_outage(&self, result: &Result<Response<R>, E>) -> bool {
        result.as_ref().is_ok_and(|response| response.status() == StatusCode::SERVICE_UNAVAILABLE)
    }

    fn outage_pause(&self, result: &Result<Response<R>, E>) -> Option<Duration> {
        let response = result.as_ref().ok().filter(|it| it.status() == StatusCode::SERVICE_UNAVAILABLE)?;
        requested_pause(response.headers())
    }

    fn config(&self, request: &Request<B>) -> Config {
        let mut config = self.0;
        config.idempotent |= request.method().is_idempotent();
        config
    }

    fn classify(&self, result: &Result<Response<R>, E>) -> Class {
        match result {
            Ok(response) => classify(response.status(), response.headers()),
            Err(error) => classify_error(error),
        }
    }
}
