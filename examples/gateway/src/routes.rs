//! Finds the route of a request: by host, then by the longest path, then by method.
//!
//! Many upstreams, such as Express, ignore letter case in paths, and others do not. So the path as it was sent
//! selects the route, but the request also needs the roles of the route that it matches if case is ignored.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::ALLOW;
use hyper::{Method, StatusCode};
use matchit::Router;
use toml::Spanned;

use crate::config::{self, Invalid, named};
use crate::limits::Limiter;
use crate::message::Reject;
use crate::normal;
use crate::upstream::Upstream;

pub(crate) struct Route {
    /// The host and path in the file, as a label of metrics.
    pub name: String,
    /// Empty for all methods.
    methods: Vec<Method>,
    pub upstream: Arc<Upstream>,
    /// `None` for a public route.
    pub roles: Option<Vec<String>>,
    pub limit: Option<Limiter>,
    pub cache: Option<Duration>,
}

/// The route of a request, and the roles that the request needs.
pub(crate) struct Matched<'a> {
    pub route: &'a Route,
    /// The client needs one role of each list. Empty if the request is public.
    pub roles: Vec<&'a [String]>,
}

#[derive(Default)]
pub(crate) struct Routes {
    /// Maps paths to positions in `groups`. The empty host stands for every host.
    by_host: BTreeMap<String, Router<usize>>,
    /// The same for [`folded`] paths. Several groups share an entry if their paths differ only in case.
    by_host_folded: BTreeMap<String, Router<Vec<usize>>>,
    /// Routes of one host and path, with those for all methods last.
    groups: Vec<Vec<Route>>,
}

impl Routes {
    pub(crate) fn new(
        configs: &[config::Route],
        upstreams: &BTreeMap<String, Arc<Upstream>>,
        limits: &BTreeMap<String, Limiter>,
    ) -> Result<Self, Invalid> {
        let (mut routes, mut positions) = (Self::default(), BTreeMap::new());
        let mut spellings = BTreeMap::<_, (_, Vec<_>)>::new();
        for config in configs {
            let host = config.host.as_ref().map(host).transpose()?.unwrap_or_default();
            let path = pattern(&config.path)?;
            let route = Route {
                name: format!("{host}{path}"),
                methods: config.methods.as_ref().map(methods).transpose()?.unwrap_or_default(),
                upstream: named(upstreams, "upstreams", &config.upstream)?,
                roles: config.roles.as_ref().map(roles).transpose()?,
                limit: config.limit.as_ref().map(|name| named(limits, "limits", name)).transpose()?,
                cache: config.cache.as_ref().map(|period| period.get_ref().0),
            };
            if let (Some(cache), Some(_)) = (&config.cache, &config.roles) {
                return Err(Invalid::at(cache, "a route with `roles` is never cached: remove one of them"));
            }
            let at = *positions.entry(route.name.clone()).or_insert(routes.groups.len());
            if at == routes.groups.len() {
                spellings
                    .entry((host.clone(), folded(path)))
                    .or_insert((&config.path, Vec::new()))
                    .1
                    .push(at);
                let router = routes.by_host.entry(host).or_default();
                router.insert(decoded(path), at).map_err(|error| Invalid::at(&config.path, error))?;
                routes.groups.push(Vec::new());
            }
            let overlaps = |other: &Route| {
                other.methods == route.methods || other.methods.iter().any(|it| route.methods.contains(it))
            };
            if routes.groups[at].iter().any(overlaps) {
                return Err(Invalid::at(&config.path, "an earlier route has this host, path and method"));
            }
            routes.groups[at].push(route);
            routes.groups[at].sort_by_key(|route| route.methods.is_empty());
        }
        for ((host, path), (place, groups)) in spellings {
            let inserted = routes.by_host_folded.entry(host).or_default().insert(path, groups);
            inserted.map_err(|error| Invalid::at(place, format!("if letter case is ignored: {error}")))?;
        }
        for config in configs.iter().filter(|config| config.host.is_none() && config.roles.is_some()) {
            routes.check_exposure(config, &upstreams[config.upstream.get_ref()])?;
        }
        configs.iter().try_for_each(|config| check_parameters(config, configs))?;
        Ok(routes)
    }

    pub(crate) fn has_cache(&self) -> bool {
        self.groups.iter().flatten().any(|route| route.cache.is_some())
    }

    /// The position of the routes of exactly this host with the longest path that covers `path`.
    fn group(&self, host: &str, path: &str) -> Option<&usize> {
        longest(self.by_host.get(host)?, &decoded(path))
    }

    fn groups_in_any_case(&self, host: &str, path: &str) -> Option<&[usize]> {
        longest(self.by_host_folded.get(host)?, &folded(path)).map(Vec::as_slice)
    }

    /// Rejects a route with roles and without host, if a shorter route of some host makes its path public.
    fn check_exposure(&self, config: &config::Route, upstream: &Arc<Upstream>) -> Result<(), Invalid> {
        let path = &config.path;
        for host in self.by_host.keys().filter(|host| !host.is_empty()) {
            let exposes = |route: &Route| {
                route.roles.is_none()
                    && Arc::ptr_eq(&route.upstream, upstream)
                    && route.name != format!("{host}{path}")
            };
            let exact = self.group(host, path.get_ref()).map(slice::from_ref);
            let groups = exact.or_else(|| self.groups_in_any_case(host, path.get_ref())).unwrap_or_default();
            if groups.iter().flat_map(|at| &self.groups[*at]).any(exposes) {
                let problem =
                    format!("a route of {host} makes {path} public: add a route with that host and path");
                return Err(Invalid::at(path, problem));
            }
        }
        Ok(())
    }

