//! A bounded cache for the results of pure functions. Evicts entries that were not used recently.

use std::any::Any;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use foldhash::fast::FixedState;

/// A type-erased cached value. Erasing the type means that the cache's hash tables are compiled once for all
/// protocols.
pub(crate) type Shared = Arc<dyn Any + Send + Sync>;

/// Downcasts a cached value back to its original type.
pub(crate) fn typed<T: Any + Send + Sync>(value: Shared) -> Arc<T> {
    value.downcast().unwrap_or_else(|_| wrong_type())
}

#[cold]
pub(crate) fn wrong_type() -> ! {
    unreachable!("a value was passed to the rules of another spec")
}

/// An approximate LRU cache with two generations of entries. An entry moves to `young` when it is used. When
/// `young` is full, it replaces `old`, whose entries are dropped.
#[derive(Debug)]
pub(crate) struct Cache<K, V> {
    young: HashMap<K, V, FixedState>,
    old: HashMap<K, V, FixedState>,
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self { young: HashMap::default(), old: HashMap::default() }
    }
}

impl<K: Eq + Hash, V: Clone> Cache<K, V> {
    /// Returns the cached value for `key`, or stores the result of `make`. Holds at most `2 * most` entries.
    pub(crate) fn get_or_insert_with(&mut self, key: K, most: usize, make: impl FnOnce() -> V) -> V {
        if let Some(value) = self.get_young(&key) {
            return value;
        }
        let value = self.remove_old(&key).unwrap_or_else(make);
        self.insert(key, most, value)
    }

    /// Returns the cached value for `key` without marking it as recently used.
    pub(crate) fn peek(&self, key: &K) -> Option<&V> {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    /// Returns the cached value for `key` if it has been used recently.
    pub(crate) fn peek_young(&self, key: &K) -> Option<&V> {
        self.young.get(key)
    }

    /// All entries, in any order.
    #[allow(clippy::disallowed_methods, reason = "the caller only asks whether any entry has a collision")]
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&K, &V)> {
        self.young.iter().chain(&self.old)
    }

    // The next three methods are deliberately not inlined. Each caller of `get_or_insert_with` has its own
    // closure type, and would otherwise get its own copy of the hash table code, which slows down builds.
    #[inline(never)]
    fn get_young(&self, key: &K) -> Option<V> {
        self.young.get(key).cloned()
    }

    #[inline(never)]
    fn remove_old(&mut self, key: &K) -> Option<V> {
        self.old.remove(key)
    }

    #[inline(never)]
    fn insert(&mut self, key: K, most: usize, value: V) -> V {
        if self.young.len() >= most {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, value.clone());
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_used_entries_survive_eviction() {
        let mut cache = Cache::default();
        let mut made = 0;
        for round in 0..100_u32 {
            for key in [0, round] {
                let value = cache.get_or_insert_with(key, 4, || {
                    made += 1;
                    key
                });
                assert_eq!(value, key);
            }
            assert!(cache.young.len() + cache.old.len() <= 8);
        }
        assert_eq!(made, 100);
    }
}
