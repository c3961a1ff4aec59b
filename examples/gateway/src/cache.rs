//! The response cache: moka stores, and quorate's [`Cache`] makes one load for each key.
//!
//! **No client's request ever fills the cache.** The gateway loads with an anonymous request of its own, which has only
//! the key: host, path and query. If the response may not be shared, the cache stores that fact for a short time, and
//! each client's own request is forwarded.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Bytes};
use hyper::header::{AGE, CACHE_CONTROL, EXPIRES, HOST, HeaderValue, SET_COOKIE, VARY};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use quorate::driver::routing::{Cache, CacheError, Storage};
use quorate::routing::flights::{Config, Entry};
use tokio::time::timeout;

use crate::config::Requests;
use crate::message::{Payload, Reject, whole};
use crate::metrics::METRICS;
use crate::normal::items;
use crate::upstream::{BUSY, FORWARDED_FOR, NEVER, Upstream};

const MAX_BODY_BYTES: usize = 1 << 20;
/// A response that streams for longer is not stored.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A request with any other header bypasses the cache, because that header may be a credential.
const IMPERSONAL: [&str; 10] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "dnt",
    "host",
    "priority",
    "referer",
    "sec-gpc",
    "upgrade-insecure-requests",
    "user-agent",
];

/// The host with its port, and the normal path with the query.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key(HeaderValue, String);

impl Key {
    pub(crate) fn of(head: &Parts) -> Self {
        Self(detached(&head.headers[HOST]), head.uri.to_string())
    }
}

struct Stored {
    headers: HeaderMap,
    body: Bytes,
    loaded: Instant,
    fresh_for: Duration,
}

pub(crate) struct Responses(Cache<Key, Arc<Stored>, Reject, Moka>);

impl Responses {
    pub(crate) fn new(max_bytes: u64) -> Self {
        let weigh = |key: &Key, entry: &Entry<Arc<Stored>>| {
            let stored = entry.value.as_ref().map_or(0, |it| {
                it.body.len()
                    + it.headers
                        .iter()
                        .map(|(name, value)| name.as_str().len() + value.len() + 128)
                        .sum::<usize>()
            });
            u32::try_from(512 + key.0.len() + key.1.len() + stored).unwrap_or(u32::MAX)
        };
        let storage = Moka(moka::sync::Cache::builder().max_capacity(max_bytes).weigher(weigh).build());
        let mut config = Config::default();
        config.load_timeout = NEVER;
        Self(Cache::new(config, storage).expect("a valid configuration"))
    }

    pub(crate) fn may_answer(head: &Parts) -> bool {
        let is_impersonal = |name: &str| {
            IMPERSONAL.contains(&name) || name.starts_with("sec-fetch-") || name.starts_with("sec-ch-")
        };
        head.method == Method::GET && head.headers.keys().all(|name| is_impersonal(name.as_str()))
    }

    /// The shared response, or `None` if the client's own request must be forwarded.
    pub(crate) async fn get(
        &self,
        key: Key,
        upstream: Arc<Upstream>,
        at_most: Duration,
        limits: Requests,
    ) -> Result<Option<Response<Payload>>, Reject> {
        let loader = move |key| async move { load(key, &upstream, at_most, &limits).await };
        let stored = match self.0.get_or_load(key.clone(), move || loader(key)).await {
            Ok(Some(stored)) => stored,
            Ok(None) => return Ok(None),
            Err(CacheError::Failed(reject)) => return Err(Arc::unwrap_or_clone(reject)),

            Err(_) => return Err(BUSY),
        };
        METRICS.cache_answers.inc();
        let mut response = Response::new(whole(stored.body.clone()));
        response.headers_mut().clone_from(&stored.headers);
        response.headers_mut().insert(AGE, (age(&stored.headers) + stored.loaded.elapsed().as_secs()).into());
        Ok(Some(response))
    }

    pub(crate) async fn invalidate(&self, key: Key) {
        // This fails only under overload, and then the entry still expires.
        _ = self.0.invalidate(key).await;
    }
}

async fn load(
    Key(host, target): Key,
    upstream: &Upstream,
    at_most: Duration,
    limits: &Requests,
) -> Result<Option<Arc<Stored>>, Reject> {
    METRICS.cache_loads.inc();
    // Without this header, an upstream might trust the request as a local one.
    let request = Request::get(target).header(HOST, host).header(&FORWARDED_FOR, "unknown");
    let request = request.header("x-forwarded-proto", "http").body(());
    let Ok((head, ())) = request.map(Request::into_parts) else { return Ok(None) };
    let (head, body) = upstream.forward(&head, None, limits).await?.into_parts();
    let may_store = head.status == StatusCode::OK && body.size_hint().lower() <= MAX_BODY_BYTES as u64;
    let Some(fresh_for) = shared_for(&head.headers, at_most).filter(|_| may_store) else { return Ok(None) };
    let Ok(Ok(body)) = timeout(READ_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await else {
        return Ok(None);
    };
    let headers = head.headers.iter().map(|(name, value)| (name.clone(), detached(value))).collect();
    let body = Bytes::copy_from_slice(&body.to_bytes());
    Ok(Some(Arc::new(Stored { headers, body, loaded: Instant::now(), fresh_for })))
}

/// A copy. A clone would retain the whole read buffer of the connection.
fn detached(value: &HeaderValue) -> HeaderValue {
    HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone())
}

/// For how long a response may be shared (RFC 9111), if at all.
fn shared_for(headers: &HeaderMap, at_most: Duration) -> Option<Duration> {
    let mut max_age = None;
    for directive in items(headers, CACHE_CONTROL) {
        let directive = String::from_utf8_lossy(directive).to_ascii_lowercase();
        let (name, value) = directive.split_once('=').unwrap_or((&directive, ""));
        match name.trim() {
            "private" | "no-store" | "no-cache" => return None,
            "max-age" | "s-maxage" => max_age = Some(max_age.unwrap_or(u64::MAX).min(value.parse().ok()?)),
            _ => {}
        }
    }
    // Dates are not parsed, so a response with only `Expires` counts as expired.
    let is_expired = max_age.is_none() && headers.contains_key(EXPIRES);
    let left = Duration::from_secs(max_age.unwrap_or(u64::MAX).saturating_sub(age(headers))).min(at_most);
    let is_personal = headers.contains_key(SET_COOKIE) || headers.contains_key(VARY);
    (!is_personal && !is_expired && !left.is_zero()).then_some(left)
}

fn age(headers: &HeaderMap) -> u64 {
    headers.get(AGE).and_then(|age| age.to_str().ok()?.parse::<u32>().ok()).map_or(0, u64::from)
}

struct Moka(moka::sync::Cache<Key, Entry<Arc<Stored>>>);

impl Storage<Key, Arc<Stored>> for Moka {
    type Error = Infallible;

    async fn get(&self, key: &Key) -> Option<Entry<Arc<Stored>>> {
        self.0.get(key)
    }

    async fn put(&self, key: Key, entry: Entry<Arc<Stored>>) {
        self.0.insert(key, entry);
    }

    async fn remove(&self, key: &Key) -> Result<(), Infallible> {
        self.0.invalidate(key);
        Ok(())
    }

    async fn clear(&self) -> Result<(), Infallible> {
        self.0.invalidate_all();
        Ok(())
    }

    fn fresh_for(&self, _: &Key, stored: &Arc<Stored>) -> Option<Duration> {
        Some(stored.fresh_for)
    }
}
