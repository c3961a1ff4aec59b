//! Lets the small entries at the end of a log share pages, although the next log begins with a large one.
//!
//! All logs are in one B-tree. A new last key of a log belongs to the page of the next key, which may hold a chunk of a
//! snapshot. The database then gives each new entry a page of its own. A *fence* is an empty value at the highest index of the
//! log: new entries join its page instead. It exists only inside a transaction, so it is no part of the format.

use std::collections::{BTreeMap, BTreeSet};

use super::{Bounds, Entries, StoreError, io};
use crate::id::LogId;

/// The logs that have a fence.
#[derive(Default)]
pub(super) struct Fences(BTreeSet<LogId>);

impl Fences {
    /// Call this before an entry is inserted into `log`.
    pub(super) fn insert(
        &mut self,
        entries: &mut Entries<'_>,
        logs: &BTreeMap<LogId, Bounds>,
        log: LogId,
    ) -> Result<(), StoreError> {
        if logs.iter().any(|(other, bounds)| *other > log && bounds.length > 0) && self.0.insert(log) {
            entries.insert((log.0, u64::MAX), &[][..]).map_err(|error| io("appending", error))?;
        }
        Ok(())
    }

    /// Call this before the commit. In an exhausted log, the last entry has replaced the fence.
    pub(super) fn remove(
        self,
        entries: &mut Entries<'_>,
        logs: &BTreeMap<LogId, Bounds>,
    ) -> Result<(), StoreError> {
        for log in self.0.iter().filter(|log| logs.get(log).is_some_and(|bounds| bounds.end().is_some())) {
            entries.remove((log.0, u64::MAX)).map_err(|error| io("appending", error))?;
        }
        Ok(())
    }
}
