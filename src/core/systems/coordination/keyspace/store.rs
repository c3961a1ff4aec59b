//! Multi-version storage (MVCC): the current keys, and the versions that events have replaced.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::{
    Found, Get, History, KeyEvent, KeyRange, KeyValue, LeaseId, OVERHEAD_BYTES, Revision, SortBy, SortOrder,
};
use crate::sequence::Sequence;

/// The keys of a keyspace, with their indexes and their history. A `KeyValue` is reference-counted, so all of
/// these share one copy of each version. A *rank* is a position in one of the sorted sequences.
#[derive(Clone, Debug, Default)]
pub(super) struct Store {
    /// The current entries, by key.
    pub(super) live: Sequence<KeyValue>,
    /// The current entries that have a lease, by lease and key.
    attached: Sequence<KeyValue>,
    /// The old versions, each with the revision that replaced it. Sorted by key and then by that revision.
    past: Sequence<(KeyValue, Revision)>,
    pub(super) history: History,
    /// The total size of the current entries. `hash` is the sum of their hashes, for the digest.
    pub(super) bytes: u64,
    pub(super) hash: u64,
}

pub(super) const fn size_of(key: &[u8], value: &[u8]) -> u64 {
    key.len() as u64 + value.len() as u64 + OVERHEAD_BYTES
}

/// Writes.
impl Store {
    /// Writes a version or a tombstone, and records its event. `rank` is the result of [`find`](Self::find) for its key.
    pub(super) fn write(&mut self, rank: Result<usize, usize>, entry: KeyValue) -> Option<KeyValue> {
        let revision = entry.mod_revision();
        let replaced = self.set(rank, &entry);
        let previous = match &replaced {
            Some(old) if old.mod_revision() < revision => {
                self.past.insert(self.past_rank(old.key(), revision), (old.clone(), revision));
                Some(old.clone())
            }
            // The replaced version is from this same revision: a transaction has put the key and now deletes
            // it. The event's previous version is the one from before the transaction.
            Some(_) => self.get_at(entry.key(), revision.previous()).cloned(),
            None => None,
        };
        self.history.push(KeyEvent { entry, previous });
        replaced
    }

    /// Like `write`, but records no event and keeps no old version.
    pub(super) fn set(&mut self, rank: Result<usize, usize>, entry: &KeyValue) -> Option<KeyValue> {
        let is_tombstone = entry.version() == 0;
        let replaced = match rank {
            Ok(rank) if is_tombstone => Some(self.live.remove(rank)),
            Ok(rank) => Some(self.live.replace(rank, entry.clone())),
            Err(_) if is_tombstone => None,
            Err(rank) => {
                self.live.insert(rank, entry.clone());
                None
            }
        };
        if let Some(old) = &replaced {
            self.bytes -= size_of(old.key(), old.value());
            self.hash = self.hash.wrapping_sub(xxh3_64(old.as_bytes()));
            if old.lease().is_some() {
                self.attached.remove(self.attached_rank(old));
            }
        }
        if !is_tombstone {
            self.bytes += size_of(entry.key(), entry.value());
            self.hash = self.hash.wrapping_add(xxh3_64(entry.as_bytes()));
            if entry.lease().is_some() {
                self.attached.insert(self.attached_rank(entry), entry.clone());
            }
        }
        replaced
    }

    /// Deletes the keys of a lease in one revision, and returns their number.
    pub(super) fn delete_attached(&mut self, lease: LeaseId) -> usize {
        let revision = self.history.revision.next();
        let tombstones: Vec<_> =
            self.attached(lease).map(|it| KeyValue::tombstone(revision, it.key())).collect();
        let count = tombstones.len();
        for tombstone in tombstones {
            self.write(self.find(tombstone.key()), tombstone);
        }
        count
    }

