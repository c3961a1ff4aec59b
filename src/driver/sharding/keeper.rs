//! Does the chores of the [`Keeper`]: it changes the peers and the groups of the host, and saves the layout.
//!
//! All of this waits for the disk, so it has a thread on either runtime.

use core::time::Duration;
use std::io::ErrorKind;
use std::sync::Arc;

use super::replica::Replica;
use super::saved::LayoutFile;
use super::shared::{Shared, View};
use super::{follow, leader, supervisor};
use crate::driver::monitor::block_for;
use crate::driver::runtime::reached;
use crate::driver::service::{GroupError, Host};
use crate::driver::{NodeError, StartError, StoreError, lock};
use crate::id::GroupId;
use crate::internal::sharding::{Chore, Keeper};
use crate::sharding::{MAP, ShardMap};

/// The longest time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);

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
            Trouble::Group(error) => std::io::Error::other(error).into(),
            Trouble::Store(error) => StartError::Store(error),
        })
    }

    /// Blocks until the node stops.
    pub(super) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        while !shared.view.read(|view| view.is_stopped) {
            let is_invited = shared.view.change(|view| core::mem::take(&mut view.is_invited));
            let layout = shared.layout();
            let affiliation = shared.link.border.gate().affiliation();
            let stored = shared.host.groups();
            let now = shared.executor.now();
            let chores =
                match self.keeper.reconcile(&layout, affiliation, &stored, is_invited, &shared.timing, now) {
                    Ok(chores) => chores,
                    Err(objection) => return shared.reject(objection),
                };
            match chores.into_iter().try_for_each(|chore| self.perform(chore)) {
                Ok(()) => {}
                // The host knows why.
                Err(Trouble::Group(GroupError::Stopped)) => return shared.stop(None),
                Err(Trouble::Group(error)) => return shared.stop(Some(NodeError::Halted(Arc::new(error)))),
                Err(Trouble::Store(error)) => return shared.stop(Some(NodeError::Store(error))),
            }
            self.prove_disk();
            let has_news = |view: &mut View| {
                (view.layout.epoch() > layout.epoch() || view.is_invited || view.is_stopped).then_some(())
            };
            block_for(INTERVAL, shared.view.until(has_news));
        }
    }

    /// Blocks for as long as the disk, or the disk thread of the host, hangs.
    fn prove_disk(&self) {
        let Shared { checkup, executor, host, .. } = &*self.shared;
        if !lock(checkup).is_probe_due(executor.now()) {
            return;
        }
        // A full disk has answered. The budget deals with it.
        let failure = self.file.probe().err().map(|error| error.kind());
        let has_answered = matches!(failure, None | Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded));
        if has_answered && host.with_store(|_| ()).is_ok() {
            lock(checkup).on_synced(executor.now());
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
                // A later layout has retired it. No layout retires the map, so a node without it must not run.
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

enum Trouble {
    Group(GroupError),
    Store(StoreError),
}

impl From<GroupError> for Trouble {
    fn from(error: GroupError) -> Self {
        Self::Group(error)
    }
}
