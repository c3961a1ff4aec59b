//! The configuration of a participant, with all of its limits.

use alloc::vec::Vec;
use core::time::Duration;

pub use crate::config::ConfigError;
use crate::config::{require, tuning};
use crate::id::{ClusterId, NodeId};
use crate::saga::Definition;
use crate::saga::config::id_and_version;
use crate::time::Delay;

/// A node and its configuration.
pub type Member = crate::config::Member<Config>;

/// The configuration of a participant. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The cluster. Recovery refuses durable state of another cluster.
    pub cluster: ClusterId,
    /// All participants, ascending, including this one. Only they can begin sagas and carry out steps.
    pub nodes: Vec<NodeId>,
    /// The definitions that can run: ascending by id and version, without duplicates.
    pub definitions: Vec<Definition>,
    /// How long to wait before an event that was not acknowledged is published again.
    pub resend_interval: Delay,
    /// The most sagas **of one initiator** that are retained at once, counted from its oldest that is not forgotten.
    /// Must be the same at all participants, so that each accepts what another may begin.
    pub max_sagas: usize,
    /// The largest input, in bytes. Must be the same at all participants.
    pub max_input_bytes: usize,
    /// The most entries in the log; at least twice [`Self::max_sagas`] for each of [`Self::nodes`].
    #[cfg_attr(feature = "serde", serde(default = "max_log_entries"))]
    pub(crate) max_log_entries: u64,
}

tuning!(Config {
    max_log_entries / set_max_log_entries: u64,
});

const fn max_log_entries() -> u64 {
    1 << 16
}

impl Config {
    /// A participant of `definitions` among `nodes`, which keeps up to 256 sagas of each of them, with inputs up to
    /// 64 KiB, in a log of up to 65,536 entries, and publishes again after 0.5 to 1 s.
    #[must_use]
    pub fn new(
        cluster: ClusterId,
        nodes: impl IntoIterator<Item = NodeId>,
        definitions: impl IntoIterator<Item = Definition>,
    ) -> Self {
        let mut definitions: Vec<Definition> = definitions.into_iter().collect();
        definitions.sort_by_key(id_and_version);
        let mut nodes: Vec<NodeId> = nodes.into_iter().collect();
        nodes.sort_unstable();
        Self {
            cluster,
            nodes,
            definitions,
            resend_interval: Delay::between(Duration::from_millis(500), Duration::from_secs(1)),
            max_sagas: 256,
            max_input_bytes: 1 << 16,
            max_log_entries: max_log_entries(),
        }
    }

    /// Checks the configuration for node `me`.
    ///
    /// # Errors
    /// The first [`ConfigError`] found.
    pub fn validate(&self, me: NodeId) -> Result<(), ConfigError> {
        let sorted = self.definitions.is_sorted_by(|a, b| id_and_version(a) < id_and_version(b));
        require!(sorted, "definitions", "must be ascending by id and version, without duplicates");
        let sorted = self.nodes.is_sorted_by(|a, b| a < b);
        require!(sorted, "nodes", "must be ascending, without duplicates");
        let services = self.definitions.iter().flat_map(Definition::steps).map(|step| step.service);
        for node in services.chain([me]) {
            require!(self.is_participant(node), "nodes", "does not contain {node}, a participant: add it");
        }
        require!(self.max_sagas > 0, "max_sagas", "is 0, but must be at least 1");
        let least = self.least_log_entries();
        require!(
            self.log_limit() >= least,
            "max_log_entries",
            "must be at least {least}, twice max_sagas for each participant"
        );
        Ok(())
    }

    /// The most entries in the log. Applications cannot raise `max_log_entries`, so its default grows with
    /// `max_sagas`.
    pub(super) fn log_limit(&self) -> u64 {
        if self.max_log_entries == max_log_entries() {
            self.max_log_entries.max(self.least_log_entries())
        } else {
            self.max_log_entries
        }
    }

    const fn least_log_entries(&self) -> u64 {
        (self.max_sagas.saturating_mul(self.nodes.len()) as u64).saturating_mul(2)
    }

    /// Whether `node` is a participant.
    pub(super) fn is_participant(&self, node: NodeId) -> bool {
        self.nodes.binary_search(&node).is_ok()
    }
}