    /// Frees at most `max_events` compacted events, and the versions that they replaced.
    pub(super) fn sweep(&mut self, max_events: usize) {
        for _ in 0..max_events {
            let Some(event) = self.history.sweep_one() else { return };
            let Some(previous) = &event.previous else { continue };
            let rank = self.past_rank(previous.key(), event.revision().previous());
            let is_replaced =
                |(old, until): &(KeyValue, _)| (old.key(), *until) == (previous.key(), event.revision());
            if self.past.get(rank).is_some_and(is_replaced) {
                self.past.remove(rank);
            }
        }
    }
}

/// Reads.
impl Store {
    /// The position of `key` in `live`, as from a binary search: `Ok` if it exists, and otherwise `Err` with
    /// the position at which to insert it.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let rank = self.live.rank(|entry| entry.key() < key);
        if self.live.get(rank).is_some_and(|entry| entry.key() == key) { Ok(rank) } else { Err(rank) }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.live.get(self.find(key).ok()?)
    }

    pub(super) fn get_at(&self, key: &[u8], revision: Revision) -> Option<&KeyValue> {
        let current = self.get(key).filter(|entry| entry.mod_revision() <= revision);
        current.or_else(|| self.replaced_at(key, revision))
    }

    fn replaced_at(&self, key: &[u8], revision: Revision) -> Option<&KeyValue> {
        let (entry, _) = self.past.get(self.past_rank(key, revision))?;
        (entry.key() == key && entry.mod_revision() <= revision).then_some(entry)
    }

    /// The position in `past` of the first version of `key` that was replaced after `revision`.
    fn past_rank(&self, key: &[u8], revision: Revision) -> usize {
        self.past.rank(|(entry, until)| (entry.key(), *until) <= (key, revision))
    }

    fn attached_rank(&self, entry: &KeyValue) -> usize {
        self.attached.rank(|other| (other.lease(), other.key()) < (entry.lease(), entry.key()))
    }

    pub(super) fn attached_ranks(&self, lease: LeaseId) -> Range<usize> {
        self.attached.rank(|it| it.lease() < Some(lease))..self.attached.rank(|it| it.lease() <= Some(lease))
    }

    pub(super) fn attached(&self, lease: LeaseId) -> impl Iterator<Item = &KeyValue> {
        self.attached.iter(self.attached_ranks(lease))
    }

    /// The positions in `live` of the entries within `keys`.
    pub(super) fn ranks(&self, keys: &KeyRange) -> Range<usize> {
        match self.find(&keys.start) {
            Ok(rank) if keys.is_one_key() => rank..rank + 1,
            Err(rank) if keys.is_one_key() => rank..rank,
            Ok(rank) | Err(rank) => rank..self.live.rank(|entry| keys.ends_after(entry.key())).max(rank),
        }
    }

    fn past_ranks(&self, keys: &KeyRange) -> Range<usize> {
        self.past_rank(&keys.start, Revision(0))..self.past.rank(|(entry, _)| keys.ends_after(entry.key()))
    }

    /// The entries within `keys` as they were at `revision`, in key order. We merge `live` with `past`,
    /// because a key may have been changed or deleted since.
    fn entries_at(&self, keys: &KeyRange, revision: Revision) -> impl Iterator<Item = &KeyValue> {
        let (mut live, mut past) = (self.live.iter(self.ranks(keys)).peekable(), self.past_ranks(keys));
        let versions = core::iter::from_fn(move || {
            let replaced =
                past.clone().next().and_then(|rank| self.past.get(rank)).map(|(entry, _)| entry.key());
            let key = live.peek().copied().map(KeyValue::key).into_iter().chain(replaced).min()?;
            let current = live.next_if(|entry| entry.key() == key).filter(|it| it.mod_revision() <= revision);
            if replaced != Some(key) {
                return Some(current);
            }
            past.start = self.past_rank(key, Revision(u64::MAX));
            Some(current.or_else(|| self.replaced_at(key, revision)))
        });
        versions.flatten()
    }

    /// The number of keys within `keys` at `revision`. We either iterate over the range, or start from the
    /// current count and undo the later events, whichever is less work.
    fn count_at(&self, keys: &KeyRange, revision: Revision) -> usize {
        let current = self.ranks(keys).len();
        if current + self.past_ranks(keys).len() < self.history.count_since(revision.next()) {
            return self.entries_at(keys, revision).count();
        }
        let later = self.history.since(revision.next()).filter(|event| keys.contains(event.entry.key()));
        later.fold(current, |count, event| match event.entry.version() {
            0 => count.wrapping_add(1),
            1 => count.wrapping_sub(1),
            _ => count,
        })
    }

    /// Runs `get`. The caller must have checked that its revision is neither compacted nor in the future.
    pub(super) fn range(&self, get: &Get) -> Found {
        let revision = self.history.revision;
        let ((entries, more), count) = match get.revision.filter(|at| *at < revision) {
            Some(at) => (select(get, &mut self.entries_at(&get.keys, at)), self.count_at(&get.keys, at)),
            None => {
                let ranks = self.ranks(&get.keys);
                (select(get, &mut self.live.iter(ranks.clone())), ranks.len())
            }
        };
        Found { revision, entries, count: count as u64, more }
    }

    /// An estimate of how many entries `get` examines, to check a transaction against `max_keys_per_write`.
    pub(super) fn cost(&self, get: &Get) -> usize {
        let current = self.ranks(&get.keys).len();
        match get.revision {
            Some(_) if get.keys.is_one_key() => 1,
            Some(_) => current + self.past_ranks(&get.keys).len(),
            None if get.count_only => 0,
            None if is_filtered(get) => current,
            None => current.min(candidates(get)),
        }
    }
}

