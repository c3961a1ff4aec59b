//! The response cache: moka stores, and quorate's [`Cache`] makes one load for each key.
//!
//! Only the response shows whether it may be shared, and a request may have an effect: a link works once, or a poll removes
//! a message. These rules follow from that.
//!
//! 1. **The first load of a key is a client's own request**, with its headers and address. That client receives the
//!    response as it arrives, whether or not it is stored.
//! 2. **An unstorable response reaches only that client.** It passes through a channel of that request, never through the
//!    cache. The cache stores for a short time that the key is unstorable, and each other client sends its own request.
//! 3. **Another client receives the stored response only if it is public**, or if its request has the same headers and
//!    address. An upstream may admit only some addresses, or copy `Referer` into a page, without sending `Vary`.
//! 4. **The remaining clients share an anonymous load**, which has only the scheme, host, path and query. It is sent only for
//!    a key whose first response was storable. If the upstream refuses it, or its response varies with a header of the client,
//!    the client's own request follows. No other response is dropped while its client waits.
//!
//! A load continues if its client leaves, because other clients may wait for it.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use http_body_util::Either;
use hyper::body::{Body, Bytes};
use hyper::header::{
    AGE, CACHE_CONTROL, CONTENT_ENCODING, EXPIRES, HOST, HeaderName, HeaderValue, SET_COOKIE, VARY,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Response, StatusCode};
use quorate::driver::routing::{Cache, CacheError, Storage};
use quorate::routing::flights::{Config, Entry};
use tokio::sync::oneshot;

use crate::client::{HTTP, HTTPS};
use crate::config::Requests;
use crate::message::{Payload, Reject, Stream, whole};
use crate::metrics::METRICS;
use crate::normal::items;
use crate::relay::Recorder;
use crate::upstream::{BUSY, FORWARDED_FOR, FORWARDED_PROTO, NEVER, Upstream};

static CDN_CACHE_CONTROL: HeaderName = HeaderName::from_static("cdn-cache-control");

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

/// The host with its port, the normal path with the query, and the scheme.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key(HeaderValue, String, &'static str);

impl Key {
    pub(crate) fn of(head: &Parts) -> Self {
        let scheme = if head.headers[&FORWARDED_PROTO] == HTTPS { HTTPS } else { HTTP };
        Self(detached(&head.headers[HOST]), head.uri.to_string(), scheme)
    }
}

/// Whose request loads an entry. A key has at most one entry of each kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Sender {
    Client,
    Anonymous,
}

type Slot = (Key, Sender);

struct Stored {
    headers: HeaderMap,
    body: Bytes,
    /// The start of the load. The age of a response includes its time in transit (RFC 9111, section 4.2.3).
    loaded: Instant,
    fresh_for: Duration,
    /// The headers that a request must have, `X-Forwarded-For` among them. `None` if every client may receive the response.
    only_for: Option<HeaderMap>,
}

/// A client's request, and what its route adds.
pub(crate) struct Lookup {
    /// As the upstream would receive it.
    pub head: Parts,
    pub upstream: Arc<Upstream>,
    /// The longest time for which a response is stored.
    pub at_most: Duration,
    pub limits: Requests,
}

enum Found {
    /// The response to the load that this request has started.
    Own(Response<Payload>),
    Stored(Arc<Stored>),
    Unstorable,
}

pub(crate) struct Responses(Cache<Slot, Arc<Stored>, Reject, Moka>);

impl Responses {
    pub(crate) fn new(max_bytes: u64) -> Self {
        let weigh = |(key, _): &Slot, entry: &Entry<Arc<Stored>>| {
            let stored = entry.value.as_ref().map_or(0, |it| {
                let headers = it.headers.iter().chain(it.only_for.iter().flatten());
                it.body.len()
                    + headers.map(|(name, value)| name.as_str().len() + value.len() + 128).sum::<usize>()
            });
            u32::try_from(512 + key.0.len() + key.1.len() + stored).unwrap_or(u32::MAX)
        };
        let storage = Moka(moka::sync::Cache::builder().max_capacity(max_bytes).weigher(weigh).build());
        let mut config = Config::default();
        config.load_timeout = NEVER;
        // An early refresh would send the request of a client that does not wait for its response.
        config.early_refresh_percent = 0;
        Self(Cache::new(config, storage).expect("a valid configuration"))
    }

    pub(crate) fn may_answer(head: &Parts) -> bool {
        let is_impersonal = |name: &str| {
            IMPERSONAL.contains(&name) || name.starts_with("sec-fetch-") || name.starts_with("sec-ch-")
        };
        head.method == Method::GET && head.headers.keys().all(|name| is_impersonal(name.as_str()))
    }

