//! A rate limit for each key, shared by threads.

use core::borrow::Borrow;
use std::sync::Arc;

use super::{Moment, Mutex, lock};
use crate::config::ConfigError;
use crate::resilience::rate_limit::{KeyedRateLimiter, Quota, Refusal};
use crate::time::Time;

/// A [`KeyedRateLimiter`] with a clock, for many threads and tasks. Clones refer to the same limiter.
///
/// A key that has used some of its quota is never forgotten, so a full table refuses new keys. Each key is stored twice:
/// bound the size of keys that come from outside, as `http::ClientKey` does. Keys are compared under a lock.
#[derive(Debug)]
pub struct SharedKeyedLimiter<K> {
    origin: Moment,
    limiter: Arc<Mutex<KeyedRateLimiter<K>>>,
}

impl<K: Ord> SharedKeyedLimiter<K> {
    /// Creates a limiter that gives this quota to each of at most `max_keys` keys.
    ///
    /// # Errors
    /// [`ConfigError`], if `max_keys` is 0.
    pub fn new(quota: Quota, max_keys: usize) -> Result<Self, ConfigError> {
        let limiter = Arc::new(Mutex::new(KeyedRateLimiter::new(quota, max_keys)?));
        Ok(Self { origin: Moment::now(), limiter })
    }

    /// Takes `cells` of `key` if they are available now.
    ///
    /// # Errors
    /// [`Refusal`]: no cell was taken.
    pub fn check<Q>(&self, key: &Q, cells: u32) -> Result<(), Refusal>
    where
        Q: Ord + ToOwned<Owned = K> + ?Sized,
        K: Borrow<Q>,
    {
        self.with_lock(|limiter, now| limiter.check(key, cells, now))
    }

    /// Changes the quota of all keys. Cells that are in use remain so. All checks wait while it visits each key.
    pub fn set_quota(&self, quota: Quota) {
        self.with_lock(|limiter, now| limiter.set_quota(quota, now));
    }

    /// The number of keys in memory.
    #[must_use]
    pub fn keys(&self) -> usize {
        lock(&self.limiter).keys()
    }

    /// Calls `change` with the locked limiter and the current time. The clock is read under the lock, because
    /// readings that arrived out of order would count some time twice and refill the quotas too fast.
    fn with_lock<R>(&self, change: impl FnOnce(&mut KeyedRateLimiter<K>, Time) -> R) -> R {
        let mut limiter = lock(&self.limiter);
        change(&mut limiter, Time::ZERO.after(self.origin.elapsed()))
    }
}

impl<K> Clone for SharedKeyedLimiter<K> {
    fn clone(&self) -> Self {
        Self { origin: self.origin, limiter: Arc::clone(&self.limiter) }
    }
}
