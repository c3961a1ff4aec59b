//! Chooses which node to ask, both for the keys of a group and for the map. A bad choice only delays a
//! request; safety does not depend on it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use super::rescue::{PLACEHOLDER, awaits_restore};
use super::{Moved, Timing};
use crate::id::{GroupId, NodeId};
use crate::sharding::Layout;

/// What this node knows about the health of the other nodes. All requests on this node share one instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Contacts {
    me: NodeId,
    /// The nodes that are listed in this node's configuration.
    seeds: BTreeSet<NodeId>,
    /// The nodes that are connected to us, as additional candidates while the map does not answer. Otherwise
    /// empty.
    peers: Vec<NodeId>,
    /// The leader of the map.
    leader: Option<NodeId>,
    silent: BTreeSet<NodeId>,
    /// The nodes whose link to this one has closed, for example because they have stopped.
    unreachable: BTreeSet<NodeId>,
    /// The silent node that we last asked for the map, so that silent nodes are tried in rotation.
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

    /// Records whether a call to `node` was answered or has timed out.
    pub fn on_call(&mut self, node: NodeId, has_answered: bool) {
        if has_answered {
            self.silent.remove(&node);
        } else {
            self.silent.insert(node);
        }
    }

    /// Records which members of `group` this node currently `reaches`. A closed connection reveals a stopped
    /// node long before a call to it would time out.
    pub fn on_links(&mut self, layout: &Layout, group: GroupId, reaches: impl Fn(NodeId) -> bool) {
        for &node in layout.group(group).into_iter().flat_map(|group| &group.members) {
            if reaches(node) {
                self.unreachable.remove(&node);
            } else {
                self.unreachable.insert(node);
            }
        }
    }

    /// Sets the connected nodes to try for the map. If we were away for long, every node in our layout may
    /// have been replaced. The new nodes know our address and connect to us, which is how we find them.
    pub fn set_peers(&mut self, peers: Vec<NodeId>) {
        self.peers = peers;
    }

    /// Whether a majority of the members of `group` are not silent and satisfy `is_able`.
    pub fn has_majority(&self, layout: &Layout, group: GroupId, is_able: impl Fn(NodeId) -> bool) -> bool {
        let counts = |node: &&NodeId| !self.silent.contains(node) && is_able(**node);
        layout
            .group(group)
            .is_some_and(|group| group.members.iter().filter(counts).count() > group.members.len() / 2)
    }

    /// Replaces our set of silent nodes with the list from the leader of the map, which knows whose
    /// heartbeats are missing.
    pub(super) fn set_silent(&mut self, nodes: &[NodeId]) {
        self.silent = nodes.iter().copied().filter(|node| *node != self.me).collect();
    }

    /// Forgets the node that we took for the leader of the map, and marks it as silent so that we ask it
    /// last. Returns that node.
    pub(super) fn distrust_leader(&mut self) -> Option<NodeId> {
        self.silent.extend(self.leader);
        self.leader.take()
    }

    /// The members of `group`, in the order in which to ask them. This node comes first, and silent or
    /// unreachable nodes come last. Among the others, the preferred leader is first.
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

    /// The node to which a client of `group` should be redirected. `None` if this node should serve it, or if
    /// the members are unknown. If our own replica `has_halted`, we name the next best member.
    pub fn redirect(&self, layout: &Layout, group: GroupId, has_halted: bool) -> Option<Moved> {
        let node = *self.members(layout, group).get(usize::from(has_halted)).filter(|it| **it != self.me)?;
        if node == PLACEHOLDER && awaits_restore(layout) {
            return None;
        }
        let label = layout.node(node).map(|node| node.label.to_string()).unwrap_or_default();
        Some(Moved { group, node, label, epoch: layout.epoch() })
    }

    /// The next node to ask for the map, or `None` if this round is over. `asked` has the nodes already tried
    /// in this round. We try every known node, because all the voters that we know may have been replaced.
    pub(super) fn next_for_map(&mut self, layout: &Layout, asked: &BTreeSet<NodeId>) -> Option<NodeId> {
        let known = self.leader.iter().chain(layout.voters()).chain(&self.seeds).copied();
        let known = known.chain(layout.nodes().map(|(id, _)| id)).chain(self.peers.iter().copied());
        let is_fresh = |node: &NodeId| !asked.contains(node) && !layout.is_removed(*node);
        if let Some(node) = known.filter(is_fresh).find(|node| !self.silent.contains(node)) {
            return Some(node);
        }
        // Asking a silent node probably costs a full timeout, so we try only one of them per round.
        if asked.iter().any(|node| self.silent.contains(node)) {
            return None;
        }
        let silent = self.silent.iter().copied().filter(is_fresh);
        self.last_silent = silent.min_by_key(|node| (Some(*node) <= self.last_silent, *node));
        self.last_silent
    }
}

/// Rotates one caller's attempts through the members of a group. We count the failures of each member instead
/// of keeping an index, because the order of preference can change between attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Turns {
    failures: BTreeMap<(GroupId, NodeId), u32>,
    last: Option<(GroupId, NodeId)>,
}

impl Turns {
    /// Chooses the member with the fewest failed attempts, and returns it with the timeout for the attempt.
    /// If our own replica `lags`, we prefer another member with equally few failures.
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

    /// Whether `next` has chosen a member and `end` has not been called since.
    pub(super) const fn is_open(&self) -> bool {
        self.last.is_some()
    }

    /// Records whether the chosen member has answered. If it has, we reset its failures to 0 and the counts
    /// of the other failed members to 1, so that it is preferred to them until it fails once.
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