fn is_filtered(get: &Get) -> bool {
    [get.min_create, get.max_create, get.min_mod, get.max_mod].iter().any(Option::is_some)
}

fn limit(get: &Get) -> usize {
    usize::try_from(get.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

/// How many matching entries we must collect before sorting. If they already come in the right order, one
/// more than the limit is enough to tell whether there are more. Like etcd, we also stop there if there is
/// neither an order nor a filter.
fn candidates(get: &Get) -> usize {
    match (get.sort_by, get.order) {
        (SortBy::Key, None | Some(SortOrder::Ascending)) => limit(get).saturating_add(1),
        (_, None) if !is_filtered(get) => limit(get).saturating_add(1),
        _ => usize::MAX,
    }
}

/// Filters, sorts and limits `entries`. Also returns whether the limit has left out any.
fn select(get: &Get, entries: &mut dyn Iterator<Item = &KeyValue>) -> (Vec<KeyValue>, bool) {
    if get.count_only {
        return (Vec::new(), false);
    }
    let is_within = |revision, min: Option<Revision>, max: Option<Revision>| {
        min.is_none_or(|min| revision >= min) && max.is_none_or(|max| revision <= max)
    };
    let passes = |entry: &&KeyValue| {
        is_within(entry.create_revision(), get.min_create, get.max_create)
            && is_within(entry.mod_revision(), get.min_mod, get.max_mod)
    };
    let mut entries: Vec<_> = entries.filter(passes).take(candidates(get)).collect();
    entries.sort_by(|a, b| {
        let ascending = compare(get.sort_by, a, b);
        if get.order == Some(SortOrder::Descending) { ascending.reverse() } else { ascending }
    });
    let copy = if get.keys_only { KeyValue::without_value } else { KeyValue::clone };
    (entries.iter().copied().take(limit(get)).map(copy).collect(), entries.len() > limit(get))
}

fn compare(field: SortBy, a: &KeyValue, b: &KeyValue) -> Ordering {
    match field {
        SortBy::Key => a.key().cmp(b.key()),
        SortBy::Version => a.version().cmp(&b.version()),
        SortBy::Create => a.create_revision().cmp(&b.create_revision()),
        SortBy::Mod => a.mod_revision().cmp(&b.mod_revision()),
        SortBy::Value => a.value().cmp(b.value()),
    }
}
