//! One version of the configuration, and the way of a request through it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use http_body_util::Either;
use hyper::body::{Body, Incoming};
use hyper::header::{AUTHORIZATION, HeaderValue, TRANSFER_ENCODING};
use hyper::http::request::Parts;
use hyper::{Request, Response};
use quorate::driver::admission::http::ClientKey;
use quorate::driver::service::Setup;
use quorate::resilience::rate_limit::Quota;

use crate::auth::{API_KEY, Authenticator};
use crate::cache::{Key, Lookup, Responses};
use crate::client::{Client, Peer};
use crate::config::{self, File, Invalid, Limit, Requests};
use crate::limits::{Failures, Limiter, limiter, too_many};
use crate::message::{Payload, Reject, Stream, TOO_LARGE};
use crate::metrics::METRICS;
use crate::routes::{Matched, Routes};
use crate::upstream::{FORWARDED_FOR, FORWARDED_PROTO, Upstream};
use crate::{normal, preflight, registry};

pub(crate) struct Gateway {
    /// The values that were read.
    pub file: File,
    pub server: config::Server,
    pub registry: Option<toml::Spanned<config::Registry>>,
    pub requests: Requests,
    pub upstreams: BTreeMap<String, Arc<Upstream>>,
    routes: Routes,
    auth: Authenticator,
    failures: (Quota, Arc<Failures>),
    limiters: BTreeMap<String, Limiter>,
    cache: Option<Responses>,
}

impl Gateway {
    /// Reads the file. Retains from `old` its limits by name, and its upstreams whose tables are unchanged. After an
    /// error, `old` is as it was.
    pub(crate) fn load(path: &Path, old: Option<&Self>) -> Result<Self, String> {
        let name = path.display();
        let text = std::fs::read_to_string(path).map_err(|error| format!("cannot read {name}: {error}"))?;
        Self::new(&text, old).map_err(|invalid| format!("{name}:{}", invalid.describe(&text)))
    }

    /// The table `[registry]`, with the setup of its node. This reads the node's secret.
    pub(crate) fn registry_node(&self) -> Result<Option<(&config::Registry, Setup)>, String> {
        // `load` has validated the table.
        let valid =
            self.registry.as_ref().and_then(|table| Some((table.get_ref(), registry::setup(table).ok()?)));
        valid.map(|(table, setup)| Ok((table, registry::with_secret(table, setup)?))).transpose()
    }

    fn new(text: &str, old: Option<&Self>) -> Result<Self, Invalid> {
        let file: File = toml::from_str(text)?;
        let server = file.server.clone();
        let config::Server { listen, metrics, .. } = *server.get_ref();
        if metrics == Some(listen) && listen.port() != 0 {
            return Err(Invalid::at(
                &server,
                format!("`metrics` and `listen` are both {listen}: change one"),
            ));
        }
        if old.is_some_and(|old| old.server != *server.get_ref()) {
            return Err(Invalid::at(&server, "[server] has changed: undo that, or restart the gateway"));
        }
        check_registry(file.registry.as_ref(), &file.upstreams, old)?;
        let (mut upstreams, mut limiters) = (BTreeMap::new(), BTreeMap::new());
        for (name, config) in &file.upstreams {
            let upstream = match old.and_then(|old| old.upstreams.get(name.get_ref())) {
                Some(retained) if retained.config == *config => Arc::clone(retained),
                former => Arc::new(Upstream::new(name, config)?.succeeding(former.map(Arc::as_ref))),
            };
            upstreams.insert(name.get_ref().clone(), upstream);
        }
        for (name, Limit { quota, .. }) in &file.limits {
            let retained = old.and_then(|old| old.limiters.get(name)).cloned();
            limiters.insert(name.clone(), retained.unwrap_or_else(|| limiter(*quota)));
        }
        let routes = Routes::new(&file.routes, &upstreams, &limiters)?;
        let auth = Authenticator::new(&file.auth)?;

        // The file is valid. Only now may shared state change.
        file.limits.iter().for_each(|(name, Limit { quota, .. })| limiters[name].set_quota(*quota));
        let failures = old.map_or_else(|| Arc::new(Failures::new()), |old| Arc::clone(&old.failures.1));
        Ok(Self {
            server: server.into_inner(),
            registry: file.registry.clone(),
            requests: file.requests.clone(),
            // A new cache, because a stored response may belong to a route that has changed.
            cache: routes.has_cache().then(|| Responses::new(file.cache.max_bytes.0)),
            failures: (file.auth.failures.quota, failures),
            upstreams,
            routes,
            auth,
            limiters,
            file,
        })
    }

