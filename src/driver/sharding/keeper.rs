//! Brings the host into line with the layout: its peers, its groups and the saved layout.
//!
//! All of this waits for the disk, so the keeper has a thread on either runtime. Each step can be repeated after a crash.

use core::time::Duration;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use super::replica::Replica;
use super::saved::Saved;
use super::shared::{Shared, View};
use super::{Objection, follow, leader, supervisor};
use crate::driver::monitor::block_for;
use crate::driver::service::{GroupError, Host};
use crate::driver::{NodeError, lock};
use crate::id::{GroupId, NodeId};
use crate::sharding::{Layout, MAP, ShardMap};

/// A layout with the same nodes and groups is saved at most this often.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Starts a stored group with the application's state machine.
pub(super) type Starter = Box<dyn Fn(&Host, GroupId) -> Result<Arc<dyn Replica>, GroupError> + Send>;

pub(super) struct Keeper {
    shared: Arc<Shared>,
    starter: Starter,
    directory: PathBuf,
    saved: Saved,
    saved_at: Instant,
    /// The nodes of the layout whose addresses the host has.
    peers: BTreeSet<NodeId>,
}

impl Keeper {
    /// Starts the stored groups. They need neither the map nor a current layout.
    pub(super) fn start(
        shared: Arc<Shared>,
        starter: Starter,
        directory: PathBuf,
        saved: Saved,
    ) -> Result<Self, GroupError> {
        let mut keeper =
            Self { shared, starter, directory, saved, saved_at: Instant::now(), peers: BTreeSet::new() };
        keeper.connect(&keeper.saved.layout.clone(), true);
        let host = &keeper.shared.host;
        if !keeper.saved.founders.is_empty() && !host.groups().contains(&MAP) {
            host.create_group(MAP, keeper.saved.founders.iter().copied())?;
        }
        host.groups().into_iter().try_for_each(|group| keeper.launch(group))?;
        Ok(keeper)
    }

    pub(super) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        loop {
            let (layout, is_invited, is_stopped) = shared.view.change(|view| {
                (Arc::clone(&view.layout), core::mem::take(&mut view.is_invited), view.is_stopped)
            });
            if is_stopped {
                return;
            }
            match self.reconcile(&layout, is_invited) {
                Ok(()) => {}
                // The host knows why.
                Err(Trouble::Group(GroupError::Stopped)) => return shared.stop(None),
                Err(Trouble::Group(error)) => return shared.stop(Some(NodeError::Halted(Arc::new(error)))),
                Err(Trouble::Node(error)) => return shared.stop(Some(error)),
            }
            let has_news = |view: &mut View| {
                (view.layout.epoch() > layout.epoch() || view.is_invited || view.is_stopped).then_some(())
            };
            block_for(SAVE_INTERVAL, shared.view.until(has_news));
        }
    }

    fn reconcile(&mut self, layout: &Layout, is_invited: bool) -> Result<(), Trouble> {
        let (shared, me) = (Arc::clone(&self.shared), self.shared.me);
        let disk = layout.node(me).map(|node| node.disk);
        // This directory has lost whatever the groups of its id have stored.
        if disk.is_some_and(|disk| disk != self.saved.disk) {
            shared.reject(Objection::IdInUse(me));
            return Ok(());
        }
        let was_member = self.saved.layout.node(me).is_some();
        self.connect(layout, false);
        self.save(layout)?;
        let stored = shared.host.groups();
        for &group in stored.iter().filter(|group| layout.is_retired(**group)) {
            let _stopped_after_the_guard = lock(&shared.replicas).remove(&group);
            shared.host.remove_group(group)?;
        }
        for (id, group) in
            layout.groups().filter(|(id, group)| group.members.contains(&me) && !stored.contains(id))
        {
            match shared.host.create_group(id, group.members.iter().copied()) {
                Ok(()) => self.launch(id)?,
                // A later layout has retired it.
                Err(GroupError::Removed(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if is_invited && !stored.contains(&MAP) {
            shared.host.join_group(MAP)?;
            self.launch(MAP)?;
        }
        match layout.is_removed(me) {
            true if was_member => shared.stop(None),
            true => shared.reject(Objection::IdInUse(me)),
            false => {}
        }
        Ok(())
    }

    /// At the start, an address of the setup is newer than a saved one.
    fn connect(&mut self, layout: &Layout, is_start: bool) {
        let (host, seeds) = (&self.shared.host, lock(&self.shared.contacts).seeds.clone());
        self.peers.extract_if(.., |node| layout.is_removed(*node)).for_each(|node| host.remove_peer(node));
        for (id, node) in layout.nodes().filter(|(id, _)| *id != self.shared.me) {
            let is_news = match is_start {
                true => !seeds.contains(&id),
                false => {
                    !self.peers.contains(&id)
                        || self.saved.layout.node(id).is_none_or(|old| old.address != node.address)
                }
            };
            // Without a thread for the peer, the next round tries again.
            if is_news && node.address.parse().is_ok_and(|address| host.set_peer(id, address).is_err()) {
                self.peers.remove(&id);
            } else {
                self.peers.insert(id);
            }
        }
    }

    fn save(&mut self, layout: &Layout) -> Result<(), Trouble> {
        let old = &self.saved.layout;
        let is_urgent = old.next_group() != layout.next_group() || !old.nodes().eq(layout.nodes());
        if is_urgent || (old.epoch() < layout.epoch() && self.saved_at.elapsed() >= SAVE_INTERVAL) {
            (self.saved.layout, self.saved_at) = (layout.clone(), Instant::now());
            self.saved.write(&self.directory).map_err(|error| Trouble::Node(NodeError::Store(error)))?;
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
    Node(NodeError),
}

impl From<GroupError> for Trouble {
    fn from(error: GroupError) -> Self {
        Self::Group(error)
    }
}
