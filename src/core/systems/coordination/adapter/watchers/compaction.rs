//! Lets a watch survive a compaction, unless the compaction has removed an event that the watch has not read.
//!
//! To decide that, we need the keys of the compacted events. We get them from the previous copy of the
//! history, and from the trail of the new one (see `history/trail.rs`). They are unknown if the replica has
//! installed a snapshot from the leader, or if the trail has overflowed. A watch whose cursor is in such a
//! stretch fails too.

use alloc::collections::BTreeMap;

use super::{WatchId, Watchers};
use crate::coordination::keyspace::{History, Revision};

impl Watchers {
    /// Moves each watcher that has no unread event among the compacted ones forward to the oldest revision of
    /// `history`, the copy that is about to be published. One scan of the compacted events serves all
    /// watchers.
    pub(super) fn pass_compaction(&mut self, history: &History) {
        let compacted = history.oldest();
        let old = self.latest.as_ref().map(|(old, _)| old);
        let unmarked = old.map_or(Revision(0), |old| old.revision().next());
        let known_from = match old {
            Some(old) if history.known_from() <= unmarked => old.oldest(),
            _ => history.known_from(),
        };
        let mut behind: BTreeMap<_, _> = self
            .cursors(history, unmarked)
            .filter(|(_, cursor)| (known_from..compacted).contains(cursor))
            .collect();
        let Some(&first) = behind.values().min() else { return };

        let marked = old.into_iter().flat_map(|old| old.changes_since(first));
        for (revision, key) in marked.chain(history.changes_since(first.max(unmarked))) {
            if revision >= compacted || behind.is_empty() {
                break;
            }
            for id in self.index.candidates(key) {
                let is_unread = behind.get(&id).is_some_and(|cursor| *cursor <= revision);
                if is_unread && self.all.get(&id).is_some_and(|watcher| watcher.keys.contains(key)) {
                    behind.remove(&id);
                }
            }
        }

        for id in behind.into_keys() {
            let Some(watcher) = self.all.get_mut(&id) else { continue };
            watcher.from = watcher.from.max(compacted);
            if let Some(unread) = watcher.unread.take() {
                watcher.mark(unread);
            }
        }
    }

    /// For each watcher, the first revision that may have an event which it has not read. `unmarked` is the
    /// first revision that no published copy has covered.
    fn cursors(&self, history: &History, unmarked: Revision) -> impl Iterator<Item = (WatchId, Revision)> {
        let compacted_by = history.compacted_by;
        self.all.iter().filter_map(move |(id, watcher)| {
            let cursor = match (self.starting.get(id), &watcher.unread) {
                // The watcher was created after the compaction had been applied. As in etcd, it cannot start
                // at a compacted revision, so we do not move it forward.
                (Some(created), _) if *created >= compacted_by => return None,
                (Some(_), _) => watcher.from,
                (None, Some(unread)) => *unread.start(),
                (None, None) => watcher.from.max(unmarked),
            };
            Some((*id, cursor))
        })
    }
}
