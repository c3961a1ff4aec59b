//! The events since the last compaction. A watch is a cursor over them.
//!
//! Compaction only moves the oldest readable revision forward. The memory of the compacted events is freed
//! later, a few at a time, which we call *sweeping*.

mod blocks;
mod trail;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use super::{KeyRange, KeyValue, KeyspaceError, OVERHEAD_BYTES, Revision};
use crate::raft::Index;
use crate::sequence::Sequence;
use trail::Trail;

pub(crate) use blocks::{Block, KeyOrder};

/// Once a page has examined this many events or collected this many bytes, it ends after the current
/// revision. A revision is never split across pages.
const PAGE_EVENTS: usize = 4096;
const PAGE_BYTES: usize = 1 << 20;

/// A put or a deletion of one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct KeyEvent {
    /// The new entry. That of a deletion has only the key and the modification revision.
    pub entry: KeyValue,
    /// The entry before this revision, unless the event creates the key.
    pub previous: Option<KeyValue>,
}

impl KeyEvent {
    /// Whether the key was deleted.
    #[must_use]
    pub fn is_delete(&self) -> bool {
        self.entry.version() == 0
    }

    /// The revision of the event.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.entry.mod_revision()
    }
}

/// The events of some keys in consecutive, whole revisions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct EventPage {
    /// The events, in the order in which they happened.
    pub events: Vec<KeyEvent>,
    /// The cursor: the next page begins at this revision, on any replica.
    pub next: Revision,
    /// The revision of the replica. More events may be ready if it is at least `next`.
    pub revision: Revision,
    /// The revision of the replica's last compaction.
    pub compacted: Option<Revision>,
}

/// The retained events of a keyspace. Clones share them.
#[derive(Clone, Debug)]
pub struct History {
    /// Each event, with the value that `bytes` had before it was added. Compacted events stay here until they
    /// are freed, but no result depends on them.
    log: Sequence<(u64, KeyEvent)>,
    pub(super) revision: Revision,
    pub(super) compacted: Option<Revision>,
    /// The total size of all events ever added. `compacted_bytes` is the part of it that was compacted.
    bytes: u64,
    compacted_bytes: u64,
    trail: Arc<Trail>,
    /// The log index of the last compaction that this replica has applied itself. Like `trail`, it is not
    /// replicated state.
    pub(crate) compacted_by: Index,
}

impl History {
    /// The latest revision.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// The next events of `keys`, from revision `from` on. The work for one page is bounded, so a page may be empty although
    /// later ones are not. A replica that has not reached `from` returns an empty page with the same cursor.
    ///
    /// # Errors
    /// [`KeyspaceError::Compacted`], if `from` is before the last compaction.
    pub fn events(&self, keys: &KeyRange, from: Revision) -> Result<EventPage, KeyspaceError> {
        self.events_until(keys, from, self.revision)
    }

    /// Like `events`, but stops after the revision `last`.
    pub(crate) fn events_until(
        &self,
        keys: &KeyRange,
        from: Revision,
        last: Revision,
    ) -> Result<EventPage, KeyspaceError> {
        self.check_retained(from)?;
        Ok(self.page_of(self.since(from), keys, from, last))
    }