    pub(crate) async fn handle(&self, request: Request<Incoming>, peer: &Peer) -> Response<Payload> {
        let (began, (mut head, body)) = (Instant::now(), request.into_parts());
        let client = peer.client(&head.headers, &self.file.clients);
        let matched = normal::request(&mut head).and_then(|host| {
            let find = |method: &_| self.routes.find(host.host(), method, head.uri.path());
            // `methods` rarely lists OPTIONS. Then a preflight follows the request that it announces.
            find(&head.method).or_else(|reject| find(&preflight::method(&head, &body).ok_or(reject)?))
        });
        let (name, result) = match matched {
            Ok(matched) => {
                (matched.route.name.as_str(), self.serve(&matched, &mut head, body, &client).await)
            }
            Err(reject) => ("", Err(reject)),
        };
        let response = result.unwrap_or_else(Reject::response);
        METRICS
            .responses
            .with_label_values(&[name, response.status().as_str()])
            .observe(began.elapsed().as_secs_f64());
        response
    }

    /// Applies the route's roles and limit. Headers that `Connection` names are gone by now, so it cannot remove the identity.
    fn admit(&self, matched: &Matched<'_>, head: &mut Parts, client: &Client) -> Result<(), Reject> {
        let Matched { route, roles } = matched;
        let (quota, failures) = &self.failures;
        let identify = || self.auth.identify(&head.headers);
        // Only a guess counts as a failure: not a missing credential, nor on a public route a token for the upstream.
        let has_token = || !roles.is_empty() && head.headers.contains_key(AUTHORIZATION);
        let verify = || {
            let is_guess = head.headers.contains_key(&API_KEY) || has_token();
            if is_guess { failures.guard(*quota, &client.key, identify) } else { Ok(identify()?) }
        };
        if roles.is_empty() {
            let Some(limiter) = &route.limit else { return Ok(()) };
            let key = verify().map_or(client.key, |it| ClientKey::name(it.user));
            return limiter.check(&key, 1).map_err(too_many);
        }
        let identity = verify()?;
        if let Some(limiter) = &route.limit {
            limiter.check(&ClientKey::name(&identity.user), 1).map_err(too_many)?;
        }
        identity.authorize(roles, &mut head.headers)
    }

    async fn serve(
        &self,
        matched: &Matched<'_>,
        head: &mut Parts,
        body: Incoming,
        client: &Client,
    ) -> Result<Response<Payload>, Reject> {
        let route = matched.route;
        let skips_roles = !matched.roles.is_empty() && preflight::method(head, &body).is_some();
        if !skips_roles {
            self.admit(matched, head, client)?;
        } else if let Some(limiter) = &route.limit {
            limiter.check(&client.key, 1).map_err(too_many)?;
        }
        if body.size_hint().lower() > self.requests.max_body_bytes.0 {
            return Err(TOO_LARGE);
        }
        // This reads the headers as the client sent them: a request with an API key bypasses the cache.
        let cached_for = route.cache.filter(|_| body.is_end_stream() && Responses::may_answer(head));
        head.headers.remove(&API_KEY);
        head.headers.insert(&FORWARDED_FOR, client.address.clone());
        head.headers.insert(&FORWARDED_PROTO, HeaderValue::from_static(client.scheme));
        if let (Some(cache), Some(at_most)) = (&self.cache, cached_for) {
            let upstream = Arc::clone(&route.upstream);
            let lookup = Lookup { head: head.clone(), upstream, at_most, limits: self.requests.clone() };
            if let Some(response) = Box::pin(cache.get(lookup)).await? {
                return Ok(response);
            }
        }
        if body.size_hint().exact().is_none() {
            // Otherwise hyper would omit such a body from a GET.
            head.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        let changed =
            self.cache.as_ref().filter(|_| !head.method.is_safe()).map(|cache| (cache, Key::of(head)));
        let body = (!body.is_end_stream()).then(|| Stream::request(body, &self.requests));
        let response = route.upstream.forward(head, body, &self.requests).await?;
        if let Some((cache, key)) = changed.filter(|_| response.status().as_u16() < 400) {
            Box::pin(cache.invalidate(key)).await;
        }
        let response = response.map(Either::Right);
        Ok(if skips_roles { preflight::reduce(&response) } else { response })
    }
}

fn check_registry(
    table: Option<&toml::Spanned<config::Registry>>,
    upstreams: &BTreeMap<toml::Spanned<String>, config::Upstream>,
    old: Option<&Gateway>,
) -> Result<(), Invalid> {
    if old.is_some_and(|old| old.registry.as_ref() != table) {
        let place = toml::Spanned::new(table.map_or(0..0, toml::Spanned::span), ());
        return Err(Invalid::at(&place, "[registry] has changed: undo that, or restart the gateway"));
    }
    match (table, upstreams.values().find_map(|upstream| upstream.service.as_ref())) {
        (Some(table), _) => registry::setup(table).map(drop),
        (None, Some(service)) => {
            Err(Invalid::at(service, "there is no [registry]: add it, or list `servers`"))
        }
        (None, None) => Ok(()),
    }
}
