//! Records which consumer groups recent log entries have deleted or given their first ready message. A node
//! uses this to wake the consumers of just those groups.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};

use crate::events::adapter::Changes;
use crate::raft::Index;

/// A bounded list of recently changed groups. It is only a hint for the local node, not replicated state: no
/// command reads it and snapshots omit it. It can differ between replicas, so `PartialEq` and `Hash` ignore
/// its content.
#[derive(Clone, Default)]
pub(super) struct Journal {
    /// The log entry being applied. It is `None` until the first entry, so that rebuilding the groups from a
    /// snapshot records no changes.
    entry: Option<Index>,
    /// The journal contains every change made after this log entry. Earlier changes were dropped or never
    /// seen.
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

    /// The groups that the log entries after `since` have changed. `None` if the journal does not reach back
    /// that far.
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
