//! The configuration of a service, with all of its limits.

pub use crate::config::ConfigError;
use crate::config::{require, tuning};
use crate::id::ClusterId;

/// A node and its configuration.
pub type Member = crate::config::Member<Config>;

/// The configuration of a service. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The cluster. Recovery refuses durable state of another cluster.
    pub cluster: ClusterId,
    /// The most orchestrators. Calls of further ones are answered with
    /// [`RetryLater`](crate::saga::Outcome::RetryLater).
    pub max_owners: usize,
    /// The most keys at once, including finished ones that are not forgotten. Calls with further keys are answered with
    /// [`RetryLater`](crate::saga::Outcome::RetryLater).
    pub max_keys: usize,
    /// The largest input, in bytes. A call with a larger one is refused for good.
    pub max_input_bytes: usize,
    /// The most entries in the log; at least twice [`Self::max_keys`].
    #[cfg_attr(feature = "serde", serde(default = "max_log_entries"))]
    pub(crate) max_log_entries: u64,
}

tuning!(Config {
    max_log_entries / set_max_log_entries: u64,
});

const fn max_log_entries() -> u64 {
    1 << 18
}

impl Config {
    /// A service of up to 64 orchestrators and 65,536 keys, with inputs up to 64 KiB, in a log of up to 262,144
    /// entries.
    #[must_use]
    pub const fn new(cluster: ClusterId) -> Self {
        Self {
            cluster,
            max_owners: 64,
            max_keys: 1 << 16,
            max_input_bytes: 1 << 16,
            max_log_entries: max_log_entries(),
        }
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// The first [`ConfigError`] found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        require!(self.max_owners > 0, "max_owners", "is 0, but must be at least 1");
        require!(self.max_keys > 0, "max_keys", "is 0, but must be at least 1");
        let least = self.least_log_entries();
        require!(self.log_limit() >= least, "max_log_entries", "must be at least {least}, twice max_keys");
        Ok(())
    }

    /// The most entries in the log. Applications cannot raise `max_log_entries`, so its default grows with
    /// `max_keys`.
    pub(super) fn log_limit(&self) -> u64 {
        if self.max_log_entries == max_log_entries() {
            self.max_log_entries.max(self.least_log_entries())
        } else {
            self.max_log_entries
        }
    }

    const fn least_log_entries(&self) -> u64 {
        (self.max_keys as u64).saturating_mul(2)
    }
}