    /// Builds one page from `candidates`, which must be in order and include every event of `keys` from
    /// `from` to `last`.
    fn page_of<'a>(
        &self,
        candidates: impl Iterator<Item = &'a KeyEvent>,
        keys: &KeyRange,
        from: Revision,
        last: Revision,
    ) -> EventPage {
        let (mut events, mut bytes, mut current) = (Vec::new(), 0, from);
        let mut next = from.max(last.next());
        for (examined, event) in candidates.take_while(|event| event.revision() <= last).enumerate() {
            let is_full = examined >= PAGE_EVENTS || bytes >= PAGE_BYTES;
            if is_full && event.revision() > current {
                next = event.revision();
                break;
            }
            current = event.revision();
            if keys.contains(event.entry.key()) {
                bytes += event.entry.as_bytes().len()
                    + event.previous.as_ref().map_or(0, |it| it.as_bytes().len());
                events.push(event.clone());
            }
        }
        EventPage { events, next, revision: self.revision, compacted: self.compacted }
    }

    pub(crate) fn check_retained(&self, requested: Revision) -> Result<(), KeyspaceError> {
        match self.compacted {
            Some(compacted) if requested < compacted => {
                Err(KeyspaceError::Compacted { requested, compacted })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_readable(&self, requested: Revision) -> Result<(), KeyspaceError> {
        if requested > self.revision {
            return Err(KeyspaceError::FutureRevision { requested, current: self.revision });
        }
        self.check_retained(requested)
    }

    pub(crate) fn since(&self, from: Revision) -> impl Iterator<Item = &KeyEvent> {
        self.log.iter(self.rank(from)..self.log.len()).map(|(_, event)| event)
    }

    /// The revision and the key of each event from `from` on, including compacted events as far as the trail
    /// remembers them. None is missing from [`known_from`](Self::known_from) on.
    pub(crate) fn changes_since(&self, from: Revision) -> impl Iterator<Item = (Revision, &[u8])> {
        self.trail.since(from).chain(self.since(from).map(|event| (event.revision(), event.entry.key())))
    }

    pub(crate) fn known_from(&self) -> Revision {
        self.trail.complete_from
    }

    /// Records that we do not know the keys of the compacted events, because this state comes from a snapshot
    /// or a restore.
    pub(super) fn forget_compacted(&mut self) {
        let oldest = self.oldest();
        Arc::make_mut(&mut self.trail).forget_before(oldest);
    }

    /// The number of events in memory, including compacted ones that have not been freed yet.
    pub(super) const fn len(&self) -> usize {
        self.log.len()
    }

    pub(super) fn count_since(&self, from: Revision) -> usize {
        self.log.len() - self.rank(from)
    }

    pub(super) fn rank(&self, revision: Revision) -> usize {
        self.log.rank(|(_, event)| event.revision() < revision)
    }

    pub(super) fn get(&self, rank: usize) -> Option<&KeyEvent> {
        self.log.get(rank).map(|(_, event)| event)
    }

    /// The oldest revision whose events are retained.
    pub(crate) fn oldest(&self) -> Revision {
        self.compacted.unwrap_or_default()
    }

    pub(super) const fn retained_bytes(&self) -> u64 {
        self.bytes - self.compacted_bytes
    }

    pub(super) fn push(&mut self, event: KeyEvent) {
        // Count the replaced value, but not the new one. The event shares the new value with the current
        // entry, so it costs no extra memory until a later event replaces it.
        let bytes = event.entry.key().len() + event.previous.as_ref().map_or(0, |it| it.value().len());
        self.revision = self.revision.max(event.revision());
        self.log.insert(self.log.len(), (self.bytes, event));
        self.bytes = self.bytes.saturating_add(bytes as u64 + OVERHEAD_BYTES);
    }

    pub(super) fn compact(&mut self, revision: Revision) {
        self.compacted = Some(revision);
        self.compacted_bytes = self.log.get(self.rank(revision)).map_or(self.bytes, |(before, _)| *before);
    }

    /// Automatic compaction. If the retained events exceed `max_bytes`, compacts them to seven eighths of
    /// that, but always keeps the current revision.
    pub(super) fn compact_to_fit(&mut self, max_bytes: u64) {
        if self.retained_bytes() > max_bytes {
            let excess = self.bytes - (max_bytes - max_bytes / 8);
            let last = self.get(self.log.rank(|(before, _)| *before < excess).saturating_sub(1));
            self.compact(last.map_or(self.revision, |event| event.revision().next()).min(self.revision));
        }
    }

    pub(super) fn needs_sweep(&self) -> bool {
        self.log.get(0).is_some_and(|(before, _)| *before < self.compacted_bytes)
    }

    /// Frees the oldest event if it is compacted, and records its key in the trail.
    pub(super) fn sweep_one(&mut self) -> Option<KeyEvent> {
        let event = self.needs_sweep().then(|| self.log.remove(0).1)?;
        Arc::make_mut(&mut self.trail).push(event.revision(), event.entry.key());
        Some(event)
    }
}

impl Default for History {
    fn default() -> Self {
        Self {
            log: Sequence::default(),
            revision: Revision(1),
            compacted: None,
            bytes: 0,
            compacted_bytes: 0,
            trail: Arc::default(),
            compacted_by: Index(0),
        }
    }
}

impl PartialEq for History {
    fn eq(&self, other: &Self) -> bool {
        (self.revision, self.compacted) == (other.revision, other.compacted)
            && self.since(self.oldest()).eq(other.since(self.oldest()))
    }
}

impl Eq for History {}

impl Hash for History {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.revision, self.compacted, self.count_since(self.oldest())).hash(state);
        self.since(self.oldest()).for_each(|event| event.hash(state));
    }
}
