//! Tracks the position of each watch at one replica.
//!
//! After applying entries, the node [publishes](Watchers::publish) a cheap copy of the replica's [`History`].
//! Publishing *marks* the new revisions as unread at each watcher of a changed key. Each watcher then reads
//! its events from that copy. There is no queue per watcher, so a slow one uses no extra memory. Watchers
//! that are far behind [share](Watchers::share) an index of the copy.

mod compaction;

use alloc::collections::BTreeMap;
use core::ops::RangeInclusive;

use super::range_index::RangeIndex;
use crate::coordination::keyspace::{Block, EventPage, History, KeyOrder, KeyRange, KeyspaceError, Revision};
use crate::raft::Index;

/// Identifies a watcher within its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub(super) u64);

/// The watchers of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Watchers {
    /// The latest published history, and a log index that it is known to include. Its events have been marked
    /// as unread at their watchers.
    latest: Option<(History, Index)>,
    all: BTreeMap<WatchId, Watcher>,
    /// New watchers for which `latest` is too old, each with the replica's applied index at its creation.
    /// They start once a history that includes this index is published.
    starting: BTreeMap<WatchId, Index>,
    index: RangeIndex,
    /// The blocks of events that watchers have sorted by key since the last compaction (see
    /// `history/blocks.rs`). Memory is bounded, because an event is in at most one block of each size.
    sorted: BTreeMap<Block, KeyOrder>,
    last_id: WatchId,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Watcher {
    keys: KeyRange,
    from: Revision,
    /// The revisions that may contain events which this watcher has not read. Other revisions have none, so
    /// compacting them does not end the watch.
    unread: Option<RangeInclusive<Revision>>,
}

/// The unread revisions of one watcher, with a copy of the history. The watcher can read them without holding
/// the lock on the [`Watchers`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unread {
    history: History,
    revisions: RangeInclusive<Revision>,
    /// The block of the history in which `revisions` begin. `None` if there are so few events that a plain
    /// scan is cheaper.
    block: Option<Block>,
    order: Option<KeyOrder>,
}

impl Watchers {
    /// Adds a watcher of `keys` from revision `from` on. `applied` is the replica's current applied index.
    pub fn add(&mut self, keys: KeyRange, from: Revision, applied: Index) -> WatchId {
        self.last_id.0 += 1;
        self.index.insert(&keys, self.last_id);
        let mut watcher = Watcher { keys, from, unread: None };
        match &self.latest {
            Some((history, index)) if *index >= applied => _ = watcher.mark(from..=history.revision()),
            _ => _ = self.starting.insert(self.last_id, applied),
        }
        self.all.insert(self.last_id, watcher);
        self.last_id
    }

    /// Removes a watcher.
    pub fn remove(&mut self, id: WatchId) {
        self.starting.remove(&id);
        if let Some(watcher) = self.all.remove(&id) {
            self.index.remove(&watcher.keys, id);
        }
    }

    /// Whether there are no watchers, in which case the node need not publish the history.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Installs a new copy of the history, which includes the log index `applied`, and returns the previous
    /// copy. Calls `wake` for each watcher that may have new events.
    pub fn publish(
        &mut self,
        history: History,
        applied: Index,
        mut wake: impl FnMut(WatchId),
    ) -> Option<History> {
        if self.latest.as_ref().is_none_or(|(old, _)| old.oldest() != history.oldest()) {
            self.sorted.clear();
            self.pass_compaction(&history);
        }
        let last = history.revision();
        let first = self.latest.as_ref().map_or(last, |(old, _)| old.revision()).next();
        let mut mark = |id, watcher: &mut Watcher, revisions| {
            if watcher.mark(revisions) {
                wake(id);
            }
        };

        if history.check_retained(first).is_err() {
            // Some of the new events were compacted before we saw them, so we mark all new revisions as
            // unread at every watcher. Unless `pass_compaction` has moved a watcher past the gap, its next
            // read fails with `Compacted`.
            self.all.iter_mut().for_each(|(id, watcher)| mark(*id, watcher, first..=last));
        } else {
            for event in history.since(first) {
                let key = event.entry.key();
                for id in self.index.candidates(key) {
                    if let Some(watcher) = self.all.get_mut(&id).filter(|it| it.keys.contains(key)) {
                        mark(id, watcher, event.revision()..=event.revision());
                    }
                }
            }
        }

        // Start the new watchers for which this copy is recent enough. Nothing has been marked for them yet,
        // so every revision from their start on may have events.
        for (id, index) in core::mem::take(&mut self.starting) {
            match self.all.get_mut(&id) {
                Some(watcher) if index <= applied => mark(id, watcher, watcher.from..=last),
                _ => _ = self.starting.insert(id, index),
            }
        }
        self.latest.replace((history, applied)).map(|(old, _)| old)
    }

