//! The catalog: the index of each live group, and tombstones for the removed groups. Its serialised form is
//! part of format 4.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::index::{Change, Index, Span};
use super::{Format, PLAIN};
use crate::id::GroupId;

/// Invariant: no group is both live and removed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Catalog {
    pub(super) groups: BTreeMap<GroupId, Index>,
    /// The tombstones, stored as ranges of consecutive removed group ids: maps the first id of each range to
    /// its last.
    pub(super) removed: BTreeMap<GroupId, GroupId>,
}

impl Catalog {
    /// The catalog of a node with a single machine, whose `index` is stored as the group `PLAIN`.
    pub(super) fn plain(index: Index) -> Self {
        Self { groups: [(PLAIN, index)].into(), removed: BTreeMap::new() }
    }

    pub(super) fn checkpoint(&self, format: Format) -> Change {
        match format {
            Format::Plain => Change::Checkpoint(self.groups.get(&PLAIN).cloned().unwrap_or_default()),
            Format::Host => Change::Catalog(self.clone()),
        }
    }

    pub(super) fn is_removed(&self, group: GroupId) -> bool {
        self.removed.range(..=group).next_back().is_some_and(|(_, last)| group <= *last)
    }

    pub(super) fn remove(&mut self, group: GroupId) {
        if self.is_removed(group) {
            return;
        }
        self.groups.remove(&group);
        let after = group.0.checked_add(1).and_then(|next| self.removed.remove(&GroupId(next)));
        let before = self.removed.range(..group).next_back().filter(|(_, last)| last.0 + 1 == group.0);
        self.removed.insert(before.map_or(group, |(first, _)| *first), after.unwrap_or(group));
    }

    /// Applies the changes of a frame. `None` if they contradict the catalog or the format.
    pub(super) fn replay(&mut self, changes: Vec<Change>, format: Format, extent_bytes: u64) -> Option<()> {
        let mut selected = (format == Format::Plain).then_some(PLAIN);
        for change in changes {
            match (format, change) {
                (Format::Plain, Change::Checkpoint(index)) => *self = Self::plain(index),
                (Format::Host, Change::Catalog(catalog)) => *self = catalog,
                (Format::Host, Change::Select(group)) => selected = Some(group),
                (Format::Host, Change::Create(group)) => {
                    if self.is_removed(group) || self.groups.insert(group, Index::default()).is_some() {
                        return None;
                    }
                    selected = Some(group);
                }
                (Format::Host, Change::Delete(group)) => self.remove(group),
                (_, Change::Checkpoint(_) | Change::Catalog(_)) => return None,
                (_, Change::Select(_) | Change::Create(_) | Change::Delete(_)) => return None,
                (_, change) => {
                    let index = self.groups.get_mut(&selected?)?;
                    index.apply(&change, format.growth_bytes(extent_bytes)).ok()?;
                }
            }
        }
        Some(())
    }

    /// The byte ranges on disk of all live values.
    pub(super) fn spans(&self) -> impl Iterator<Item = Span> {
        self.groups.values().flat_map(Index::spans)
    }

    pub(super) fn is_valid(&self) -> bool {
        let mut pairs = self.removed.values().zip(self.removed.keys().skip(1));
        self.groups.iter().all(|(group, index)| index.is_valid() && !self.is_removed(*group))
            && self.removed.iter().all(|(first, last)| first <= last)
            && pairs.all(|(last, next)| last < next)
    }
}
