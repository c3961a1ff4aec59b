//! The keeper: decides which replicas a node creates and deletes, who its peers are, and when it saves the layout.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Objection, Profile, Saved, Timing};
use crate::id::{GroupId, NodeId};
use crate::sharding::gate::Affiliation;
use crate::sharding::{Layout, MAP};
use crate::time::Time;

/// Reconciles a node with the layout. It returns `Chore`s, which the driver carries out in order. Each chore
/// is safe to repeat after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Keeper {
    me: NodeId,
    /// The nodes that are listed in this node's configuration, with their addresses.
    seeds: BTreeMap<NodeId, Arc<str>>,
    saved: Saved,
    /// The nodes that were removed from the layout, and when we noticed that.
    left: BTreeMap<NodeId, Time>,
}

/// An action for the driver. If it fails, the node stops. The exception is a `Save` that fails for lack of
/// disk space or file descriptors, which is retried.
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

    /// What the file `layout` should contain. `Chore::Save` writes this.
    pub const fn saved(&self) -> &Saved {
        &self.saved
    }

    /// The chores for starting a node whose store holds the `stored` groups. They use only the saved layout,
    /// so the node can start while the map is down.
    pub fn start(&self, stored: &[GroupId]) -> Vec<Chore> {
        let saved = &self.saved;
        let mut chores = Vec::new();
        // A configured address takes precedence over the saved layout's, because the operator may have
        // changed it. The exception is a configured address that a layout has already superseded
        // (`outdated`).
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
        // Save the layout before we create or delete replicas. After a crash, the saved layout then knows
        // every replica that we have created.
        if self.saved.update(layout, affiliation) {
            chores.push(Chore::Save);
        }
        // Delete only the groups that the layout shows as retired. Being absent from the layout is not
        // enough: the map's own group, for example, is never listed.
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

    /// Adds a `Save` to `chores`, because the previous save has failed or the file was found corrupt.
    ///
    /// The save goes before the chores for replicas, as in `reconcile`. It goes after the chores for peers,
    /// because a failed save skips the remaining chores, and no later round would produce those again.
    pub fn save_again(chores: &mut Vec<Chore>) {
        if !chores.contains(&Chore::Save) {
            let peers = chores
                .iter()
                .take_while(|it| matches!(it, Chore::SetPeer(..) | Chore::RemovePeer(_)))
                .count();
            chores.insert(peers, Chore::Save);
        }
    }

    /// Checks that our node id, as the layout knows it, belongs to this data directory and not to an earlier
    /// one.
    fn check_disk(&self, layout: &Layout) -> Result<(), Objection> {
        let old = &self.saved.layout;
        // If the layout has another disk id for us, this directory lacks the votes and logs that were stored
        // under our node id. Creating those replicas again would break Raft's guarantees.
        let has_other_disk = layout.node(self.me).is_some_and(|node| node.disk != self.saved.disk);
        // If our id was removed but our saved layout never listed it, the removed node was a different one,
        // and we are reusing its id.
        let was_never_member = !old.is_removed(self.me) && old.node(self.me).is_none();
        if has_other_disk || (layout.is_removed(self.me) && was_never_member) {
            return Err(Objection::IdInUse(self.me));
        }
        Ok(())
    }

    /// Returns a `SetPeer` for each node whose address in `layout` differs from the one that we know. If that
    /// supersedes a configured address, we remember this in `outdated` for the next start.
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

    /// Returns a `RemovePeer` for each node that was removed at least two request timeouts ago. We wait that
    /// long because a removed node still finishes its pending requests.
    fn departed_peers(&mut self, layout: &Layout, timing: &Timing, now: Time) -> Vec<Chore> {
        // Go through all removed nodes, not only those that we have seen leave. Replaying the map's log makes
        // the host add its former members as peers, even those that left before we joined.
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
