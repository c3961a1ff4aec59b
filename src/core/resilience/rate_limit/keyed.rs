//! One rate limit for each key, in bounded memory.

use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use core::borrow::Borrow;

use super::{Bucket, Quota, Refusal};
use crate::config::{ConfigError, require};
use crate::time::Time;

/// A rate limit for each user, address or other key, with a bound on the number of keys.
///
/// Only an idle key is forgotten: one whose whole burst is available. So a flood of invented keys resets nobody's
/// limit. Each new key displaces up to two idle ones, and is refused only if the limiter is full and no key is idle. After a
/// step back of the clock, an idle key may be retained for the time that replenishes one burst. A check takes amortized
/// logarithmic time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyedRateLimiter<K> {
    quota: Quota,
    max_keys: usize,
    buckets: BTreeMap<K, Bucket>,
    /// Every key, with its *turn*: the earliest time at which it can be idle, when we check whether to forget
    /// it. Using a key does not update its turn.
    turns: BTreeSet<(u128, K)>,
}

impl<K: Ord> KeyedRateLimiter<K> {
    /// Creates a limiter that gives each key this quota.
    ///
    /// # Errors
    /// [`ConfigError`], if `max_keys` is 0.
    pub fn new(quota: Quota, max_keys: usize) -> Result<Self, ConfigError> {
        require!(max_keys > 0, "max_keys", "is 0: nothing could ever be admitted");
        Ok(Self { quota, max_keys, buckets: BTreeMap::new(), turns: BTreeSet::new() })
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
        // For each new key, check up to two old keys for eviction, so that the table shrinks again after a
        // flood. Keep looking beyond that only while the table is full.
        let mut turns = 0;
        while (turns < 2 || self.keys() >= self.max_keys)
            && let Some(key) = self.next_turn(now)
        {
            self.forget_if_idle(key, now);
            turns += 1;
        }
        if self.keys() >= self.max_keys {
            return Err(Refusal::TooManyKeys);
        }
        self.buckets.insert(key.to_owned(), bucket);
        self.turns.insert((idle_at(bucket, now), key.to_owned()));
        Ok(())
    }

    /// Changes the quota of all keys, as [`RateLimiter::set_quota`](super::RateLimiter::set_quota) does.
    pub fn set_quota(&mut self, quota: Quota, now: Time) {
        self.buckets.values_mut().for_each(|bucket| bucket.convert(self.quota, quota, now));
        self.quota = quota;
        let keys = core::mem::take(&mut self.turns).into_iter();
        self.turns =
            keys.filter_map(|(_, key)| Some((idle_at(*self.buckets.get(&key)?, now), key))).collect();
    }

    /// The number of keys in memory.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.buckets.len()
    }

    /// Forgets `key` if its whole burst is available again. Otherwise schedules the next check for the time
    /// when it would be.
    fn forget_if_idle(&mut self, key: K, now: Time) {
        match self.buckets.get_mut(&key).filter(|bucket| bucket.debt(now) > 0) {
            Some(bucket) => {
                bucket.observe(now);
                self.turns.insert((idle_at(*bucket, now), key));
            }
            None => _ = self.buckets.remove(&key),
        }
    }

    /// Takes the next key to check for eviction: one whose check is due, or is scheduled so far ahead that
    /// the clock must have gone back. A bucket refills within one burst, so a key that was rescheduled at
    /// `now` matches neither case, and the caller's loop ends.
    fn next_turn(&mut self, now: Time) -> Option<K> {
        let (now, burst) = (u128::from(now.0), u128::from(self.quota.cost(self.quota.burst())));
        let turn = if self.turns.first()?.0 <= now {
            self.turns.pop_first()
        } else if self.turns.last()?.0 > now + burst {
            self.turns.pop_last()
        } else {
            None
        };
        turn.map(|(_, key)| key)
    }
}

/// When `bucket` will be full again if it is not used, in nanoseconds. A `u128`, because that may be beyond
/// the range of `Time`.
fn idle_at(bucket: Bucket, now: Time) -> u128 {
    u128::from(now.0) + u128::from(bucket.debt(now))
}
