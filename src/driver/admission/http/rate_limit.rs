//! A rate limit for each client, as tower middleware for a server.

use core::fmt;
use core::future::ready;
use core::net::{IpAddr, SocketAddr};
use core::ops::Deref;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::sync::Arc;

use http::header::{CONTENT_TYPE, FORWARDED, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use tower_layer::Layer;
use tower_service::Service;

use super::client_key::{IPV6_PREFIX, forwarded_for};
use super::{ClientKey, retry_after};
use crate::config::ConfigError;
use crate::driver::admission::SharedKeyedLimiter;
use crate::internal::require;
use crate::resilience::rate_limit::Refusal;

const NO_PEER: &str =
    "the rate limit needs the peer's address: serve with into_make_service_with_connect_info";

type Find<T> = Arc<dyn Fn(&Parts) -> Result<T, (StatusCode, &'static str)> + Send + Sync>;

/// How a layer finds the client of a request.
#[derive(Clone)]
enum Identify {
    Key(Find<ClientKey>),
    Address { find: Find<IpAddr>, ipv6_prefix: u8 },
}

/// A `tower::Layer` that takes one cell of its client's quota for each request. All its services share the limiter.
///
/// A client over its quota gets 429, and a new client gets 503 while the limiter is full, both with `Retry-After`. With axum:
/// ```text
/// let limiter = SharedKeyedLimiter::new(Quota::new(10, Duration::from_secs(1), 20)?, 100_000)?;
/// let app = router.layer(RateLimitLayer::by_address::<ConnectInfo<SocketAddr>>(limiter));
/// axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).await?;
/// ```
#[derive(Clone)]
pub struct RateLimitLayer {
    limiter: SharedKeyedLimiter<ClientKey>,
    identify: Identify,
}

impl RateLimitLayer {
    /// Limits the clients that `identify` finds, such as the users that an outer layer has authenticated. Its error is the
    /// status and the text of the response.
    pub fn new(
        limiter: SharedKeyedLimiter<ClientKey>,
        identify: impl Fn(&Parts) -> Result<ClientKey, (StatusCode, &'static str)> + Send + Sync + 'static,
    ) -> Self {
        Self { limiter, identify: Identify::Key(Arc::new(identify)) }
    }

    /// Limits each [address](ClientKey::address), and reads no header. `P` is the extension of a request that holds the
    /// address of its peer: axum's `ConnectInfo<SocketAddr>`, or your own `Arc<SocketAddr>`. A request without it gets 500.
    #[must_use]
    pub fn by_address<P>(limiter: SharedKeyedLimiter<ClientKey>) -> Self
    where
        P: Deref<Target = SocketAddr> + Send + Sync + 'static,
    {
        Self::with_addresses(limiter, Arc::new(peer::<P>))
    }

    /// Like [`by_address`](Self::by_address), behind proxies that append the address of their peer to `header`, usually
    /// `X-Forwarded-For`. The client is the last address that is no proxy, so it cannot choose its own key.
    ///
    /// # Errors
    /// [`ConfigError`], if `header` is `Forwarded`, which has another syntax.
    pub fn behind_proxies<P>(
        limiter: SharedKeyedLimiter<ClientKey>,
        header: HeaderName,
        is_proxy: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
    ) -> Result<Self, ConfigError>
    where
        P: Deref<Target = SocketAddr> + Send + Sync + 'static,
    {
        require!(header != FORWARDED, "header", "is {header}, but must list addresses: use x-forwarded-for");
        let find = move |head: &Parts| Ok(forwarded_for(peer::<P>(head)?, &head.headers, &header, &is_proxy));
        Ok(Self::with_addresses(limiter, Arc::new(find)))
    }

    /// Sets how many `bits` of an IPv6 address name a client. The default is 64. A customer who owns a /56 has 256 such quotas,
    /// so use 56 or 48 for a login. Use 128 if your clients share one network.
    ///
    /// # Errors
    /// [`ConfigError`], if `bits` is not 1 to 128, or if the layer has [keys of your own](Self::new).
    pub fn ipv6_prefix(mut self, bits: u8) -> Result<Self, ConfigError> {
        require!((1..=128).contains(&bits), "ipv6_prefix", "is {bits}, but must be 1 to 128");
        let has_own_keys = matches!(self.identify, Identify::Key(_));
        require!(
            !has_own_keys,
            "ipv6_prefix",
            "is {bits}, but your function makes the keys: use ClientKey::network"
        );
        if let Identify::Address { ipv6_prefix, .. } = &mut self.identify {
            *ipv6_prefix = bits;
        }
        Ok(self)
    }

    fn with_addresses(limiter: SharedKeyedLimiter<ClientKey>, find: Find<IpAddr>) -> Self {
        Self { limiter, identify: Identify::Address { find, ipv6_prefix: IPV6_PREFIX } }
    }

    /// Charges the request to its client's quota. Returns `None` if it may proceed, and otherwise the error
    /// response to send.
    fn refusal(&self, head: &Parts) -> Option<Response<&'static str>> {
        let key = match &self.identify {
            Identify::Key(find) => find(head),
            Identify::Address { find, ipv6_prefix } => {
                find(head).map(|it| ClientKey::network(it, *ipv6_prefix))
            }
        };
        let ((status, text), wait) = match key.map(|key| self.limiter.check(&key, 1)) {
            Ok(Ok(())) => return None,
            Ok(Err(Refusal::Limited { retry_after })) => {
                ((StatusCode::TOO_MANY_REQUESTS, "too many requests"), Some(retry_after))
            }
            // We ask for one unit, which never exceeds the burst size. So the only other error is that the
            // limiter's table of clients is full.
            Ok(Err(_)) => {
                ((StatusCode::SERVICE_UNAVAILABLE, "too many clients"), Some(Duration::from_secs(1)))
            }
            Err(unidentified) => (unidentified, None),
        };
        let mut response = Response::new(text);
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response.headers_mut().extend(wait.map(|wait| (RETRY_AFTER, retry_after(wait))));
        Some(response)
    }
}

fn peer<P>(head: &Parts) -> Result<IpAddr, (StatusCode, &'static str)>
where
    P: Deref<Target = SocketAddr> + Send + Sync + 'static,
{
    head.extensions.get::<P>().map(|peer| peer.ip()).ok_or((StatusCode::INTERNAL_SERVER_ERROR, NO_PEER))
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimitLayer").finish_non_exhaustive()
    }
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimitService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        RateLimitService { layer: self.clone(), inner }
    }
}

/// The service of a [`RateLimitLayer`].
#[derive(Clone, Debug)]
pub struct RateLimitService<S> {
    layer: RateLimitLayer,
    inner: S,
}

impl<S, B, R> Service<Request<B>> for RateLimitService<S>
where
    S: Service<Request<B>, Response = Response<R>, Error: Send + 'static, Future: Send + 'static>,
    R: From<&'static str> + Send + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<R>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (head, body) = request.into_parts();
        match self.layer.refusal(&head) {
            Some(response) => Box::pin(ready(Ok(response.map(R::from)))),
            None => Box::pin(self.inner.call(Request::from_parts(head, body))),
        }
    }
}
