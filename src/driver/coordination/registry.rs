//! The service registry, observers of elections, and typed configuration on a running node.

use core::marker::PhantomData;
use core::time::Duration;
use std::sync::Mutex;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::holder::Holding;
use super::{KeyspaceCall, KeyspaceNode, Watch};
use crate::coordination::keyspace::{KeyValue, Revision};
use crate::coordination::locks::Claim;
use crate::coordination::registry::Mirror;
use crate::coordination::{Instance, LeaseTerms, RecipeError, Roster};
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::{block_for, block_on};
use crate::internal::coordination::{Follower, Ownership, decode_setting, encode_setting};

/// The registry, observers and configuration.
impl KeyspaceNode {
    /// Registers an instance with a TTL of 10 s. The call ends once clients can find it.
    pub fn register(&self, service: &str, instance: Instance) -> KeyspaceCall<Registration, RecipeError> {
        self.register_with(service, instance, LeaseTerms::default())
    }

    /// As [`register`](Self::register), with the time for which a dead instance stays listed.
    pub fn register_with(
        &self,
        service: &str,
        instance: Instance,
        terms: LeaseTerms,
    ) -> KeyspaceCall<Registration, RecipeError> {
        let (node, claim) = (self.clone(), Claim::registration(service, &instance));
        KeyspaceCall::lazy(async move {
            let mut claim = claim?;
            claim.terms = terms;
            let ownership = Holding::start(node, claim)?;
            ownership.until(Ownership::acquired).await?;
            Ok(Registration { ownership, instance: Mutex::new(instance) })
        })
    }

    /// Follows the instances of a service. With the feature `routing`, they feed a balancer:
    ///
    #[cfg_attr(feature = "routing", doc = "```no_run")]
    #[cfg_attr(not(feature = "routing"), doc = "```ignore")]
    /// # use quorate::driver::{coordination::KeyspaceNode, routing::SharedBalancer};
    /// # async fn run(node: KeyspaceNode, balancer: SharedBalancer<String>) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut shop = node.discover("shop");
    /// loop {
    ///     let roster = shop.next().await?;
    ///     balancer.update(roster.healthy().map(|instance| (instance.endpoint(), instance.address.clone())))?;
    /// }
    /// # }
    /// ```
    pub fn discover(&self, service: &str) -> Observer<Roster> {
        Observer::new(self, Follower::of_entries(Mirror::of_service(service)), |mirror| {
            Ok(Roster::new(mirror))
        })
    }

    /// Follows the leader of an election, or the holder of a lock: its key, with the value of its campaign.
    pub fn observe(&self, name: impl AsRef<[u8]>) -> Observer<Option<KeyValue>> {
        Observer::new(self, Follower::of_leader(name.as_ref()), |mirror| Ok(mirror.leader().cloned()))
    }

    /// The configuration value of type `T` under `key`.
    pub fn setting<T>(&self, key: impl AsRef<[u8]>) -> Setting<T> {
        Setting { node: self.clone(), key: key.as_ref().to_vec(), of: PhantomData }
    }
}

/// A registered instance. The node renews it, and registers it again after any loss. Dropping this deregisters it.
///
/// It stays listed as long as the keyspace retains its lease, so it outlasts a time without a leader. While the disks of a
/// majority hang, the lease can expire. The instance is then missing until it has registered again.
#[derive(Debug)]
#[must_use = "dropping the registration removes the instance"]
pub struct Registration {
    ownership: Holding,
    instance: Mutex<Instance>,
}

impl Registration {
    /// Changes the instance. The write starts at once. After an error other than [`RecipeError::Invalid`], the node continues to
    /// write the changed instance, and the previous one stays listed.
    pub fn update(&self, change: impl FnOnce(&mut Instance)) -> KeyspaceCall<(), RecipeError> {
        let mut current = lock(&self.instance);
        let mut changed = current.clone();
        change(&mut changed);
        match changed.to_text() {
            Ok(text) => {
                *current = changed;
                self.ownership.publish(text.into_bytes())
            }
            Err(error) => KeyspaceCall::lazy(async { Err(error.into()) }),
        }
    }

    /// Reports whether the instance accepts requests.
    pub fn set_healthy(&self, is_healthy: bool) -> KeyspaceCall<(), RecipeError> {
        self.update(|instance| instance.is_healthy = is_healthy)
    }