    /// The response, or `None` if the client's own request has not been sent and must be forwarded.
    pub(crate) async fn get(&self, lookup: Lookup) -> Result<Option<Response<Payload>>, Reject> {
        let lookup = Arc::new(lookup);
        for sender in [Sender::Client, Sender::Anonymous] {
            let stored = match self.find(&lookup, sender).await? {
                Found::Own(response) => return Ok(Some(response)),
                Found::Stored(stored) => stored,
                Found::Unstorable => break,
            };
            if stored.only_for.as_ref().is_none_or(|headers| *headers == lookup.head.headers) {
                METRICS.cache_answers.inc();
                let mut response = Response::new(whole(stored.body.clone()));
                response.headers_mut().clone_from(&stored.headers);
                response
                    .headers_mut()
                    .insert(AGE, (age(&stored.headers) + stored.loaded.elapsed().as_secs()).into());
                return Ok(Some(response));
            }
        }
        Ok(None)
    }

    async fn find(&self, lookup: &Arc<Lookup>, sender: Sender) -> Result<Found, Reject> {
        let (client, mut own) = oneshot::channel();
        let slot = (Key::of(&lookup.head), sender);
        let lookup = Arc::clone(lookup);
        let mut shared = pin!(self.0.get_or_load(slot, move || load(lookup, sender, client)));
        // The load runs in a task of its own, so it continues after this function has returned its response.
        let first = poll_fn(|cx| match shared.as_mut().poll(cx) {
            Poll::Ready(result) => Poll::Ready(Either::Left(result)),
            Poll::Pending => Pin::new(&mut own).poll(cx).map(Either::Right),
        });
        let result = match first.await {
            Either::Left(result) => result,
            Either::Right(Ok(response)) => return Ok(Found::Own(response)),
            Either::Right(Err(_)) => shared.await,
        };
        // A load sends its response before it ends, so this check cannot miss the response.
        if let Ok(response) = own.try_recv() {
            return Ok(Found::Own(response));
        }
        match result {
            Ok(stored) => Ok(stored.map_or(Found::Unstorable, Found::Stored)),
            Err(CacheError::Failed(reject)) => Err(Arc::unwrap_or_clone(reject)),
            Err(_) => Err(BUSY),
        }
    }

    pub(crate) async fn invalidate(&self, key: Key) {
        for sender in [Sender::Anonymous, Sender::Client] {
            for scheme in [HTTP, HTTPS] {
                let key = Key(key.0.clone(), key.1.clone(), scheme);
                // This fails only under overload, and then the entry still expires.
                _ = self.0.invalidate((key, sender)).await;
            }
        }
    }
}

/// Sends one request, and passes its response to `client`. Returns a copy if the response is storable.
async fn load(
    lookup: Arc<Lookup>,
    sender: Sender,
    client: oneshot::Sender<Response<Payload>>,
) -> Result<Option<Arc<Stored>>, Reject> {
    METRICS.cache_loads.inc();
    let anonymous = (sender == Sender::Anonymous).then(|| anonymous(&lookup.head));
    let request = anonymous.as_ref().unwrap_or(&lookup.head);
    let loaded = Instant::now();
    let response = lookup.upstream.forward(request, None, &lookup.limits).await?;
    if sender == Sender::Anonymous && !suits(&response, &lookup.head) {
        return Ok(None);
    }
    let may_store =
        response.status() == StatusCode::OK && response.body().size_hint().lower() <= MAX_BODY_BYTES as u64;
    let Some(fresh_for) = shared_for(response.headers()).filter(|_| may_store) else {
        _ = client.send(response.map(Either::Right));
        return Ok(None);
    };

    // The body may be endless, so the client receives it while it is recorded.
    let (mut head, body) = response.into_parts();
    let headers = all_detached(&head.headers);
    let (recorder, relayed) = Recorder::new(body);
    head.headers.insert(AGE, age(&headers).into());
    _ = client.send(Response::from_parts(head, relayed));
    let Some(body) = recorder.record(MAX_BODY_BYTES, READ_TIMEOUT).await else { return Ok(None) };
    let fresh_for = fresh_for.saturating_sub(loaded.elapsed()).min(lookup.at_most);
    if fresh_for.is_zero() {
        return Ok(None);
    }
    let only_for = (sender == Sender::Client && !is_public(&headers)).then(|| all_detached(&request.headers));
    Ok(Some(Arc::new(Stored { headers, body, loaded, fresh_for, only_for })))
}

/// Whether the response to an anonymous load also answers the request `client` (RFC 9111, section 4.1).
fn suits(response: &Response<Stream>, client: &Parts) -> bool {
    let mut varying = items(response.headers(), VARY).map(|item| directive(item).0);
    // The anonymous request accepts only a body without a coding, which suits every client.
    let differs =
        |name: String| name == "*" || name != "accept-encoding" && client.headers.contains_key(name);
    response.status().is_success() && !varying.any(differs)
}

