//! Which node to ask: for the keys of a group, and for the map. These choices affect only the delay of a request.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use super::rescue::{PLACEHOLDER, awaits_restore};
use super::{Moved, Timing};
use crate::id::{GroupId, NodeId};
use crate::sharding::Layout;

/// What one node knows about the health of the others. All of its callers share it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Contacts {
    me: NodeId,
    /// The nodes of the setup.
    seeds: BTreeSet<NodeId>,
    /// The connected nodes, while the map does not answer.
    peers: Vec<NodeId>,
    /// The leader of the map.
    leader: Option<NodeId>,
    silent: BTreeSet<NodeId>,
    /// The nodes whose link to this one has closed, for example because they have stopped.
    unreachable: BTreeSet<NodeId>,
    /// The silent node that was last asked for the map.
    last_silent: Option<NodeId>,
}

impl Contacts {
    pub fn new(me: NodeId, seeds: impl IntoIterator<Item = NodeId>) -> Self {
        let seeds = seeds.into_iter().collect();
        Self {
            me,
            seeds,
            peers: Vec::new(),
            leader: None,
            silent: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            last_silent: None,
        }
    }

    /// The last known leader of the map.
    pub const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// `node` has answered as the leader of the map, or another node has named it.
    pub const fn on_leader(&mut self, node: NodeId) {
        self.leader = Some(node);
    }

    /// A call to `node` has ended with an answer, or with a timeout.
    pub fn on_call(&mut self, node: NodeId, has_answered: bool) {
        if has_answered {
            self.silent.remove(&node);
        } else {
            self.silent.insert(node);
        }
    }

    /// Notes which members of `group` this node `reaches` now. A closed link is known long before a call times out.
    pub fn on_links(&mut self, layout: &Layout, group: GroupId, reaches: impl Fn(NodeId) -> bool) {
        for &node in layout.group(group).into_iter().flat_map(|group| &group.members) {
            if reaches(node) {
                self.unreachable.remove(&node);
            } else {
                self.unreachable.insert(node);
            }
        }
    }

    /// All nodes of this node's layout may have been replaced. Their successors know its address, and connect to it.
    pub fn set_peers(&mut self, peers: Vec<NodeId>) {
        self.peers = peers;
    }

    /// Whether a majority of `group` is not silent, and `is_able`.
    pub fn has_majority(&self, layout: &Layout, group: GroupId, is_able: impl Fn(NodeId) -> bool) -> bool {
        let counts = |node: &&NodeId| !self.silent.contains(node) && is_able(**node);
        layout
            .group(group)
            .is_some_and(|group| group.members.iter().filter(counts).count() > group.members.len() / 2)
    }

    /// The leader of the map has listed the nodes whose heartbeats are missing.
    pub(super) fn set_silent(&mut self, nodes: &[NodeId]) {
        self.silent = nodes.iter().copied().filter(|node| *node != self.me).collect();
    }

    /// Puts the supposed leader of the map last, and returns it.
    pub(super) fn distrust_leader(&mut self) -> Option<NodeId> {
        self.silent.extend(self.leader);
        self.leader.take()
    }

    /// The members of `group` in the order in which to ask them: this node, the preferred leader, and silent or unreachable ones last.
    pub fn members(&self, layout: &Layout, group: GroupId) -> Vec<NodeId> {
        let Some(group) = layout.group(group) else { return Vec::new() };
        let mut members = group.members.clone();
        members.sort_by_key(|node| {
            (
                *node != self.me,
                self.unreachable.contains(node),
                self.silent.contains(node),
                *node != group.leader,
            )
        });
        members
    }

    /// Where to redirect a client. `None` if this node should serve it, or the members are unknown. If this node's replica
    /// `has_halted`, the next member is named.
    pub fn redirect(&self, layout: &Layout, group: GroupId, has_halted: bool) -> Option<Moved> {
        let node = *self.members(layout, group).get(usize::from(has_halted)).filter(|it| **it != self.me)?;
        if node == PLACEHOLDER && awaits_restore(layout) {
            return None;
        }
        let label = layout.node(node).map(|node| node.label.to_string()).unwrap_or_default();
        Some(Moved { group, node, label, epoch: layout.epoch() })
    }

    /// The next node to ask for the map, after those that were `asked` in this round. All voters may have changed, so each known
    /// node has its turn.
    pub(super) fn next_for_map(&mut self, layout: &Layout, asked: &BTreeSet<NodeId>) -> Option<NodeId> {
        let known = self.leader.iter().chain(layout.voters()).chain(&self.seeds).copied();
        let known = known.chain(layout.nodes().map(|(id, _)| id)).chain(self.peers.iter().copied());
        let is_fresh = |node: &NodeId| !asked.contains(node) && !layout.is_removed(*node);
        if let Some(node) = known.filter(is_fresh).find(|node| !self.silent.contains(node)) {
            return Some(node);
        }
        // A silent node costs a timeout, so a round includes only one of them.
        if asked.iter().any(|node| self.silent.contains(node)) {
            return None;
        }
        let silent = self.silent.iter().copied().filter(is_fresh);
        self.last_silent = silent.min_by_key(|node| (Some(*node) <= self.last_silent, *node));
        self.last_silent
    }
}

/// The failed attempts of one caller. They are counted for each member, since the order of preference changes between attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Turns {
    failures: BTreeMap<(GroupId, NodeId), u32>,
    last: Option<(GroupId, NodeId)>,
}

impl Turns {
    /// The member that has failed least, and the timeout for it. If this node's replica `lags`, an equal member is preferred.
    pub fn next(
        &mut self,
        contacts: &Contacts,
        layout: &Layout,
        group: GroupId,
        lags: bool,
        timing: &Timing,
    ) -> Option<(NodeId, Duration)> {
        let failures = |node| self.failures.get(&(group, node)).copied().unwrap_or(0);
        let members = contacts.members(layout, group).into_iter();
        let node = members.min_by_key(|node| (failures(*node), lags && *node == contacts.me));
        let next = node.map(|node| (node, timing.attempt_timeout(failures(node))));
        self.last = node.map(|node| (group, node));
        next
    }

    /// Whether a member was chosen whose attempt has not ended.
    pub(super) const fn is_open(&self) -> bool {
        self.last.is_some()
    }

    /// Records whether the last member has answered. If so, it stays the first choice until it fails once.
    pub(super) fn end(&mut self, has_answered: bool) {
        match self.last.take() {
            Some(last) if has_answered => {
                self.failures.remove(&last);
                self.failures.values_mut().for_each(|failures| *failures = 1);
            }
            Some(last) => *self.failures.entry(last).or_default() += 1,
            None => {}
        }
    }
}
