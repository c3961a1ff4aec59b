//! A client's local copy of a range of keys. It is filled by one read (a *list*), and kept up to date by a
//! watch.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::coordination::keyspace::{EventPage, Found, Get, KeyRange, KeyValue, Revision};
use crate::coordination::locks::{children, prefix_of};

/// A copy of a range of keys. It always equals the keyspace at one revision, and that revision never decreases.
///
/// While [`cursor`](Self::cursor) is `None`, read [`list`](Self::list) and pass the answer to [`listed`](Self::listed).
/// Otherwise watch from the cursor, and pass each page to [`apply`](Self::apply). Answers may be late or repeated, and come
/// from any replica. A linearizable first list ensures that a restarted client sees nothing older than before.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mirror {
    keys: KeyRange,
    /// The prefix whose direct children we mirror. Empty if we mirror a single key.
    prefix: Vec<u8>,
    entries: BTreeMap<Vec<u8>, KeyValue>,
    revision: Revision,
    needs_list: bool,
}

impl Mirror {
    /// The copy of one key.
    #[must_use]
    pub fn of_key(key: impl AsRef<[u8]>) -> Self {
        Self::new(KeyRange::key(key.as_ref()), Vec::new())
    }

    /// The copy of the contenders for a lock or an election.
    #[must_use]
    pub fn of_election(name: impl AsRef<[u8]>) -> Self {
        Self::below(prefix_of(name.as_ref()))
    }

    pub(super) fn below(prefix: Vec<u8>) -> Self {
        Self::new(KeyRange::prefix(prefix.clone()), prefix)
    }

    fn new(keys: KeyRange, prefix: Vec<u8>) -> Self {
        Self { keys, prefix, entries: BTreeMap::new(), revision: Revision(0), needs_list: true }
    }

    /// The revision of the copy; 0 before the first list.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// The entries, in the order of their keys, without those of nested names.
    pub fn entries(&self) -> impl Iterator<Item = &KeyValue> {
        self.entries.values()
    }

    /// The oldest contender. It may have lost the leadership since: only a guard and its token protect a resource.
    #[must_use]
    pub fn leader(&self) -> Option<&KeyValue> {
        self.entries().filter(|entry| entry.lease().is_some()).min_by_key(|entry| entry.create_revision())
    }

    /// The read that lists the range.
    #[must_use]
    pub fn list(&self) -> Get {
        Get::new(self.keys.clone())
    }

    /// The range to watch and the first revision of interest; `None` if a list is needed.
    #[must_use]
    pub fn cursor(&self) -> Option<(&KeyRange, Revision)> {
        (!self.needs_list).then(|| (&self.keys, self.revision.next()))
    }

    /// Replaces the copy, unless the list is older.
    pub fn listed(&mut self, found: &Found) {
        if found.revision < self.revision {
            return;
        }
        self.entries.clear();
        found.entries.iter().for_each(|entry| self.insert(entry));
        (self.revision, self.needs_list) = (found.revision, false);
    }

    /// Applies the events that the copy lacks. The page must answer a [`cursor`](Self::cursor) of this copy.
    pub fn apply(&mut self, page: &EventPage) {
        for event in &page.events {
            if event.revision() <= self.revision {
                continue;
            }
            if event.is_delete() {
                self.entries.remove(event.entry.key());
            } else {
                self.insert(&event.entry);
            }
        }
        self.revision = self.revision.max(Revision(page.next.0.saturating_sub(1)));
    }

    /// Reports that the events after the cursor were compacted. The copy remains until the next list replaces it.
    pub const fn compacted(&mut self) {
        self.needs_list = true;
    }

    fn insert(&mut self, entry: &KeyValue) {
        if self.prefix.is_empty() || children(&self.prefix, [entry]).next().is_some() {
            self.entries.insert(entry.key().to_vec(), entry.clone());
        }
    }
}
