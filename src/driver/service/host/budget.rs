//! The disk budget of a host: the disk thread measures it, and passes each group its share.

use std::sync::Mutex;

use super::groups::Running;
use crate::driver::runtime::lock;
use crate::driver::store::wal_store::GroupStore;
use crate::id::GroupId;
use crate::internal::replicated::HostSpace;

/// Adjustments to the disk budget, set by an adapter that builds on a host, such as sharding.
#[derive(Clone, Copy, Default)]
pub(in crate::driver) struct BudgetRules {
    /// A limit for the size of the store, in addition to the size of the volume.
    pub(in crate::driver) max_bytes: Option<u64>,
    /// A small group that is exempt from the budget, because it must keep working while the others are full.
    pub(in crate::driver) exempt: Option<GroupId>,
}

pub(super) struct Budget {
    rules: BudgetRules,
    max_command_bytes: u64,
    /// The last measurement, and the number of groups then. `None` if no limit is known.
    pub(super) latest: Mutex<Option<(HostSpace, usize)>>,
}

impl Budget {
    pub(super) fn new(rules: BudgetRules, max_command_bytes: usize) -> Self {
        Self { rules, max_command_bytes: max_command_bytes as u64, latest: Mutex::default() }
    }

    /// Recomputes the budget. `free` is the free space of the volume, if it is known.
    pub(super) fn measure(&self, store: &mut GroupStore, free: Option<u64>) {
        let used = store.used_bytes();
        let allowed = self.rules.max_bytes.map(|max| max.saturating_sub(used));
        let free = free.into_iter().chain(allowed).min();
        let space =
            free.map(|free| HostSpace::new(used, free, store.unsaved_bytes(), self.max_command_bytes));
        store.set_short_of_room(space.is_some_and(|space| space.is_short()));
        *lock(&self.latest) = space.map(|space| (space, store.groups().count()));
    }

    /// Passes `group` its share of the budget, assuming that `writers` groups write concurrently.
    pub(super) fn grant(&self, group: GroupId, running: &Running, writers: usize) {
        let Some((space, groups)) = *lock(&self.latest) else { return };
        let is_exempt = self.rules.exempt == Some(group);
        let room = if is_exempt { u64::MAX } else { space.room_of_group(writers, self.max_command_bytes) };
        *lock(&running.share.allowance) = Some((room, space.trailing_bytes(groups), space.log_percent()));
    }
}
