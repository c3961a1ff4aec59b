//! Pruning: a node removes its earlier epochs from the causal context.
//!
//! A node *closes* its earlier epochs once their events are stable. It sums their entries in each counter, and forgets each epoch that
//! has no entry left. This begins a new *generation* of the node. Only a node itself prunes its epochs, so prunings need no consensus, and
//! the changes of an absent node remain recognisable however long it is away.
//!
//! A forgotten event would look new. So replicas exchange deltas and patches only if their generations are equal. Otherwise they merge
//! complete states, and for the epochs of each node, the side with its later generation decides.
//!
//! **A sole member defers.** Its disk may be a backup, which has only the beginning of its last epoch. A replica that was admitted later
//! has the rest, and no digest reveals that. So a sole member closes only the epochs that had ended at its previous pruning.
//!
//! **Why replicas converge.** A replica that enters other generations creates an event without a delta, which stands for its whole state
//! at that moment. Others get this event only with a patch. So among replicas with equal generations, the state is again a
//! function of the events. This argument needs neither stability nor intact disks.
//!
//! **Entries retain their dots.** A returning replica sends its changes under their old dots. Under new ones, an
//! increment would count twice if only its acknowledgement was lost.

use alloc::collections::{BTreeMap, BTreeSet};

use super::recovery::DEFERRED;
use super::summing::Summing;
use super::{AntiEntropy, Cell, Changes, Config, EpochEnds, Notice};
use crate::clock::{Actor, CausalContext, DotRange, Epoch};
use crate::crdt::kernel::Part;
use crate::crdt::{Change, Crdt, Delta, DotStore, Scope};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;

/// The fewest runs between two prunings of a node, unless they are configured.
pub(super) const MIN_EPOCHS: usize = 32;
/// The members of a large group share so many epochs. A replica holds them in memory once for each member.
const GROUP_EPOCHS: usize = 8192;

