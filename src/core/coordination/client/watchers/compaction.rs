//! A compaction ends only the watches that have an unread event before it.
//!
//! The keys of the compacted events are still known: from the previous copy of the history, and from the trail of the new one. They are
//! unknown after a snapshot from the leader, or beyond the size of the trail. A watch whose cursor is that old ends too.

use alloc::collections::BTreeMap;

use super::{WatchId, Watchers};
use crate::coordination::keyspace::{History, Revision};

impl Watchers {
    /// Moves the watchers that have missed nothing to the compaction of `history`, which is the next copy. They share one scan.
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

    /// The first revision that may have an unread event, for each watcher that is older than the compaction.
    fn cursors(&self, history: &History, unmarked: Revision) -> impl Iterator<Item = (WatchId, Revision)> {
        let compacted_by = history.compacted_by;
        self.all.iter().filter_map(move |(id, watcher)| {
            let cursor = match (self.starting.get(id), &watcher.unread) {
                // As in etcd, no watch begins at a revision that is compacted already.
                (Some(created), _) if *created >= compacted_by => return None,
                (Some(_), _) => watcher.from,
                (None, Some(unread)) => *unread.start(),
                (None, None) => watcher.from.max(unmarked),
            };
            Some((*id, cursor))
        })
    }
}