/// The same request without anything that describes its client.
fn anonymous(head: &Parts) -> Parts {
    let mut anonymous = head.clone();
    anonymous.headers.clear();
    for name in [&HOST, &FORWARDED_PROTO] {
        anonymous.headers.insert(name, head.headers[name].clone());
    }
    // Without this header, an upstream might trust the request as a local one.
    anonymous.headers.insert(&FORWARDED_FOR, HeaderValue::from_static("unknown"));
    anonymous
}

fn all_detached(headers: &HeaderMap) -> HeaderMap {
    headers.iter().map(|(name, value)| (name.clone(), detached(value))).collect()
}

/// A copy. A clone would retain the whole read buffer of the connection.
fn detached(value: &HeaderValue) -> HeaderValue {
    HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone())
}

/// For how long a response may be shared (RFC 9111), if at all.
///
/// `CDN-Cache-Control` (RFC 9213) can only restrict that. The RFC also lets it override `Cache-Control`, but only if the whole
/// field is valid, which needs a full parser. Here a misread field costs a load, and never shares a private response.
fn shared_for(headers: &HeaderMap) -> Option<Duration> {
    let max_age = lifetime_seconds(headers, CACHE_CONTROL)?;
    let seconds = max_age.min(lifetime_seconds(headers, CDN_CACHE_CONTROL.clone())?);
    // Dates are not parsed, so a response with only `Expires` counts as expired.
    let is_expired = max_age == u64::MAX && headers.contains_key(EXPIRES);
    let left = Duration::from_secs(seconds.saturating_sub(age(headers)));
    let is_personal = headers.contains_key(SET_COOKIE) || headers.contains_key(VARY);
    (!is_personal && !is_expired && !left.is_zero()).then_some(left)
}

/// The lifetime in a field, or `u64::MAX` if it has none. `None` if the field forbids sharing.
///
/// `s-maxage` overrides `max-age` (RFC 9111, section 5.2.2.10). Among several values, the shortest counts.
fn lifetime_seconds(headers: &HeaderMap, field: HeaderName) -> Option<u64> {
    let is_overridden = certain_directives(headers, field.clone()).any(|name| name == "s-maxage");
    let mut seconds = u64::MAX;
    for (name, value) in items(headers, field).map(directive) {
        match name.as_str() {
            "private" | "no-store" | "no-cache" => return None,
            "max-age" if is_overridden => {}
            "max-age" | "s-maxage" => seconds = seconds.min(value.parse().ok()?),
            _ => {}
        }
    }
    Some(seconds)
}

/// Whether the upstream declares that the response to one client suits all clients. `max-age` is no such declaration,
/// because it also addresses the client's own cache. RFC 9111, section 3.5, makes the same distinction for credentials.
fn is_public(headers: &HeaderMap) -> bool {
    let is_declared =
        certain_directives(headers, CACHE_CONTROL).any(|name| name == "public" || name == "s-maxage");
    // Some upstreams compress without `Vary`, and another client may not accept that coding.
    is_declared && !headers.contains_key(CONTENT_ENCODING)
}

/// The names of the directives before the first quote. After a quote, an item may be a part of a string.
fn certain_directives(headers: &HeaderMap, field: HeaderName) -> impl Iterator<Item = String> {
    items(headers, field).take_while(|item| !item.contains(&b'"')).map(|item| directive(item).0)
}

/// The name and the value in lower case, without the parameters that a structured field may have after `;`.
fn directive(item: &[u8]) -> (String, String) {
    let item = String::from_utf8_lossy(item).to_ascii_lowercase();
    let item = item.split(';').next().unwrap_or_default();
    let (name, value) = item.split_once('=').unwrap_or((item, ""));
    (name.trim().to_owned(), value.to_owned())
}

/// The first value of `Age` in seconds (RFC 9111, section 5.1), or 0 if that is no number.
fn age(headers: &HeaderMap) -> u64 {
    let first =
        items(headers, AGE).next().filter(|age| !age.is_empty() && age.iter().all(u8::is_ascii_digit));
    first.map_or(0, |age| String::from_utf8_lossy(age).parse().unwrap_or(u32::MAX).into())
}

struct Moka(moka::sync::Cache<Slot, Entry<Arc<Stored>>>);

impl Storage<Slot, Arc<Stored>> for Moka {
    type Error = Infallible;

    async fn get(&self, key: &Slot) -> Option<Entry<Arc<Stored>>> {
        self.0.get(key)
    }

    async fn put(&self, key: Slot, entry: Entry<Arc<Stored>>) {
        self.0.insert(key, entry);
    }

    async fn remove(&self, key: &Slot) -> Result<(), Infallible> {
        self.0.invalidate(key);
        Ok(())
    }

    async fn clear(&self) -> Result<(), Infallible> {
        self.0.invalidate_all();
        Ok(())
    }

    fn fresh_for(&self, _: &Slot, stored: &Arc<Stored>) -> Option<Duration> {
        Some(stored.fresh_for)
    }
}