    /// Removes the copy of the history if there are no watchers. Nobody would refresh it, and it would keep
    /// compacted events in memory.
    pub fn take_unused_copy(&mut self) -> Option<History> {
        let (history, _) = self.latest.take_if(|_| self.all.is_empty())?;
        self.sorted.clear();
        Some(history)
    }

    /// Takes the revisions that may have unread events. After `None`, wait until [`publish`](Self::publish) wakes the watcher.
    pub fn take_unread(&mut self, id: WatchId) -> Option<Unread> {
        let (history, _) = self.latest.as_ref().filter(|_| !self.starting.contains_key(&id))?;
        let revisions = self.all.get_mut(&id)?.unread.take()?;
        let block = history.block_at(*revisions.start(), *revisions.end());
        let order = block.and_then(|block| self.sorted.get(&block).cloned());
        Some(Unread { history: history.clone(), revisions, block, order })
    }

    /// Caches the index that [`Unread::sort`] has built, so that other watchers can reuse it.
    pub fn share(&mut self, unread: &Unread) {
        self.sorted.extend(unread.block.zip(unread.order.clone()));
    }

    /// Marks `revisions` as unread again, because [`Unread::read`] did not get to them.
    pub fn put_back(&mut self, id: WatchId, revisions: RangeInclusive<Revision>) {
        if let Some(watcher) = self.all.get_mut(&id) {
            // While the watcher was reading, `pass_compaction` may have moved `from` forward without knowing
            // about these revisions. Move it back, so that we do not skip them silently.
            watcher.from = watcher.from.min(*revisions.start());
            watcher.mark(revisions);
        }
    }

    /// A revision up to which the watcher has taken all events. `None` while it may have unread events, or while the replica has
    /// not reached the revision before its start.
    #[must_use]
    pub fn progress(&self, id: WatchId) -> Option<Revision> {
        let watcher = self.all.get(&id)?;
        let (history, _) = self.latest.as_ref()?;
        let is_current = watcher.unread.is_none() && !self.starting.contains_key(&id);
        (is_current && watcher.from <= history.revision().next()).then(|| history.revision())
    }
}

impl Watcher {
    /// Adds `revisions` to the unread range, except for those before `from`. Returns whether anything is
    /// unread now.
    fn mark(&mut self, revisions: RangeInclusive<Revision>) -> bool {
        let first = self.from.max(*revisions.start());
        let last = *revisions.end();
        if first <= last {
            let unread = self.unread.take().unwrap_or(first..=last);
            self.unread = Some(first.min(*unread.start())..=last.max(*unread.end()));
        }
        self.unread.is_some()
    }
}

impl Unread {
    /// Whether the block that we are about to read is already sorted by key.
    #[must_use]
    pub const fn is_sorted(&self) -> bool {
        self.order.is_some()
    }

    /// Sorts the block that we are about to read by key, unless there is none or it is sorted already. If
    /// this returns `true`, call [`Watchers::share`].
    pub fn sort(&mut self) -> bool {
        let Some(block) = self.block.filter(|_| self.order.is_none()) else { return false };
        self.order = Some(self.history.sort(block));
        true
    }

    /// Reads the next page of events, which may be empty. Also returns the remaining revisions, to [put
    /// back](Watchers::put_back). After an error all of them remain, so the next read fails too and the
    /// watcher never skips a gap.
    pub fn read(
        self,
        keys: &KeyRange,
    ) -> (Result<EventPage, KeyspaceError>, Option<RangeInclusive<Revision>>) {
        let (first, last) = self.revisions.into_inner();
        let page = match self.block.zip(self.order) {
            Some((block, order)) => Ok(self.history.events_in(block, &order, keys, first, last)),
            None => self.history.events_until(keys, first, last),
        };
        match page {
            // We have read all unread revisions. The later ones in this copy have no events for these keys,
            // so move the cursor to the end of the copy.
            Ok(page) if page.next > last => {
                (Ok(EventPage { next: self.history.revision().next(), ..page }), None)
            }
            Ok(page) => {
                let left = page.next..=last;
                (Ok(page), Some(left))
            }
            Err(error) => (Err(error), Some(first..=last)),
        }
    }
}
