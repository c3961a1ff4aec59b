//! A service registry: instances register under a lease, and clients discover them.
//!
//! Applications call `register` and `discover` of `driver::coordination::KeyspaceNode`. This module is for an event loop of your own.
//!
//! An instance is a [`Contender`](super::locks::Contender) that waits for nobody. It stays registered as long
//! as the keyspace has its lease and its key, and registers again if it loses either. Its key is
//! `services/SERVICE/LEASE`, so a delayed request from an earlier registration cannot touch the key of a
//! later one. A client follows the keys with a [`Mirror`], and reads them as a [`Roster`].
//!
//! The value is text, so that any client of the keyspace can register an instance:
//!
//! ```
//! use quorate::coordination::Instance;
//!
//! let instance: Instance = "10.0.0.7:8080\nweight=2\nversion=1.4".parse()?;
//! assert_eq!(instance, Instance::new("10.0.0.7:8080").weight(2).metadata("version", "1.4"));
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```

mod mirror;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::str::FromStr;

use super::keyspace::{KeyValue, Revision};
use super::locks::{Claim, RecipeError};
use crate::config::{ConfigError, require};

pub use mirror::Mirror;

/// The names of the fields in the text of an instance.
const FIELDS: [&str; 4] = ["healthy", "weight", "priority", "domain"];

/// One server of a service.
///
/// Its text is the address, and then a line `NAME=VALUE` for each further field or item of metadata. The names of the
/// fields are `healthy`, `weight`, `priority` and `domain`, in any case.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Instance {
    /// Where clients reach it. This identifies the instance: a roster shows only the latest registration of an address.
    pub address: String,
    /// Whether it accepts requests; true by default.
    pub is_healthy: bool,
    /// Its share of the requests; 1 by default.
    pub weight: u16,
    /// Its group for failover. Group 0, the default, is preferred.
    pub priority: u8,
    /// Its failure domain, such as `zone-a/rack-1`; empty by default.
    pub domain: String,
    /// Anything else that clients need, such as a version.
    pub metadata: BTreeMap<String, String>,
}

impl Instance {
    /// The instance at this address, with all defaults.
    #[must_use]
    pub fn new(address: impl Into<String>) -> Self {
        let (domain, metadata) = Default::default();
        Self { address: address.into(), is_healthy: true, weight: 1, priority: 0, domain, metadata }
    }

    /// Sets the weight.
    #[must_use]
    pub fn weight(self, weight: u16) -> Self {
        Self { weight, ..self }
    }

    /// Adds an item of metadata.
    #[must_use]
    pub fn metadata(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(name.into(), value.into());
        self
    }

    /// The endpoint for a balancer. Its name is the address.
    #[cfg(feature = "routing")]
    #[must_use]
    pub fn endpoint(&self) -> crate::routing::Endpoint {
        let endpoint = crate::routing::Endpoint::new(self.address.as_str());
        endpoint.weight(self.weight.into()).priority(self.priority).domain(self.domain.as_str())
    }

    /// The value of its key.
    ///
    /// # Errors
    /// A field would not read back as written.
    pub fn to_text(&self) -> Result<String, ConfigError> {
        let Self { address, is_healthy, weight, priority, domain, metadata } = self;
        let is_line = |text: &str| !text.contains(['\n', '\r']);
        let is_word =
            |text: &str| !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c == '\u{feff}');
        // Reject JSON explicitly. etcd's naming package stores endpoints as JSON without spaces, which would
        // otherwise pass as a one-word address.
        let is_address = is_word(address) && !address.contains(['{', '"']);
        require!(is_address, "address", "is {address:?}: it must be one word, such as \"10.0.0.7:80\"");
        require!(is_line(domain), "domain", "is {domain:?}: remove the line break");
        let mut text =
            format!("{address}\nhealthy={is_healthy}\nweight={weight}\npriority={priority}\ndomain={domain}");
        for (name, value) in metadata {
            let is_field = FIELDS.iter().any(|field| field.eq_ignore_ascii_case(name));
            let is_free = is_word(name) && !name.contains('=') && !is_field;
            require!(
                is_free,
                "metadata",
                "has the name {name:?}: use one word without `=`, and none of {FIELDS:?}"
            );
            require!(is_line(value), "metadata", "has {name} = {value:?}: remove the line break");
            text.extend(["\n", name, "=", value]);
        }
        Ok(text)
    }
}

impl FromStr for Instance {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        fn parse<T: FromStr>(field: &'static str, value: &str, valid: &str) -> Result<T, ConfigError> {
            value
                .trim()
                .parse()
                .map_err(|_| ConfigError { field, problem: format!("is {value:?}: use {valid}") })
        }
        let mut lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.trim().is_empty());
        let mut instance = Self::new(lines.next().unwrap_or_default().trim());
        for line in lines {
            let missing =
                || ConfigError { field: "metadata", problem: format!("has {line:?}: write NAME=VALUE") };
            let (name, value) = line.split_once('=').ok_or_else(missing)?;
            match name.trim().to_ascii_lowercase().as_str() {
                "healthy" => instance.is_healthy = parse("healthy", value, "true or false")?,
                "weight" => instance.weight = parse("weight", value, "0 to 65535")?,
                "priority" => instance.priority = parse("priority", value, "0 to 255")?,
                "domain" => instance.domain = value.into(),
                _ => instance = instance.metadata(name.trim(), value),
            }
        }
        instance.to_text().map(|_| instance)
    }
}

/// The instances of a service at one revision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Roster {
    /// The revision of the keyspace.
    pub revision: Revision,
    /// The instances, in the order of their addresses.
    pub instances: Vec<Instance>,
    /// A [`RecipeError::Unreadable`] for each key that holds no instance. Such a key does not hide the others.
    pub unreadable: Vec<RecipeError>,
}

impl Roster {
    /// Reads a copy from [`Mirror::of_service`].
    #[must_use]
    pub fn new(mirror: &Mirror) -> Self {
        // If an address is registered twice, the later registration should win. We order by lease id, because
        // those ascend. Revisions would not work: a delayed put from the earlier registration could have the
        // highest one.
        let mut entries: Vec<_> = mirror.entries().collect();
        entries.sort_by_key(|entry| entry.lease());
        let (mut latest, mut unreadable) = (BTreeMap::new(), Vec::new());
        for entry in entries {
            match decode(entry) {
                Ok(instance) => drop(latest.insert(instance.address.clone(), instance)),
                Err(problem) => {
                    unreadable.push(RecipeError::Unreadable { key: entry.key().to_vec(), problem });
                }
            }
        }
        Self { revision: mirror.revision(), instances: latest.into_values().collect(), unreadable }
    }

    /// The instances that accept requests.
    pub fn healthy(&self) -> impl Iterator<Item = &Instance> {
        self.instances.iter().filter(|instance| instance.is_healthy)
    }
}

fn decode(entry: &KeyValue) -> Result<Instance, String> {
    let text = core::str::from_utf8(entry.value()).map_err(|error| error.to_string())?;
    text.parse().map_err(|error: ConfigError| error.to_string())
}

fn prefix_of_service(service: &str) -> Vec<u8> {
    format!("services/{service}/").into_bytes()
}

impl Claim {
    /// The registration of an instance.
    ///
    /// # Errors
    /// The service has no name, or as [`Instance::to_text`].
    pub fn registration(service: &str, instance: &Instance) -> Result<Self, ConfigError> {
        require!(!service.is_empty(), "service", "is empty: name the service");
        Ok(Self::new(prefix_of_service(service), instance.to_text()?.into_bytes(), None))
    }
}

impl Mirror {
    /// The copy of the registrations of a service.
    #[must_use]
    pub fn of_service(service: &str) -> Self {
        Self::below(prefix_of_service(service))
    }
}