    pub(crate) fn find(&self, host: &str, method: &Method, path: &str) -> Result<Matched<'_>, Reject> {
        let exact = self.group(host, path).or_else(|| self.group("", path));
        let exact = exact.ok_or(Reject::new(StatusCode::NOT_FOUND, "no route has this host and path"))?;
        let route = by_method(&self.groups[*exact], method)?;
        let mut roles = Vec::from_iter(route.roles.as_deref());
        let others = self.groups_in_any_case(host, path).or_else(|| self.groups_in_any_case("", path));
        // If the file has a route for this very spelling, that route alone decides.
        for at in others.filter(|others| !others.contains(exact)).unwrap_or_default() {
            let group = &self.groups[*at];
            if group.iter().any(|route| route.roles.is_some()) {
                roles.extend(by_method(group, method)?.roles.as_deref());
            }
        }
        Ok(Matched { route, roles })
    }
}

fn longest<'a, T>(router: &'a Router<T>, path: &str) -> Option<&'a T> {
    let mut ends = std::iter::once(path.len()).chain(path.rmatch_indices('/').map(|(at, _)| at.max(1)));
    ends.find_map(|end| Some(router.at(&path[..end]).ok()?.value))
}

/// A wrong method never falls back to a shorter path, whose route might need no role.
fn by_method<'a>(group: &'a [Route], method: &Method) -> Result<&'a Route, Reject> {
    group.iter().find(|route| route.methods.is_empty() || route.methods.contains(method)).ok_or_else(|| {
        let allowed: Vec<_> = group.iter().flat_map(|route| &route.methods).map(Method::as_str).collect();
        Reject::new(StatusCode::METHOD_NOT_ALLOWED, "the route does not have this method")
            .with(ALLOW, allowed.join(", ").try_into().expect("methods are tokens"))
    })
}

/// Rejects a public route that reaches below a route with roles through a parameter, as `/{x}/pub` does below `/admin`.
fn check_parameters(public: &config::Route, all: &[config::Route]) -> Result<(), Invalid> {
    let host = |route: &config::Route| route.host.as_ref().and_then(|it| normal::host(it.get_ref()));
    let is_opened = |guarded: &&config::Route| {
        let [wide, narrow] = [public, *guarded].map(|route| folded(route.path.get_ref()));
        let pairs = || wide.split('/').zip(narrow.split('/'));
        (public.roles.is_none() && guarded.roles.is_some())
            && (public.upstream == guarded.upstream && host(public) == host(guarded))
            && wide.matches('/').count() > narrow.matches('/').count()
            && pairs().all(|(wide, narrow)| wide == narrow || wide.contains('{') || narrow.contains('{'))
            && pairs().any(|(wide, narrow)| wide.contains('{') && !narrow.contains('{') && !narrow.is_empty())
    };
    let Some(guarded) = all.iter().find(is_opened) else { return Ok(()) };
    let problem = format!("makes a part of {} public: replace the parameter, or add `roles`", guarded.path);
    Err(Invalid::at(&public.path, problem))
}

fn decoded(path: &str) -> Cow<'_, str> {
    percent_encoding::percent_decode_str(path).decode_utf8_lossy()
}

/// Decodes a path, and maps all cases of a letter to one. The detour through upper case is for letters such as
/// `ſ` and `ı`, which some servers take for `s` and `i`.
fn folded(path: &str) -> String {
    let lower = |letter: char| letter.to_lowercase().take(1);
    decoded(path).chars().flat_map(lower).flat_map(char::to_uppercase).flat_map(lower).collect()
}

fn host(text: &Spanned<String>) -> Result<String, Invalid> {
    let host = normal::host(text.get_ref()).filter(|host| host.port().is_none());
    let invalid = || Invalid::at(text, format!("\"{text}\" must be a host without port or wildcard"));
    Ok(host.ok_or_else(invalid)?.to_string())
}

/// Rejects a pattern that would not match what it seems to: its roles would protect nothing.
fn pattern(text: &Spanned<String>) -> Result<&str, Invalid> {
    let path = text.get_ref().as_str();
    let normal = normal::path(path).map_err(|problem| Invalid::at(text, problem))?;
    let normal = normal.replace("%7B", "{").replace("%7D", "}");
    let normal = normal.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(&normal);
    if path.contains(['*', '?']) || path.contains("/:") {
        Err(Invalid::at(text, "a path covers all below it, and has no `*` or query; `{name}` is one segment"))
    } else if normal != path {
        Err(Invalid::at(text, format!("write \"{path}\" as \"{normal}\"")))
    } else {
        Ok(path)
    }
}

fn methods(names: &Spanned<Vec<String>>) -> Result<Vec<Method>, Invalid> {
    const KNOWN: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "QUERY"];
    let parse = |name: &String| name.parse().ok().filter(|_| KNOWN.contains(&name.as_str()));
    let methods = names.get_ref().iter().map(parse).collect::<Option<Vec<Method>>>();
    let invalid = || Invalid::at(names, format!("must list some of {KNOWN:?} in upper case, or be left out"));
    let mut methods = methods.filter(|methods| !methods.is_empty()).ok_or_else(invalid)?;
    if methods.contains(&Method::GET) && !methods.contains(&Method::HEAD) {
        methods.push(Method::HEAD);
    }
    Ok(methods)
}

fn roles(names: &Spanned<Vec<String>>) -> Result<Vec<String>, Invalid> {
    let roles = names.get_ref();
    if roles.is_empty() || roles.iter().any(|role| role.is_empty() || role.contains(',')) {
        return Err(Invalid::at(names, "must list roles, such as [\"admin\", \"staff\"], or be [\"*\"]"));
    }
    Ok(roles.clone())
}
