//! The keeper: decides which replicas a node creates and deletes, who its peers are, and when it saves the layout.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Objection, Profile, Saved, Timing};
use crate::id::{GroupId, NodeId};
use crate::sharding::gate::Affiliation;
use crate::sharding::{Layout, MAP};
use crate::time::Time;

/// Brings a node into line with the layout. It returns chores, which the node does in order. Each can be repeated after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Keeper {
    me: NodeId,
    /// The nodes of the setup, and their addresses.
    seeds: BTreeMap<NodeId, Arc<str>>,
    saved: Saved,
    /// The peers that have left the layout, and when.
    left: BTreeMap<NodeId, Time>,
}

/// One thing that a node must do. If it fails, the node stops.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Chore {
    /// Connect to this node at this address.
    SetPeer(NodeId, Arc<str>),
    RemovePeer(NodeId),
    /// Write [`Keeper::saved`] durably.
    Save,
    /// Stop the replica, and delete its data.
    Delete(GroupId),
    /// Create a replica with these first voters, and start it.
    Create(GroupId, Vec<NodeId>),
    /// Create a replica of the map that waits to be added, and start it.
    JoinMap,
    /// Start a stored replica.
    Start(GroupId),
    /// Stop the node gracefully: it has left the cluster.
    Leave,
}

impl Keeper {
    pub fn new(profile: &Profile, saved: Saved) -> Self {
        Self { me: profile.id, seeds: profile.seeds.clone(), saved, left: BTreeMap::new() }
    }

    /// The content of the layout file, once the chores are done.
    pub const fn saved(&self) -> &Saved {
        &self.saved
    }

    /// The chores of a start with these `stored` groups. They need neither the map nor a current layout.
    pub fn start(&self, stored: &[GroupId]) -> Vec<Chore> {
        let saved = &self.saved;
        let mut chores = Vec::new();
        // An address of the setup is newer than a saved one, unless a layout has replaced it.
        for (id, node) in saved.layout.nodes() {
            if self.seeds.get(&id).is_none_or(|seed| saved.outdated.get(&id) == Some(seed)) {
                chores.push(Chore::SetPeer(id, Arc::clone(&node.address)));
            }
        }
        if !saved.founders.is_empty() && !stored.contains(&MAP) {
            chores.push(Chore::Create(MAP, saved.founders.clone()));
        }
        chores.extend(stored.iter().copied().map(Chore::Start));
        chores
    }

    /// The chores for a committed `layout`. The node `is_invited` if it should create a replica of the map.
    ///
    /// # Errors
    /// The node must stop, and leave its store as it is.
    pub fn reconcile(
        &mut self,
        layout: &Layout,
        affiliation: Affiliation,
        stored: &[GroupId],
        is_invited: bool,
        timing: &Timing,
        now: Time,
    ) -> Result<Vec<Chore>, Objection> {
        self.check_disk(layout)?;
        let mut chores = self.new_peers(layout);
        chores.extend(self.departed_peers(layout, timing, now));
        // The layout is saved first. After a crash, the node then knows of each replica that it has created.
        if self.saved.update(layout, affiliation) {
            chores.push(Chore::Save);
        }
        // A group that the layout lacks is not always retired: the map itself is in no layout.
        let retired = stored.iter().copied().filter(|group| layout.is_retired(*group));
        chores.extend(retired.map(Chore::Delete));
        for (id, group) in layout.groups() {
            if group.members.contains(&self.me) && !stored.contains(&id) {
                chores.push(Chore::Create(id, group.members.clone()));
            }
        }
        if is_invited && !stored.contains(&MAP) {
            chores.push(Chore::JoinMap);
        }
        if layout.is_removed(self.me) {
            chores.push(Chore::Leave);
        }
        Ok(chores)
    }

    /// Checks that the layout means this directory by the id of this node.
    fn check_disk(&self, layout: &Layout) -> Result<(), Objection> {
        let old = &self.saved.layout;
        // This directory has lost whatever the groups of its id have stored.
        let has_other_disk = layout.node(self.me).is_some_and(|node| node.disk != self.saved.disk);
        // Only a node that has a layout with itself can tell that it is the one that was removed.
        let was_never_member = !old.is_removed(self.me) && old.node(self.me).is_none();
        if has_other_disk || (layout.is_removed(self.me) && was_never_member) {
            return Err(Objection::IdInUse(self.me));
        }
        Ok(())
    }

    /// Adopts the addresses that are news to the saved layout.
    fn new_peers(&mut self, layout: &Layout) -> Vec<Chore> {
        let mut chores = Vec::new();
        for (id, node) in layout.nodes() {
            let seed = self.seeds.get(&id);
            let known = self.saved.layout.node(id).map(|old| &old.address).or(seed);
            if known != Some(&node.address) {
                chores.push(Chore::SetPeer(id, Arc::clone(&node.address)));
                self.saved.outdated.remove(&id);
                self.saved.outdated.extend(seed.filter(|it| **it != node.address).map(|it| (id, it.clone())));
            }
        }
        chores
    }

    /// A node that has left still finishes its requests. So it remains a peer for two request timeouts.
    fn departed_peers(&mut self, layout: &Layout, timing: &Timing, now: Time) -> Vec<Chore> {
        // The log of the map names its former members to the host, also those that left before this node joined.
        for (id, ()) in layout.removed.iter() {
            self.left.entry(*id).or_insert(now);
        }
        let mut chores = Vec::new();
        self.left.retain(|id, since| {
            let is_gone = now.since(*since) / 2 > timing.request_timeout;
            chores.extend(is_gone.then_some(Chore::RemovePeer(*id)));
            !is_gone
        });
        chores
    }
}
