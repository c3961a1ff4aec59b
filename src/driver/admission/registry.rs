//! Policies by name.

use std::collections::BTreeMap;

use super::{Mutex, SharedPolicy, Status, lock};
use crate::config::ConfigError;
use crate::internal::require;
use crate::resilience::policy::Config;

/// A bounded set of policies by name, so that all callers of a service share one. It can be a `static`.
#[derive(Debug)]
pub struct Registry {
    max_policies: usize,
    policies: Mutex<BTreeMap<String, SharedPolicy>>,
}

impl Registry {
    /// Creates an empty registry.
    #[must_use]
    pub const fn new(max_policies: usize) -> Self {
        Self { max_policies, policies: Mutex::new(BTreeMap::new()) }
    }

    /// The policy of this name.
    pub fn get(&self, name: &str) -> Option<SharedPolicy> {
        lock(&self.policies).get(name).cloned()
    }

    /// The policy of this name. `config` applies only if there is none yet.
    ///
    /// # Errors
    /// [`ConfigError`], if the name is new, and `config` is invalid or the registry is full.
    pub fn get_or_create(&self, name: &str, config: Config) -> Result<SharedPolicy, ConfigError> {
        let mut created = None;
        loop {
            let (mut policies, max) = (lock(&self.policies), self.max_policies);
            if let Some(policy) = policies.get(name) {
                return Ok(policy.clone());
            }
            require!(
                policies.len() < max,
                "max_policies",
                "is {max}: raise it, or remove a policy, to add {name:?}"
            );
            if let Some(policy) = created {
                return Ok(policies.entry(name.to_owned()).or_insert(policy).clone());
            }
            // Creating a policy registers its metrics, which runs the user's recorder. Do that without the
            // lock, then loop to check whether another thread has added the name meanwhile.
            drop(policies);
            created = Some(SharedPolicy::new(name, config)?);
        }
    }

    /// Removes a policy. Its clones and permits continue to work.
    pub fn remove(&self, name: &str) -> Option<SharedPolicy> {
        lock(&self.policies).remove(name)
    }

    /// The current states of all policies.
    pub fn statuses(&self) -> BTreeMap<String, Status> {
        let policies = lock(&self.policies).clone();
        policies.into_iter().map(|(name, policy)| (name, policy.status())).collect()
    }
}
