//! One rate limit for each key, in bounded memory.

use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, VecDeque};
use core::borrow::Borrow;

use super::{Bucket, Quota, Refusal};
use crate::config::{ConfigError, require};
use crate::time::Time;

/// How many keys a full limiter examines for one new key.
const EXAMINED: usize = 16;

/// A rate limit for each user, address or other key, with a bound on the number of keys.
///
/// Only an idle key is forgotten: one whose whole burst is available. So a flood of invented keys resets nobody's
/// limit. A full limiter examines its keys in turn, up to 16 for a new key, and refuses the new key if none is idle.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyedRateLimiter<K> {
    quota: Quota,
    max_keys: usize,
    buckets: BTreeMap<K, Bucket>,
    /// All keys, in the order in which they are examined.
    turns: VecDeque<K>,
}

impl<K: Ord> KeyedRateLimiter<K> {
    /// Creates a limiter that gives each key this quota.
    ///
    /// # Errors
    /// [`ConfigError`], if `max_keys` is 0.
    pub fn new(quota: Quota, max_keys: usize) -> Result<Self, ConfigError> {
        require!(max_keys > 0, "max_keys", "is 0: nothing could ever be admitted");
        Ok(Self { quota, max_keys, buckets: BTreeMap::new(), turns: VecDeque::new() })
    }

    /// Takes `cells` of `key` if they are available now. Allocates only for a new key.
    ///
    /// # Errors
    /// [`Refusal`]: no cell was taken.
    pub fn check<Q>(&mut self, key: &Q, cells: u32, now: Time) -> Result<(), Refusal>
    where
        Q: Ord + ToOwned<Owned = K> + ?Sized,
        K: Borrow<Q>,
    {
        if let Some(bucket) = self.buckets.get_mut(key) {
            return bucket.take(self.quota, cells, 0, now).map(drop);
        }
        let mut bucket = Bucket::default();
        bucket.take(self.quota, cells, 0, now)?;
        if self.keys() >= self.max_keys && !(0..EXAMINED).any(|_| self.forget_next_if_idle(now)) {
            return Err(Refusal::TooManyKeys);
        }
        self.buckets.insert(key.to_owned(), bucket);
        self.turns.push_back(key.to_owned());
        Ok(())
    }

    /// Changes the quota of all keys, as [`RateLimiter::set_quota`](super::RateLimiter::set_quota) does.
    pub fn set_quota(&mut self, quota: Quota, now: Time) {
        self.buckets.values_mut().for_each(|bucket| bucket.convert(self.quota, quota, now));
        self.quota = quota;
    }

    /// The number of keys in memory.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.buckets.len()
    }

    fn forget_next_if_idle(&mut self, now: Time) -> bool {
        let Some(key) = self.turns.pop_front() else { return false };
        if let Some(bucket) = self.buckets.get_mut(&key).filter(|bucket| bucket.debt(now) > 0) {
            bucket.observe(now);
            self.turns.push_back(key);
            return false;
        }
        self.buckets.remove(&key);
        true
    }
}
