//! Works around wasted space in redb when small entries are appended to one log and the next log starts with
//! a large entry.
//!
//! All logs share one B-tree, ordered by log id and index. An entry appended to one log is inserted into the
//! page that holds the first key of the next log. If that page holds a large value, such as a snapshot chunk,
//! redb gives each new entry a page of its own.
//!
//! A *fence* prevents that. It is an empty value at index `u64::MAX` of the log, so new entries join the
//! fence's page instead. Fences are removed before the transaction commits, so they are not part of the
//! on-disk format.

use std::collections::{BTreeMap, BTreeSet};

use super::{Bounds, Entries, StoreError, io};
use crate::id::LogId;

/// The logs that have a fence.
#[derive(Default)]
pub(super) struct Fences(BTreeSet<LogId>);

impl Fences {
    /// Adds a fence to `log` if a later log has entries. Call this before inserting an entry into `log`.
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

    /// Removes the fences. Call this before the commit. We skip a log that has reached index `u64::MAX`,
    /// because a real entry has overwritten its fence.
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
