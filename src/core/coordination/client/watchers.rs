//! The cursors of the watches at one replica.
//!
//! After entries were applied, the node [publishes](Watchers::publish) a copy of the replica's [`History`]. That marks the new
//! revisions at the watchers of the changed keys. Each watcher then reads its events from the copy. It has no queue, so a slow
//! watcher retains nothing. Watchers that are far behind [share](Watchers::share) an index of the copy.

mod compaction;

use alloc::collections::BTreeMap;
use core::ops::RangeInclusive;

use super::range_index::RangeIndex;
use crate::coordination::keyspace::{Block, EventPage, History, KeyOrder, KeyRange, KeyspaceError, Revision};
use crate::raft::Index;

/// A watcher of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub(super) u64);

/// The watchers of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Watchers {
    /// The latest copy, and an index that it contains. All its events are marked at their watchers.
    latest: Option<(History, Index)>,
    all: BTreeMap<WatchId, Watcher>,
    /// The watchers that wait for a copy with the index that was applied at their creation.
    starting: BTreeMap<WatchId, Index>,
    index: RangeIndex,
    /// The blocks that were sorted since the last compaction. A retained event is in at most one of each size.
    sorted: BTreeMap<Block, KeyOrder>,
    last_id: WatchId,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Watcher {
    keys: KeyRange,
    from: Revision,
    /// The revisions that may have unread events. Others have none, so their compaction does not end the watch.
    unread: Option<RangeInclusive<Revision>>,
}

/// Revisions that a watcher has taken. Reading them needs no access to the [`Watchers`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unread {
    history: History,
    revisions: RangeInclusive<Revision>,
    /// The block in which they begin, if they have many events.
    block: Option<Block>,
    order: Option<KeyOrder>,
}

impl Watchers {
    /// Adds a watcher, while the replica has `applied` this index.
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

    /// Whether there is no watcher, so that no copy is needed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Adopts a copy that contains the index `applied`, and returns the old one. Calls `wake` for the watchers that it concerns.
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
            // Events were compacted before this node saw them, so each watcher that has not passed the compaction ends.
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

        // No earlier copy has marked the events of a new watcher.
        for (id, index) in core::mem::take(&mut self.starting) {
            match self.all.get_mut(&id) {
                Some(watcher) if index <= applied => mark(id, watcher, watcher.from..=last),
                _ => _ = self.starting.insert(id, index),
            }
        }
        self.latest.replace((history, applied)).map(|(old, _)| old)
    }

    /// Gives up the copy if there is no watcher. It would grow old, and retain compacted events.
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

    /// Retains the result of [`Unread::sort`] for the other watchers.
    pub fn share(&mut self, unread: &Unread) {
        self.sorted.extend(unread.block.zip(unread.order.clone()));
    }

    /// Returns the revisions that [`Unread::read`] has left.
    pub fn put_back(&mut self, id: WatchId, revisions: RangeInclusive<Revision>) {
        if let Some(watcher) = self.all.get_mut(&id) {
            // The watcher may have passed a compaction during its read. That did not examine these revisions.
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
    /// Returns whether the watcher has unread revisions.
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
    /// Whether the next block of the history is sorted.
    #[must_use]
    pub const fn is_sorted(&self) -> bool {
        self.order.is_some()
    }

    /// Sorts the next block of the history, if this watcher is the first that needs it. After `true`, call [`Watchers::share`].
    pub fn sort(&mut self) -> bool {
        let Some(block) = self.block.filter(|_| self.order.is_none()) else { return false };
        self.order = Some(self.history.sort(block));
        true
    }

    /// The next page, which may be empty, and the revisions to [put back](Watchers::put_back). After an error all of them are left,
    /// so the watcher never continues behind a gap.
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
            // The later revisions of the copy have no event of these keys.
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
