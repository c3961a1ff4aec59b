//! The configuration of an orchestrator, with all of its limits.

use alloc::vec::Vec;

use super::{Definition, DefinitionId, Epoch, Version};
pub use crate::config::ConfigError;
use crate::config::{require, tuning};
use crate::id::ClusterId;

/// The node id of an orchestrator, and its configuration. A process that takes over the orchestrator's sagas
/// must use the same id.
pub type Member = crate::config::Member<Config>;

/// The configuration of an orchestrator. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The cluster. Recovery refuses durable state of another cluster.
    pub cluster: ClusterId,
    /// The definitions that can run: ascending by id and version, without duplicates.
    pub definitions: Vec<Definition>,
    /// The lowest epoch of the next start. Set this if the executor has its own store and so cannot know the epochs
    /// that others have begun, for example from the fencing token of a lock.
    pub min_epoch: Epoch,
    /// The most sagas at once, including ended ones that are not forgotten.
    pub max_sagas: usize,
    /// The largest input, in bytes. It must also fit into a message to a service, and on Raft into a command.
    pub max_input_bytes: usize,
    /// The most entries in the log; at least twice [`Self::max_sagas`].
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
    /// An orchestrator of `definitions`, which runs up to 1,024 sagas at once with inputs up to 64 KiB, in a log of
    /// up to 65,536 entries.
    #[must_use]
    pub fn new(cluster: ClusterId, definitions: impl IntoIterator<Item = Definition>) -> Self {
        let mut definitions: Vec<Definition> = definitions.into_iter().collect();
        definitions.sort_by_key(id_and_version);
        Self {
            cluster,
            definitions,
            min_epoch: Epoch(1),
            max_sagas: 1024,
            max_input_bytes: 1 << 16,
            max_log_entries: max_log_entries(),
        }
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// The first [`ConfigError`] found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let sorted = self.definitions.is_sorted_by(|a, b| id_and_version(a) < id_and_version(b));
        require!(sorted, "definitions", "must be ascending by id and version, without duplicates");
        require!(self.max_sagas > 0, "max_sagas", "is 0, but must be at least 1");
        let least = self.least_log_entries();
        require!(self.log_limit() >= least, "max_log_entries", "must be at least {least}, twice max_sagas");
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
        (self.max_sagas as u64).saturating_mul(2)
    }
}

/// Looks up a definition by id and version in the sorted `definitions`, and returns it with its index.
pub(super) fn find(
    definitions: &[Definition],
    id: DefinitionId,
    version: Version,
) -> Option<(usize, &Definition)> {
    let index = definitions.binary_search_by_key(&(id, version), id_and_version).ok()?;
    Some((index, definitions.get(index)?))
}

/// Like `find`, but returns `None` if the definition's fingerprint differs from the one that a saga recorded
/// when it began.
pub(super) fn find_unchanged(
    definitions: &[Definition],
    (id, version, fingerprint): (DefinitionId, Version, u64),
) -> Option<(usize, &Definition)> {
    find(definitions, id, version).filter(|(_, definition)| definition.fingerprint() == fingerprint)
}

/// The key by which the definitions in a configuration are sorted.
pub(super) const fn id_and_version(definition: &Definition) -> (DefinitionId, Version) {
    (definition.id(), definition.version())
}