    /// Checks that the instance is registered now.
    ///
    /// # Errors
    /// The latest failure, while the node registers the instance again or repeats an update. [`RecipeError::LeaseLost`] also if no
    /// renewal has succeeded for a TTL. The instance may still be listed.
    pub fn check(&self) -> Result<(), RecipeError> {
        self.ownership.inspect(Ownership::trouble).map_or(Ok(()), Err)
    }

    /// Removes the instance at once. The call waits until the keyspace has deleted it.
    pub fn deregister(self) -> KeyspaceCall<(), RecipeError> {
        self.ownership.release()
    }
}

/// Follows a value in the keyspace. It never returns an older value than before, and may skip values that were soon replaced.
///
/// The first value is linearizable. Later ones come from this node's replica, so none arrives while that is cut off.
#[derive(Debug)]
#[must_use = "an observer reads nothing before `next` or `wait`"]
pub struct Observer<T> {
    feed: Feed,
    decode: fn(&Mirror) -> Result<T, RecipeError>,
}

impl<T> Observer<T> {
    fn new(node: &KeyspaceNode, follower: Follower, decode: fn(&Mirror) -> Result<T, RecipeError>) -> Self {
        Self { feed: Feed { node: node.clone(), follower, watch: None }, decode }
    }

    /// The current value at the first call, and then the next change. Dropping the future loses nothing.
    ///
    /// # Errors
    /// The cluster does not answer, the node has stopped, or the value is unreadable. The observer remains usable.
    pub async fn next(&mut self) -> Result<T, RecipeError> {
        self.feed.advance().await?;
        (self.decode)(self.feed.follower.mirror())
    }

    /// As [`next`](Self::next), but blocks.
    ///
    /// # Errors
    /// As `next`.
    pub fn wait(&mut self) -> Result<T, RecipeError> {
        block_on(self.next())
    }

    /// As [`wait`](Self::wait); `None` after `timeout`.
    pub fn wait_timeout(&mut self, timeout: Duration) -> Option<Result<T, RecipeError>> {
        block_for(timeout, self.next())
    }

    /// The revision at which the latest value was current.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.feed.follower.mirror().revision()
    }
}

#[derive(Debug)]
struct Feed {
    node: KeyspaceNode,
    follower: Follower,
    watch: Option<Watch>,
}

impl Feed {
    async fn advance(&mut self) -> Result<(), RecipeError> {
        loop {
            let is_new = if let Some((keys, from)) = self.follower.mirror().cursor() {
                let watch = self.watch.get_or_insert_with(|| self.node.watch_from(keys.clone(), from));
                self.follower.on_page(watch.next().await)?
            } else {
                self.watch = None;
                let found = self.node.range(self.follower.mirror().list()).await?;
                self.follower.on_listed(&found)
            };
            if is_new {
                return Ok(());
            }
        }
    }
}

/// A typed configuration value. It is `None` while its key does not exist.
///
/// It is stored as [`SelfDescribing`](crate::wire::Encoding::SelfDescribing), so `T` may gain fields that are optional or have a default. A reader
/// that lacks a field with a value gets [`RecipeError::Unreadable`]: upgrade all readers before you set one.
#[derive(Clone, Debug)]
#[must_use = "a setting is only a handle"]
pub struct Setting<T> {
    node: KeyspaceNode,
    key: Vec<u8>,
    of: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Setting<T> {
    /// Stores a value, unless it would not read back as written.
    pub fn set(&self, value: &T) -> KeyspaceCall<Revision, RecipeError> {
        let put = encode_setting(value).map(|bytes| self.node.put(self.key.clone(), bytes));
        KeyspaceCall::lazy(async move { Ok(put?.await?) })
    }

    /// Reads the value, linearizably.
    pub fn get(&self) -> KeyspaceCall<Option<T>, RecipeError> {
        let mut observer = self.watch();
        KeyspaceCall::lazy(async move { observer.next().await })
    }

    /// Follows the value.
    pub fn watch(&self) -> Observer<Option<T>> {
        Observer::new(&self.node, Follower::of_entries(Mirror::of_key(&self.key)), decode_setting)
    }
}
