//! The configuration file, and errors that name its lines. `gateway.toml` explains each key.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::num::{NonZeroU16, NonZeroU32};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use quorate::resilience::rate_limit::Quota;
use quorate::routing::balancer::Strategy;
use quorate_operator::{parse_duration, parse_size};
use serde::{Deserialize, Serialize, Serializer};
use toml::Spanned;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct File {
    #[serde(default = "default_server")]
    pub server: Spanned<Server>,
    #[serde(default)]
    pub clients: Clients,
    #[serde(default)]
    pub requests: Requests,
    #[serde(default)]
    pub cache: Cache,
    #[serde(default)]
    pub limits: BTreeMap<String, Limit>,
    #[serde(default)]
    pub auth: Auth,
    pub registry: Option<Spanned<Registry>>,
    pub upstreams: BTreeMap<Spanned<String>, Upstream>,
    pub routes: Vec<Route>,
}

fn default_server() -> Spanned<Server> {
    Spanned::new(0..0, Server::default())
}

/// Declares a table whose keys all have defaults.
macro_rules! table {
    ($name:ident { $($key:ident: $kind:ty = $default:expr),* $(,)? }) => {
        #[derive(Clone, PartialEq, Deserialize, Serialize)]
        #[serde(default, deny_unknown_fields)]
        pub(crate) struct $name { $(pub $key: $kind,)* }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default,)* }
            }
        }
    };
}

table!(Server {
    listen: SocketAddr = ([127, 0, 0, 1], 8080).into(),
    metrics: Option<SocketAddr> = None,
    workers: Option<Count<1024>> = None,
    max_connections: Count<1_000_000> = Count(10_000),
});

table!(Clients {
    trusted_proxies: Vec<Network> = Vec::new(),
    ipv6_prefix: Count<128> = Count(64),
});

table!(Requests {
    max_head_bytes: Size<1, 262_144> = Size(16 << 10),
    max_body_bytes: Size = Size(10 << 20),
    head_timeout: Period = seconds(10),
    body_timeout: Period = seconds(60),
    stall_timeout: Period = seconds(60),
});

table!(Cache { max_bytes: Size = Size(64 << 20) });

table!(Auth {
    failures: Limit = Limit::per_minute(10),
    keys: BTreeMap<Spanned<String>, Key> = BTreeMap::new(),
    jwt: Option<Jwt> = None,
});

table!(Upstream {
    servers: Vec<Backend> = Vec::new(),
    service: Option<Spanned<String>> = None,
    strategy: Strategy = Strategy::default(),
    timeout: Period = seconds(30),
    hang_after: Option<Period> = None,
    retries: u8 = 2,
    max_requests: Count<65_536> = Count(1024),
    health: Option<Health> = None,
    breaker: Breaker = Breaker::default(),
});

table!(Health {
    path: Spanned<String> = Spanned::new(0..0, "/".to_owned()),
    interval: Period = seconds(1),
    timeout: Period = seconds(1),
    rise: Count<1000> = Count(2),
    fall: Count<1000> = Count(3),
});

table!(Breaker {
    failures: Count<65_536> = Count(20),
    open_for: Option<Period> = None,
});

#[derive(Clone, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Registry {
    pub dir: PathBuf,
    pub cluster: u64,
    pub id: u64,
    pub nodes: BTreeMap<Spanned<String>, Spanned<String>>,
    #[serde(default)]
    pub join: bool,
    pub secret_file: Option<PathBuf>,
    pub tls_mode: Option<Spanned<String>>,
    #[serde(default)]
    pub insecure: bool,
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Backend {
    pub address: Spanned<String>,
    #[serde(default = "default_weight")]
    pub weight: NonZeroU16,
    #[serde(default)]
    pub priority: u8,
}

const fn default_weight() -> NonZeroU16 {
    NonZeroU16::MIN
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "a table with `key` and `roles`")]
pub(crate) struct Key {
    #[serde(serialize_with = "hidden")]
    pub key: Spanned<String>,
    #[serde(default)]
    pub roles: Vec<String>,
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Jwt {
    pub algorithm: jsonwebtoken::Algorithm,
    #[serde(serialize_with = "hidden")]
    pub key: Spanned<String>,
    pub issuer: String,
    pub audience: String,
}

/// Replaces a secret. The replacement is too short for a key, so a copy of the output cannot run with it.
fn hidden<S: Serializer>(_: &Spanned<String>, sink: S) -> Result<S::Ok, S::Error> {
    sink.serialize_str("(hidden)")
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Route {
    pub host: Option<Spanned<String>>,
    pub methods: Option<Spanned<Vec<String>>>,
    pub path: Spanned<String>,
    pub upstream: Spanned<String>,
    pub roles: Option<Spanned<Vec<String>>>,
    pub limit: Option<Spanned<String>>,
    pub cache: Option<Spanned<Period>>,
}

#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "Rate")]
pub(crate) struct Limit {
    #[serde(skip)]
    pub quota: Quota,
    #[serde(flatten)]
    rate: Rate,
}

impl Limit {
    fn per_minute(requests: u32) -> Self {
        let requests = NonZeroU32::new(requests).expect("a default above 0");
        Self::try_from(Rate { requests, per: seconds(60), burst: None }).expect("a valid quota")
    }
}

#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Rate {
    requests: NonZeroU32,
    per: Period,
    burst: Option<NonZeroU32>,
}

impl TryFrom<Rate> for Limit {
    type Error = quorate::config::ConfigError;

