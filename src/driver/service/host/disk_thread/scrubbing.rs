//! The store of a host, as the scrubber sees it.

use crate::driver::event_loop::disk::{EntryName, Scrubbed};
use crate::driver::service::host::groups::Groups;
use crate::driver::store::wal_store::GroupStore;
use crate::driver::store::{ScrubStep, StoreError};
use crate::id::GroupId;
use crate::raft::{Cell, Entry};
use crate::replicated::{Operation, Request};

pub(super) struct HostStore<'a> {
    pub(super) store: &'a mut GroupStore,
    pub(super) groups: &'a Groups,
}

impl HostStore<'_> {
    /// Loads entries from `first` up to `upto`. Succeeds without any if the group has been removed.
    pub(super) fn load(
        &self,
        first: EntryName,
        upto: u64,
        max_bytes: usize,
        entries: &mut Vec<Entry<Operation>>,
    ) -> Result<(), StoreError> {
        let stored = first.group.and_then(|group| self.store.view::<Cell, _>(group));
        stored.map_or(Ok(()), |stored| stored.load(first.log, first.index..=upto, max_bytes, entries))
    }
}

impl Scrubbed for HostStore<'_> {
    fn scrub(&mut self) -> Result<Option<(ScrubStep, Option<GroupId>)>, StoreError> {
        self.store.scrub().map(Some)
    }

    fn check_files(&mut self, limit: usize) -> Result<Vec<(ScrubStep, Option<GroupId>)>, StoreError> {
        self.store.check_files(limit)
    }

    fn probe(&self, entry: EntryName) -> Result<(), StoreError> {
        self.load(entry, entry.index, usize::MAX, &mut Vec::new())
    }

    /// Only a running group can tolerate a corrupt entry, because it repairs its store from the state in its
    /// memory.
    fn tolerates(&self, entry: EntryName) -> bool {
        entry.group.and_then(|group| self.groups.get(group)).is_some()
    }

    fn report(&self, EntryName { group, log, index }: EntryName) {
        if let Some(running) = group.and_then(|group| self.groups.get(group)) {
            let _ = running.port.inbox.request(Request::Damaged { log, index });
        }
    }
}
