//! The set of cache keys that must not be refreshed for a while, because their last refresh failed. Otherwise
//! every read of a stale value would call the failing source again.

use alloc::collections::{BTreeSet, VecDeque};

use crate::time::Time;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Pauses<K> {
    keys: BTreeSet<K>,
    /// The same keys, each with the time at which its pause expires. All pauses have the same length, so this
    /// queue is in order of expiry.
    ends: VecDeque<(Time, K)>,
}

impl<K: Ord + Clone> Pauses<K> {
    pub(super) const fn new() -> Self {
        Self { keys: BTreeSet::new(), ends: VecDeque::new() }
    }

    pub(super) fn contains(&self, key: &K) -> bool {
        self.keys.contains(key)
    }

    /// Pauses refreshes of `key` until `end`. If more than `max_keys` would be paused, the oldest pause is
    /// lifted early, which at worst causes an extra load.
    pub(super) fn begin(&mut self, key: K, end: Time, max_keys: usize) {
        if self.keys.insert(key.clone()) {
            self.ends.push_back((end, key));
        }
        if self.ends.len() > max_keys {
            self.end_oldest();
        }
    }

    pub(super) fn expire(&mut self, now: Time) {
        while self.ends.front().is_some_and(|(end, _)| *end <= now) {
            self.end_oldest();
        }
    }

    fn end_oldest(&mut self) {
        if let Some((_, key)) = self.ends.pop_front() {
            self.keys.remove(&key);
        }
    }
}