/// Names one pruning of a node. A later one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Generation {
    number: u64,
    /// A node that was restored from a backup can use a number again. More of its events are stable the second time.
    pub(super) stable_events: u64,
    pub(super) author: Epoch,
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

    pub(super) fn generation(&self, node: NodeId) -> Option<Generation> {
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

    /// Closes the epochs of the events `ended`, in the run `me` of their node.
    fn close(&mut self, me: Actor, ended: &CausalContext, stable_events: u64) -> Generation {
        self.state.store.sum_entries(ended);
        let live = self.state.live();
        self.state.forget(ended.of_actors(|actor| live.last(actor) == 0));
        let generation = Generation { number: self.next_number(me.node), stable_events, author: me.epoch };
        self.prunings.insert(me.node, Pruning { generation, closed: epochs(ended) });
        generation
    }

    /// Whether a later pruning of `other` has closed the epoch and retains it, but without some events that this state has.
    fn was_cut_short(&self, other: &Self, actor: Actor) -> bool {
        self.generation(actor.node) < other.generation(actor.node)
            && other.is_closed(actor)
            && (1..self.state.seen().last(actor)).contains(&other.state.seen().last(actor))
    }

    /// The epochs that the later prunings of `other` have removed or cut short. No pruning has closed the present run `me`.
    ///
    /// An epoch that was cut short remains whole, unless there are counters: its later totals would overlap a sum.
    fn obsolete_epochs(&self, other: &Self, me: Actor, has_counters: bool) -> CausalContext {
        let is_behind = |actor: Actor| self.generation(actor.node) < other.generation(actor.node);
        let unknown = self.state.seen().difference(other.state.seen()).of_actors(is_behind);
        self.state.seen().of_actors(|actor| {
            let has_ended = other.is_closed(actor) || self.is_outdated(other, actor.node);
            let has_ended = has_ended && (has_counters || !self.was_cut_short(other, actor));
            has_ended && actor != me && unknown.last(actor) > 0
        })
    }

    /// Whether the later prunings of `other` drop a change that their authors may never have had.
    ///
    /// Its `ends` show what they had. An older release passes none on. The very next pruning of another node is then trusted,
    /// since every member adopts that, and has confirmed it.
    fn may_lose_changes(&self, other: &Self, ends: &EpochEnds, me: Actor, has_counters: bool) -> bool {
        let is_next = |node| other.generation(node).is_some_and(|it| it.number == self.next_number(node));
        let is_trusted = |node| !ends.has_node(node) && node != me.node && is_next(node);
        let obsolete = self.obsolete_epochs(other, me, has_counters);
        let unknown = obsolete.difference(other.state.seen()).difference(&ends.events());
        let doubtful = unknown.of_actors(|actor| !is_trusted(actor.node));
        obsolete.runs().iter().any(|run| self.was_cut_short(other, run.actor))
            || !self.state.live().intersection(&doubtful).is_empty()
    }

    /// Forgets what the later prunings of `other` have removed or changed.
    fn adopt_prunings(&mut self, other: &Self, me: Actor, has_counters: bool) {
        let is_behind = |actor: Actor| self.generation(actor.node) < other.generation(actor.node);
        let mut obsolete = self.obsolete_epochs(other, me, has_counters);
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

fn epochs(events: &CausalContext) -> BTreeSet<Epoch> {
    events.runs().iter().map(|run| run.actor.epoch).collect()
}

impl<S: DotStore> AntiEntropy<S> {
    /// Whether this run of the own node had ended at its latest pruning.
    fn is_before_pruning(&self, actor: Actor) -> bool {
        let deferred = self.deferred.as_ref().filter(|(by, _)| self.data.generation(self.me) == Some(*by));
        self.data.is_closed(actor) || deferred.is_some_and(|(_, epochs)| epochs.contains(&actor.epoch))
    }

    /// The events of each epoch of this node.
    pub(super) fn own_epochs(&self) -> &[DotRange] {
        self.state().seen().runs_of_node(self.me)
    }

    /// The events of this node's earlier runs.
    pub(super) fn ended_events(&self) -> CausalContext {
        let me = self.actor();
        self.state().seen().of_actors(|actor| actor.node == me.node && actor != me)
    }

    /// Whether this run has an event, and enough runs have ended since the latest pruning.
    pub(super) fn has_enough_epochs(&self) -> bool {
        self.summing.is_due || self.has_more_epochs_than(self.epochs_between_prunings())
    }

    /// Whether this run has an event, and `count` runs have ended since the latest pruning.
    pub(super) fn has_more_epochs_than(&self, count: usize) -> bool {
        let own = self.own_epochs();
        let since = own.iter().filter(|run| !self.is_before_pruning(run.actor));
        own.len() > count && self.state().seen().last(self.actor()) > 0 && since.count() > count
    }

    /// Each pruning endangers the changes of a backup, so it is rare unless some member lists all epochs in each message.
    fn epochs_between_prunings(&self) -> usize {
        match self.config.prune_after_epochs {
            Config::ADAPTIVE_PRUNING if self.has_older_member() => MIN_EPOCHS,
            Config::ADAPTIVE_PRUNING => self.epochs_of_a_member(),
            configured => configured,
        }
    }

    /// One member's share of the epochs that a group retains.
    pub(super) fn epochs_of_a_member(&self) -> usize {
        (GROUP_EPOCHS / self.members().count().max(1)).clamp(MIN_EPOCHS, Config::ADAPTIVE_PRUNING)
    }

    /// Closes earlier epochs of this node. Returns false, and changes nothing, if they are not stable.
    pub(super) fn prune(&mut self, stable: &CausalContext, cx: &mut impl Context<Self>) -> bool {
        let me = self.actor();
        let ended = self.ended_events();
        // An event of this run proves that the digests are not older than the run, which may have begun from a backup.
        if stable.last(me) == 0 || !stable.is_superset(&ended) {
            return false;
        }
        let generation = if self.is_alone() {
            let old = ended.of_actors(|actor| self.is_before_pruning(actor));
            // With fewer stable events, it loses against a confirmed pruning of the same number.
            let generation = self.data.close(me, &old, old.len());
            let deferred = epochs(&ended.difference(&old));
            // If a crash loses the state that follows, the cell names no present generation, and is ignored.
            cx.persist(Record::Put { cell: DEFERRED, value: Cell::Deferred(generation, deferred.clone()) });
            self.deferred = Some((generation, deferred));
            generation
        } else {
            self.data.close(me, &ended, stable.of_actors(|actor| actor.node == me.node).len())
        };
        self.add_ends(generation, &ended.difference(self.state().seen()));
        self.enter_generation(cx);
        true
    }

    /// Merges the state of another replica, if it has a later generation of some node.
    pub(super) fn join_snapshot(
        &mut self,
        mut theirs: Snapshot<S>,
        ends: EpochEnds,
        cx: &mut impl Context<Self>,
    ) {
        let is_newer = theirs.generations().any(|(node, theirs)| self.data.generation(node) < Some(theirs));
        let new_nodes = theirs.prunings.keys().filter(|node| self.data.generation(**node).is_none());
        if !is_newer || new_nodes.count() + self.data.prunings.len() > self.config.max_replicas {
            return;
        }
        let has_counters = self.state().has(Part::Counter) || theirs.state.has(Part::Counter);
        let me = self.actor();
        if self.data.may_lose_changes(&theirs, &ends, me, has_counters) {
            cx.notify(Notice::Outdated { state: self.state().clone() });
        }
        let before = self.has_lists.then(|| self.state().clone());
        theirs.adopt_prunings(&self.data, me, has_counters);
        self.data.adopt_prunings(&theirs, me, has_counters);
        self.adopt_ends(ends);
        self.data.state.join_all(&theirs.state.store, &theirs.state.history, Scope::States);
        if let Some(before) = before {
            // The state that is persisted next contains the moves.
            self.return_strays(&before);
        }
        self.enter_generation(cx);
    }

    /// Persists the state after a generation has changed.
    fn enter_generation(&mut self, cx: &mut impl Context<Self>) {
        self.data.state.history.seen.insert(Change::new(&mut self.own.0).event());
        self.unsent = Delta::default();
        self.relay.news.clear();
        self.flights.clear();
        self.announced.clear();
        self.round = None;
        self.summing = Summing::default();
        self.collected_at = 0;
        self.record(Changes::State(self.data.clone()), cx);
        self.persist_ends(cx);
    }
}
