//! This member's copy of each register, and the write-ahead log that stores them, with log compaction.
//!
//! An entry is *live* if it is the latest one of its key. Compaction works as in
//! [`journal`](crate::durable::journal): it appends the oldest live entry again, and discards the head of the
//! log. But it measures bytes instead of entries, because otherwise one large, frequently written value among
//! many small ones could fill the disk.
//!
//! Compaction starts when the log exceeds twice the live bytes plus a slack. We then copy about two bytes for
//! each newly written one, which keeps the log near 2½ times the live bytes plus that slack.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use super::{Cell, Entry, Tag, Version};
use crate::Payload;
use crate::durable::{DurableState, JOURNAL, Record, RecoverError, replay};

/// An upper bound on the overhead of an entry, in addition to its key and value.
pub(super) const HEADER_BYTES: u64 = 64;
/// Recovery rejects a log with indices above this, so that a running node can never exhaust them.
const MAX_INDEX: u64 = u64::MAX / 2;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Table<K, V> {
    /// For each key, its current version and the log index of the entry that holds it.
    registers: BTreeMap<K, (Version<V>, u64)>,
    /// The latest entry of each key, by log index: its key, and its byte offset in the log.
    live: BTreeMap<u64, (K, u64)>,
    /// The size of all keys and values.
    bytes: u64,
    next_index: u64,
    /// The byte offsets at which the log starts and ends.
    start: u64,
    end: u64,
}

pub(super) fn size_bytes(key: &impl Payload, value: Option<&impl Payload>) -> usize {
    key.size_bytes().saturating_add(value.map_or(0, Payload::size_bytes))
}

pub(super) fn entry_bytes(key: &impl Payload, version: &Version<impl Payload>) -> u64 {
    (size_bytes(key, version.value.as_ref()) as u64).saturating_add(HEADER_BYTES)
}

impl<K: Payload + Ord, V: Payload> Table<K, V> {
    pub(super) fn recover(
        stored: &(impl DurableState<Cell, Entry<K, V>> + ?Sized),
    ) -> Result<Self, RecoverError> {
        let (registers, live) = (BTreeMap::new(), BTreeMap::new());
        let mut table = Self { registers, live, bytes: 0, next_index: 1, start: 0, end: 0 };
        replay(stored, JOURNAL, |index, Entry { key, version }| {
            if !table.live.is_empty() && index != table.next_index {
                return Err(RecoverError::Gap { log: JOURNAL, expected: table.next_index, found: index });
            }
            if index == 0 || index > MAX_INDEX {
                return Err(RecoverError::Inconsistent("the log's indices are out of range"));
            }
            if version.tag < table.tag(&key) {
                return Err(RecoverError::Inconsistent("the tag of a key decreases in the log"));
            }
            table.next_index = index;
            table.insert(key, version);
            Ok(())
        })?;
        Ok(table)
    }

    pub(super) fn get(&self, key: &K) -> Option<&Version<V>> {
        self.registers.get(key).map(|(version, _)| version)
    }

    pub(super) fn version(&self, key: &K) -> Version<V> {
        self.get(key).cloned().unwrap_or_default()
    }

    pub(super) fn tag(&self, key: &K) -> Tag {
        self.get(key).map(|version| version.tag).unwrap_or_default()
    }

    pub(super) fn keys(&self) -> usize {
        self.registers.len()
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Stores and persists `version` if its tag is higher than the key's current one, and then does some
    /// compaction if the log is too long.
    pub(super) fn store(
        &mut self,
        key: K,
        version: Version<V>,
        slack_bytes: u64,
        persist: &mut dyn FnMut(Record<Cell, Entry<K, V>>),
    ) {
        if version.tag <= self.tag(&key) {
            return;
        }
        let mut budget = entry_bytes(&key, &version).saturating_mul(2);
        self.append(key, version, persist);
        let live_bytes = self.bytes.saturating_add(HEADER_BYTES.saturating_mul(self.keys() as u64));
        let limit = live_bytes.saturating_mul(2).saturating_add(slack_bytes);
        let mut discarded = None;
        while self.end.saturating_sub(self.start) > limit
            && let Some((index, (key, offset))) = self.live.first_key_value()
        {
            if *offset > self.start {
                (self.start, discarded) = (*offset, Some(index.saturating_sub(1)));
            } else if budget > 0 {
                let (key, version) = (key.clone(), self.version(key));
                budget = budget.saturating_sub(entry_bytes(&key, &version));
                self.append(key, version, persist);
            } else {
                break;
            }
        }
        if let Some(upto) = discarded {
            persist(Record::Discard { log: JOURNAL, upto });
        }
    }

    fn append(&mut self, key: K, version: Version<V>, persist: &mut dyn FnMut(Record<Cell, Entry<K, V>>)) {
        persist(Record::append(
            JOURNAL,
            self.next_index,
            Entry { key: key.clone(), version: version.clone() },
        ));
        self.insert(key, version);
    }

    /// Updates the in-memory state for a new entry of `key` at the end of the log.
    fn insert(&mut self, key: K, version: Version<V>) {
        let (index, offset) = (self.next_index, self.end);
        self.next_index = index.saturating_add(1);
        self.end = offset.saturating_add(entry_bytes(&key, &version));
        self.bytes = self.bytes.saturating_add(size_bytes(&key, version.value.as_ref()) as u64);
        if let Some((old, index)) = self.registers.insert(key.clone(), (version, index)) {
            self.bytes = self.bytes.saturating_sub(size_bytes(&key, old.value.as_ref()) as u64);
            self.live.remove(&index);
        }
        self.live.insert(index, (key, offset));
    }

    /// The entries after the key `after`, up to `max_bytes` but at least one. Also returns whether they reach
    /// the end of the table.
    pub(super) fn chunk(&self, after: Option<&K>, max_bytes: usize) -> (Vec<Entry<K, V>>, bool) {
        let (mut entries, mut bytes) = (Vec::new(), 0_u64);
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        for (key, (version, _)) in self.registers.range::<K, _>(range) {
            bytes = bytes.saturating_add(entry_bytes(key, version));
            if bytes > max_bytes as u64 && !entries.is_empty() {
                return (entries, false);
            }
            entries.push(Entry { key: key.clone(), version: version.clone() });
        }
        (entries, true)
    }

    /// Compares two tables, ignoring byte offsets, because those restart at 0 after each recovery.
    pub(super) fn has_same_entries(&self, other: &Self) -> bool {
        self.registers == other.registers && self.next_index == other.next_index
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        let sizes = self.registers.iter().map(|(key, (it, _))| size_bytes(key, it.value.as_ref()) as u64);
        if sizes.fold(0, u64::saturating_add) != self.bytes {
            return Err("the stored bytes are miscounted");
        }
        let is_live = |(key, (_, index)): (&K, &(_, u64))| {
            self.live.get(index).is_some_and(|(owner, offset)| owner == key && *offset >= self.start)
        };
        if self.live.len() == self.registers.len() && self.registers.iter().all(is_live) {
            Ok(())
        } else {
            Err("the last entry of a key is not in the log")
        }
    }
}