    fn try_from(Rate { requests, per, burst }: Rate) -> Result<Self, Self::Error> {
        let burst = burst.unwrap_or(requests);
        let quota = Quota::new(requests.get(), per.0, burst.get())?;
        Ok(Self { quota, rate: Rate { requests, per, burst: Some(burst) } })
    }
}

/// A number from 1 to `MAX`.
#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "u32")]
pub(crate) struct Count<const MAX: u32>(pub u32);

impl<const MAX: u32> TryFrom<u32> for Count<MAX> {
    type Error = String;

    fn try_from(count: u32) -> Result<Self, String> {
        (1..=MAX).contains(&count).then_some(Self(count)).ok_or(format!("{count} must be 1 to {MAX}"))
    }
}

/// A number of bytes from `MIN` to `MAX`.
#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "WrittenSize")]
pub(crate) struct Size<const MIN: u64 = 0, const MAX: u64 = { i64::MAX as u64 }>(pub u64);

#[derive(Deserialize)]
#[serde(untagged, expecting = "give a number of bytes, or a size such as \"64MiB\"")]
enum WrittenSize {
    Number(u64),
    Text(String),
}

impl<const MIN: u64, const MAX: u64> TryFrom<WrittenSize> for Size<MIN, MAX> {
    type Error = String;

    fn try_from(written: WrittenSize) -> Result<Self, String> {
        let bytes = match written {
            WrittenSize::Number(bytes) => bytes,
            WrittenSize::Text(text) => parse_size(&text)?,
        };
        (MIN..=MAX).contains(&bytes).then_some(Self(bytes)).ok_or(format!("{bytes} must be {MIN} to {MAX}"))
    }
}

/// A duration from a millisecond to a day.
#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Period(pub Duration);

const fn seconds(count: u64) -> Period {
    Period(Duration::from_secs(count))
}

impl TryFrom<String> for Period {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let valid = Duration::from_millis(1)..=seconds(86_400).0;
        let period = parse_duration(&text).ok().filter(|period| valid.contains(period));
        period.map(Self).ok_or(format!("{text:?} must be a duration from \"1ms\" to \"1d\""))
    }
}

impl From<Period> for String {
    fn from(period: Period) -> Self {
        humantime::format_duration(period.0).to_string()
    }
}

/// An IP address, or a network in CIDR notation.
#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Network(pub IpNet);

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let single = text.parse().map(|address: IpAddr| IpNet::from(address.to_canonical()));
        let network = single.or_else(|_| text.parse()).map(|network| Self(network.trunc()));
        network.map_err(|_| format!("{text:?} must be an IP address, or a network such as \"10.0.0.0/8\""))
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.0.to_string()
    }
}

/// An error at a place in the file.
pub(crate) struct Invalid {
    span: Range<usize>,
    problem: String,
}

impl Invalid {
    pub(crate) fn at<T>(value: &Spanned<T>, problem: impl Display) -> Self {
        Self { span: value.span(), problem: problem.to_string() }
    }

    /// `LINE: KEY: PROBLEM`. The line itself is not quoted, because it may hold a secret.
    pub(crate) fn describe(&self, text: &str) -> String {
        let before = text.get(..self.span.start).unwrap_or_default();
        let key = before
            .trim_end()
            .strip_suffix('=')
            .and_then(|rest| rest.trim_end().rsplit([' ', '\t', '\n', '{', ',']).next());
        // An unquoted secret in base64 may end with `=`, and then looks like a key.
        let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_.".contains(c);
        let key = key.filter(|key| key.chars().all(is_name));
        let key = key.map(|key| format!("{key}: ")).unwrap_or_default();
        format!("{}: {key}{}", before.split('\n').count(), self.problem)
    }
}

impl From<toml::de::Error> for Invalid {
    fn from(error: toml::de::Error) -> Self {
        // serde quotes a value of the wrong type, such as the secret in `keys = { ci = "SECRET" }`.
        let problem = match error.message().rsplit_once(", expected ") {
            Some((found, expected)) if found.starts_with("invalid type") => {
                format!("invalid type, expected {expected}")
            }
            _ => error.message().to_owned(),
        };
        Self { span: error.span().unwrap_or_default(), problem }
    }
}

/// Finds the entry that `name` refers to in the table `[kind]`.
pub(crate) fn named<T: Clone>(
    table: &BTreeMap<String, T>,
    kind: &str,
    name: &Spanned<String>,
) -> Result<T, Invalid> {
    let missing = || Invalid::at(name, format!("there is no [{kind}.{name}]: add it, or correct the name"));
    table.get(name.get_ref()).cloned().ok_or_else(missing)
}
