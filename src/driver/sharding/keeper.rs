//! Carries out the chores that the [`Keeper`] decides on: adds and removes the host's peers and replicas, and
//! saves the layout.
//!
//! All of this blocks on the disk, so it runs on its own thread, even on tokio.

use core::time::Duration;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use super::replica::Replica;
use super::saved::LayoutFile;
use super::shared::{Shared, View};
use super::{follow, leader, supervisor};
use crate::driver::event_loop::error::{NodeError, StartError};
use crate::driver::runtime::monitor::block_for;
use crate::driver::runtime::{lock, reached};
use crate::driver::service::{GroupError, Host};
use crate::driver::store::StoreError;
use crate::id::GroupId;
use crate::internal::sharding::{Chore, Keeper};
use crate::sharding::{MAP, ShardMap};

/// The maximum time between two rounds of reconciliation. A new layout starts a round immediately.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often we read the file `layout` back to detect corruption. The store's own scrubber does not cover
/// this file.
const SCRUB_INTERVAL: Duration = Duration::from_secs(60);

/// Starts a stored group with the application's state machine.
pub(super) type Starter = Box<dyn Fn(&Host, GroupId) -> Result<Arc<dyn Replica>, GroupError> + Send>;

pub(super) struct Chores {
    pub(super) shared: Arc<Shared>,
    pub(super) starter: Starter,
    pub(super) file: LayoutFile,
    pub(super) keeper: Keeper,
}

impl Chores {
    /// Starts the stored groups.
    pub(super) fn start(&self) -> Result<(), StartError> {
        let chores = self.keeper.start(&self.shared.host.groups());
        chores.into_iter().try_for_each(|chore| self.perform(chore)).map_err(|trouble| match trouble {
            Trouble::Group(GroupError::Start(error)) => error,
            Trouble::Group(error) => io::Error::other(error).into(),
            Trouble::Store(error) => StartError::Store(error),
        })
    }

    /// Reconciles the node with each new layout. Blocks until the node stops.
    pub(super) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let mut scrubbed = shared.executor.now();
        let mut is_unsaved = false;
        while !shared.view.read(|view| view.is_stopped) {
            let is_invited = shared.view.change(|view| core::mem::take(&mut view.is_invited));
            let layout = shared.layout();
            let affiliation = shared.link.gate.lock().affiliation();
            let stored = shared.host.groups();
            let now = shared.executor.now();
            let mut chores =
                match self.keeper.reconcile(&layout, affiliation, &stored, is_invited, &shared.timing, now) {
                    Ok(chores) => chores,
                    Err(objection) => return shared.reject(objection),
                };
            if now.since(scrubbed) >= SCRUB_INTERVAL {
                scrubbed = now;
                is_unsaved = is_unsaved || self.is_file_damaged();
            }
            if core::mem::take(&mut is_unsaved) {
                Keeper::save_again(&mut chores);
            }
            match chores.into_iter().try_for_each(|chore| self.perform(chore)) {
                Ok(()) => {}
                // The host has stopped. Its own `join` reports the reason, so we record none.
                Err(Trouble::Group(GroupError::Stopped)) => return shared.stop(None),
                Err(Trouble::Group(error)) => return shared.stop(Some(NodeError::Halted(Arc::new(error)))),
                // The disk is full, so the save has failed. The old file is intact, and the next round will
                // produce the skipped chores again. Keep running, so that shards can move away and free
                // space.
                Err(Trouble::Store(StoreError::Io { cause, .. }))
                    if cause.downcast_ref().is_some_and(is_full) =>
                {
                    is_unsaved = true;
                }
                Err(Trouble::Store(error)) if error.lacks_descriptor() => is_unsaved = true,
                Err(Trouble::Store(error)) => return shared.stop(Some(NodeError::Store(error))),
            }
            self.prove_disk();
            let has_news = |view: &mut View| {
                (view.layout.epoch() > layout.epoch() || view.is_invited || view.is_stopped).then_some(())
            };
            block_for(INTERVAL, shared.view.until(has_news));
        }
    }

    /// Whether the file `layout` is corrupt or missing. The next start would fail on it, so the caller
    /// rewrites it from memory. A temporary failure to open the file does not count.
    fn is_file_damaged(&self) -> bool {
        let Err(error) = self.file.read() else { return false };
        if error.lacks_descriptor() || error.is_still_in_use() {
            return false;
        }
        event!(warn, "the layout is saved anew: {error}");
        self.shared.host.count_damage();
        true
    }

    /// Tests the disk with an fsync if that is due, and checks that the host's disk thread responds. If
    /// either hangs, so does this call, and `Checkup` notices that no success is being recorded.
    fn prove_disk(&self) {
        let Shared { checkup, executor, host, .. } = &*self.shared;
        if !lock(checkup).is_probe_due(executor.now()) {
            return;
        }
        let began = executor.now();
        // A "disk full" error still shows that the disk responds. Lack of space is handled separately, by the
        // disk budget.
        let has_answered = self.file.probe().err().is_none_or(|error| is_full(&error));
        let is_slow = executor.now().since(began) > host.config().raft.disk_timeout;
        if has_answered && host.with_store(|_| ()).wait().is_ok() {
            lock(checkup).on_synced(is_slow, executor.now());
        }
    }

    fn perform(&self, chore: Chore) -> Result<(), Trouble> {
        let shared = &self.shared;
        match chore {
            Chore::SetPeer(node, address) => {
                shared.set_peer(node, &address).map_err(|error| GroupError::Start(error.into()))?;
            }
            Chore::RemovePeer(node) => shared.host.remove_peer(node),
            Chore::Save => self.file.write(self.keeper.saved()).map_err(Trouble::Store)?,
            Chore::Delete(group) => {
                reached("sharding: a replica is deleted");
                let _stopped_after_the_guard = lock(&shared.replicas).remove(&group);
                shared.host.remove_group(group)?;
            }
            Chore::Create(group, voters) => match shared.host.create_group(group, voters) {
                // The host has already deleted this group because a later layout retired it, so there is
                // nothing to create. The map is never retired, so for it this is a real error, and the node
                // must not run without it.
                Err(GroupError::Removed(_)) if group != MAP => {}
                created => created.and_then(|()| self.launch(group))?,
            },
            Chore::JoinMap => shared.host.join_group(MAP).and_then(|()| self.launch(MAP))?,
            Chore::Start(group) => self.launch(group)?,
            Chore::Leave => shared.stop_gracefully(),
        }
        Ok(())
    }

    fn launch(&self, group: GroupId) -> Result<(), GroupError> {
        let shared = &self.shared;
        if group == MAP {
            let map = shared.host.start::<ShardMap>(MAP)?;
            *lock(&shared.map) = Some(map.clone());
            shared.executor.spawn(follow::mirror(Arc::clone(shared), map.clone()));
            shared.executor.spawn(supervisor::run(Arc::clone(shared), map));
        } else {
            let replica = (self.starter)(&shared.host, group)?;
            lock(&shared.replicas).insert(group, Arc::clone(&replica));
            shared.executor.spawn(leader::run(Arc::clone(shared), group, replica));
        }
        Ok(())
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

enum Trouble {
    Group(GroupError),
    Store(StoreError),
}

impl From<GroupError> for Trouble {
    fn from(error: GroupError) -> Self {
        Self::Group(error)
    }
}
