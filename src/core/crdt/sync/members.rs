//! Explicit membership: the replicas that garbage collection waits for.

use alloc::collections::BTreeMap;

use super::recovery::MEMBERS;
use super::{AntiEntropy, Cell, Changes, Notice};
use crate::crdt::{DotStore, Refusal};
use crate::durable::Record;
use crate::id::{NodeId, RequestId};
use crate::machine::Context;

/// An operator's latest decision about a node. Of two decisions with the same version, the admission wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Membership {
    pub(super) version: u64,
    pub(super) is_member: bool,
}
crate::id::no_nodes_inside!(Membership);

impl<S: DotStore> AntiEntropy<S> {
    /// The members: the configured replicas and the admitted ones, without the retired ones.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + use<'_, S> {
        let admitted = self.decisions.iter().filter(|(_, decision)| decision.is_member);
        self.undecided().chain(admitted.map(|(node, _)| *node))
    }

    /// Whether no other node is a member.
    pub(super) fn is_alone(&self) -> bool {
        self.others().next().is_none()
    }

    /// Whether we are retired. The members then push no changes to us, so we ask for them in each interval.
    pub(super) fn must_poll(&self) -> bool {
        self.decisions.get(&self.me).is_some_and(|decision| !decision.is_member) && !self.is_alone()
    }

    fn undecided(&self) -> impl Iterator<Item = NodeId> + use<'_, S> {
        self.config.replicas.iter().copied().filter(|node| !self.decisions.contains_key(node))
    }

    /// Whether `node` is a member, or was one.
    pub(super) fn is_replica(&self, node: NodeId) -> bool {
        self.decisions.contains_key(&node) || self.config.replicas.contains(&node)
    }

    /// Whether we would stay within `max_replicas` if we added `nodes` to the replicas that we know,
    /// including the retired ones.
    pub(super) fn has_room_for<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> bool {
        let new = nodes.into_iter().filter(|node| !self.is_replica(**node)).count();
        new == 0 || new + self.undecided().count() + self.decisions.len() <= self.config.max_replicas
    }

    /// Admits or retires a node.
    pub(super) fn decide(
        &mut self,
        id: RequestId,
        node: NodeId,
        is_member: bool,
        cx: &mut impl Context<Self>,
    ) {
        let reason = if self.is_full() {
            Refusal::Full
        } else if !is_member && !self.is_replica(node) {
            Refusal::UnknownReplica
        } else if !self.has_room_for([&node]) {
            Refusal::TooManyReplicas
        } else {
            let version = self.decisions.get(&node).map_or(0, |last| last.version.saturating_add(1));
            self.join_decisions(&BTreeMap::from([(node, Membership { version, is_member })]), cx);
            self.note_news(self.me, None);
            return cx.notify(Notice::Changed { id });
        };
        // A refusal changes nothing, so it need not wait for an fsync.
        cx.notify_immediate(Notice::Refused { id, reason });
    }

    pub(super) fn join_decisions(
        &mut self,
        theirs: &BTreeMap<NodeId, Membership>,
        cx: &mut impl Context<Self>,
    ) {
        if !super::digest::has_newer(theirs, &self.decisions) {
            return;
        }
        for (node, decision) in theirs {
            let mine = self.decisions.entry(*node).or_insert(*decision);
            *mine = (*mine).max(*decision);
        }
        // The current round of garbage collection waits for the old set of members, and would miss a new one.
        // Abandon it.
        self.round = None;
        // Append an empty log entry, so that the cell write below counts against `max_unwritten`, and our
        // messages are held back until it is durable.
        self.record(Changes::None, cx);
        cx.persist(Record::Put { cell: MEMBERS, value: Cell::Members(self.decisions.clone()) });
        cx.notify(Notice::Members { members: self.members().collect() });
    }
}
