//! Pruning: a node removes its earlier epochs from the causal context.
//!
//! A node *closes* its earlier epochs once their events are stable. It sums their entries in each counter, and forgets each epoch that
//! has no entry left. This begins a new *generation* of the node. Only a node itself prunes its epochs, so prunings need no consensus, and
//! the changes of an absent node remain recognisable however long it is away.
//!
//! A forgotten event would look new. So replicas exchange deltas and patches only if their generations are equal. Otherwise they merge
//! complete states, and for the epochs of each node, the side with its later generation decides.
//!
//! **Why replicas converge.** A replica that enters other generations creates an event without a delta, which stands for its whole state
//! at that moment. Others get this event only with a patch. So among replicas with equal generations, the state is again a
//! function of the events. This argument needs neither stability nor intact disks.

use alloc::collections::{BTreeMap, BTreeSet};

use super::{AntiEntropy, Changes, Notice};
use crate::clock::{Actor, CausalContext, Epoch};
use crate::crdt::{Change, Crdt, Delta, DotStore, Scope};
use crate::id::NodeId;
use crate::machine::Context;

/// Names one pruning of a node. A later one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Generation {
    number: u64,
    /// A node that was restored from a backup can use a number again. More of its events are stable the second time.
    stable_events: u64,
    author: Epoch,
}

impl Generation {
    /// How often the node has pruned.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }
}

/// The latest pruning of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(in crate::crdt) struct Pruning {
    generation: Generation,
    /// The epochs that had ended, without those that earlier prunings had forgotten.
    closed: BTreeSet<Epoch>,
}
crate::id::no_nodes_inside!(Generation, Pruning);

/// A complete state, with the latest pruning of each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(bound(deserialize = "S: DotStore + serde::Deserialize<'de>")))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Snapshot<S> {
    pub(in crate::crdt) state: Crdt<S>,
    pub(in crate::crdt) prunings: BTreeMap<NodeId, Pruning>,
}

impl<S: DotStore> Snapshot<S> {
    pub(super) fn generations(&self) -> impl Iterator<Item = (NodeId, Generation)> + use<'_, S> {
        self.prunings.iter().map(|(node, pruning)| (*node, pruning.generation))
    }

    fn generation(&self, node: NodeId) -> Option<Generation> {
        self.prunings.get(&node).map(|pruning| pruning.generation)
    }

    fn next_number(&self, node: NodeId) -> u64 {
        self.generation(node).map_or(1, |generation| generation.number.saturating_add(1))
    }

    fn is_closed(&self, actor: Actor) -> bool {
        self.prunings.get(&actor.node).is_some_and(|pruning| pruning.closed.contains(&actor.epoch))
    }

    /// Whether `newer` has pruned epochs of `node` that this state may have, and no longer lists them.
    fn is_outdated(&self, newer: &Self, node: NodeId) -> bool {
        newer.generation(node).is_some_and(|generation| generation.number > self.next_number(node))
    }

    /// Whether the run `me` has an event, and so many earlier runs of its node are not closed.
    pub(super) fn is_pruning_due(&self, me: Actor, epochs: usize) -> bool {
        let seen = self.state.seen();
        let open = seen.runs().iter().filter(|run| run.actor.node == me.node && !self.is_closed(run.actor));
        seen.last(me) > 0 && open.count() > epochs
    }

    /// Closes the epochs before the run `me`. Returns false, and changes nothing, if they are not stable.
    pub(super) fn prune(&mut self, me: Actor, stable: &CausalContext) -> bool {
        let ended = self.state.seen().of_actors(|actor| actor.node == me.node && actor != me);
        // An event of this run proves that the digests are not older than the run, which may have begun from a backup.
        if stable.last(me) == 0 || !stable.is_superset(&ended) {
            return false;
        }
        self.state.store.sum_entries(&ended);
        let live = self.state.live();
        self.state.forget(ended.of_actors(|actor| live.last(actor) == 0));
        let stable_events = stable.of_actors(|actor| actor.node == me.node).len();
        let generation = Generation { number: self.next_number(me.node), stable_events, author: me.epoch };
        let closed = ended.runs().iter().map(|run| run.actor.epoch).collect();
        self.prunings.insert(me.node, Pruning { generation, closed });
        true
    }

    /// Forgets what the later prunings of `other` have removed or changed. No pruning has closed the present run `me`.
    fn adopt_prunings(&mut self, other: &Self, me: Actor) {
        let is_behind = |actor: Actor| self.generation(actor.node) < other.generation(actor.node);
        let unknown = self.state.seen().difference(other.state.seen()).of_actors(is_behind);
        let mut obsolete = self.state.seen().of_actors(|actor| {
            let has_ended = other.is_closed(actor) || self.is_outdated(other, actor.node);
            has_ended && actor != me && unknown.last(actor) > 0
        });
        // An entry that both have may be a sum there. The merge inserts it again.
        obsolete.union(&self.state.live().of_actors(is_behind).intersection(&other.state.live()));
        self.state.forget(obsolete);
        for (node, pruning) in &other.prunings {
            if self.generation(*node) < Some(pruning.generation) {
                self.prunings.insert(*node, pruning.clone());
            }
        }
    }
}

impl<S: DotStore> AntiEntropy<S> {
    /// Merges the state of another replica, if it has a later generation of some node.
    pub(super) fn join_snapshot(&mut self, mut theirs: Snapshot<S>, cx: &mut impl Context<Self>) {
        let is_newer = theirs.generations().any(|(node, theirs)| self.data.generation(node) < Some(theirs));
        let new_nodes = theirs.prunings.keys().filter(|node| self.data.generation(**node).is_none());
        if !is_newer || new_nodes.count() + self.data.prunings.len() > self.config.max_replicas {
            return;
        }
        if self.data.is_outdated(&theirs, self.me) && !self.state().seen().is_empty() {
            cx.notify(Notice::Outdated { state: self.state().clone() });
        }
        let me = self.actor();
        theirs.adopt_prunings(&self.data, me);
        self.data.adopt_prunings(&theirs, me);
        self.data.state.join_all(&theirs.state.store, &theirs.state.history, Scope::States);
        self.enter_generation(cx);
    }

    /// Persists the state after a generation has changed.
    pub(super) fn enter_generation(&mut self, cx: &mut impl Context<Self>) {
        self.data.state.history.seen.insert(Change::new(&mut self.own.0).event());
        self.unsent = Delta::default();
        self.round = None;
        self.collected_at = 0;
        self.record(Changes::State(self.data.clone()), cx);
    }
}
