//! The groups that recent entries have made ready or deleted, so that a node wakes only their consumers.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};

use crate::events::client::Changes;
use crate::raft::Index;

/// A hint for the local node, and no part of the replicated state: no command reads it, snapshots lack it, and all journals
/// are equal.
#[derive(Clone, Default)]
pub(super) struct Journal {
    /// The entry that is being applied. `None` until the first one, so a snapshot records nothing.
    entry: Option<Index>,
    /// The journal has all changes after this entry.
    complete_after: Option<Index>,
    groups: VecDeque<(Index, Arc<str>)>,
}

impl Journal {
    pub(super) fn begin(&mut self, entry: Index) {
        self.entry = Some(entry);
        self.complete_after.get_or_insert(Index(entry.0.saturating_sub(1)));
    }

    pub(super) fn record(&mut self, group: &Arc<str>) {
        let Some(entry) = self.entry else { return };
        if self.groups.len() >= Changes::MAX_ITEMS {
            self.complete_after = self.groups.pop_front().map(|(entry, _)| entry);
        }
        self.groups.push_back((entry, Arc::clone(group)));
    }

    /// `None` if some of these changes are not in the journal.
    pub(super) fn after(&self, since: Index) -> Option<Vec<Arc<str>>> {
        self.complete_after.filter(|complete| *complete <= since)?;
        let recent = self.groups.iter().rev().take_while(|(entry, _)| *entry > since);
        Some(recent.map(|(_, group)| Arc::clone(group)).collect())
    }
}

impl PartialEq for Journal {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Journal {}

impl Hash for Journal {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").finish_non_exhaustive()
    }
}
