//! Pruning: a node removes its earlier epochs from the causal context, which would otherwise grow with every
//! restart.
//!
//! A node *closes* its earlier epochs once their events are stable (see `stability.rs`). In each counter, it
//! sums the entries of these epochs into one. Then it *forgets* each epoch that has no entry left, by
//! removing it from the causal context. Each pruning starts a new *generation* of that node. A node prunes
//! only its own epochs. So prunings need no consensus, and the changes of an absent node remain recognisable
//! however long it is away.
//!
//! A forgotten event would look new if it arrived again. So two replicas exchange deltas and patches only if
//! they agree on the generation of every node. Otherwise they merge whole states, and for the epochs of each
//! node, the side that has the later generation of that node decides.
//!
//! **A sole member defers closing by one pruning.** It may have started from a backup that has only the first
//! events of an epoch. A replica that was admitted after the backup has the rest, but the sole member does
//! not know of it, and does not wait for its digest. So a sole member closes only the epochs that had already
//! ended at its previous pruning.
//!
//! **Why replicas converge.** Whenever a replica prunes or adopts a pruning, it creates an event that has no
//! delta and stands for its whole state at that moment. Others can get this event only through a patch or a
//! whole state, which brings that state along. So among replicas with equal generations, the state is again a
//! function of the events. This argument needs neither stability nor intact disks.
//!
//! **Entries keep their dots.** A replica that returns after a pruning sends its changes under their original
//! dots. If it reissued them under new dots, an increment that had arrived, but whose acknowledgement was
//! lost, would count twice.

use alloc::collections::{BTreeMap, BTreeSet};

use super::recovery::DEFERRED;
use super::summing::Summing;
use super::{AntiEntropy, Cell, Changes, Config, EpochEnds};
use crate::clock::{Actor, CausalContext, DotRange, Epoch};
use crate::crdt::kernel::Part;
use crate::crdt::{Change, Crdt, Delta, DotStore, Scope};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;

/// With adaptive pruning, a node waits for at least this many epochs between two prunings.
pub(super) const MIN_EPOCHS: usize = 32;
/// With adaptive pruning, the budget of unpruned epochs that is divided among the members. It is limited
/// because a replica keeps every member's digest in memory, and each digest lists all epochs.
const GROUP_EPOCHS: usize = 8192;

/// Names one pruning of a node. A later one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Generation {
    number: u64,
    /// Breaks ties. A node that was restored from a backup can use the same `number` again, and the second
    /// pruning then has more stable events.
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
    /// The epochs that this pruning has closed. Epochs that earlier prunings had forgotten are not listed.
    closed: BTreeSet<Epoch>,
}
crate::id::no_nodes_inside!(Generation, Pruning);

/// A complete state, with the latest pruning of each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(bound(deserialize = "S: DotStore + serde::Serialize + serde::Deserialize<'de>"))
)]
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

    pub(super) fn lineage(&self) -> u64 {
        super::digest::lineage(self.generations())
    }

    fn next_number(&self, node: NodeId) -> u64 {
        self.generation(node).map_or(1, |generation| generation.number.saturating_add(1))
    }

    fn is_closed(&self, actor: Actor) -> bool {
        self.prunings.get(&actor.node).is_some_and(|pruning| pruning.closed.contains(&actor.epoch))
    }

    /// Whether `newer` is at least two prunings of `node` ahead of us. A state lists only the closed epochs
    /// of the latest pruning, so we cannot tell which of our epochs the earlier ones have removed.
    fn is_outdated(&self, newer: &Self, node: NodeId) -> bool {
        newer.generation(node).is_some_and(|generation| generation.number > self.next_number(node))
    }

    /// Prunes the epochs that occur in `ended`: sums their counter entries, forgets each epoch that has no
    /// entry left, and records the new generation. `me` is the pruning node with its current epoch.
    fn close(&mut self, me: Actor, ended: &CausalContext, stable_events: u64) -> Generation {
        self.state.store.sum_entries(ended);
        let live = self.state.live();
        self.state.forget(ended.of_actors(|actor| live.last(actor) == 0));
        let generation = Generation { number: self.next_number(me.node), stable_events, author: me.epoch };
        self.prunings.insert(me.node, Pruning { generation, closed: epochs(ended) });
        generation
    }

    /// Whether `other` has a later pruning that closed the epoch `actor` before its real end: the epoch is
    /// still in `other`, but we have further events of it. This happens if the pruning node had lost those
    /// events with a disk.
    fn was_cut_short(&self, other: &Self, actor: Actor) -> bool {
        self.generation(actor.node) < other.generation(actor.node)
            && other.is_closed(actor)
            && (1..self.state.seen().last(actor)).contains(&other.state.seen().last(actor))
    }

    /// Our events of the epochs that we must drop when we adopt the later prunings of `other`, because these
    /// have forgotten the epoch or cut it short (see `was_cut_short`). Our current epoch `me` is still in
    /// use, so it is never dropped.
    ///
    /// If there are no counters, we keep an epoch that was cut short. With counters we cannot: our entry is a
    /// running total, part of which `other` has already added to a sum, so that part would count twice.
    fn obsolete_epochs(&self, other: &Self, me: Actor, has_counters: bool) -> CausalContext {
        let is_behind = |actor: Actor| self.generation(actor.node) < other.generation(actor.node);
        let unknown = self.state.seen().difference(other.state.seen()).of_actors(is_behind);
        self.state.seen().of_actors(|actor| {
            let has_ended = other.is_closed(actor) || self.is_outdated(other, actor.node);
            let has_ended = has_ended && (has_counters || !self.was_cut_short(other, actor));
            has_ended && actor != me && unknown.last(actor) > 0
        })
    }

    /// Whether adopting the later prunings of `other` would drop a change that the pruning node may never
    /// have had, because it lost a disk.
    ///
    /// `ends` tells us which events the pruning nodes had (see `ends.rs`). If a crash has lost them, every
    /// entry that we drop is in doubt.
    fn may_lose_changes(&self, other: &Self, ends: &EpochEnds, me: Actor, has_counters: bool) -> bool {
        let obsolete = self.obsolete_epochs(other, me, has_counters);
        let doubtful = obsolete.difference(other.state.seen()).difference(&ends.events());
        obsolete.runs().iter().any(|run| self.was_cut_short(other, run.actor))
            || !self.state.live().intersection(&doubtful).is_empty()
    }

    /// Prepares a merge with `other`: drops the events and entries that its later prunings have removed or
    /// changed, and takes over their generations.
    fn adopt_prunings(&mut self, other: &Self, me: Actor, has_counters: bool) {
        let is_behind = |actor: Actor| self.generation(actor.node) < other.generation(actor.node);
        let mut obsolete = self.obsolete_epochs(other, me, has_counters);
        // If both sides have an entry with the same dot, `other` may have turned it into a sum, and a merge
        // would keep our stale value. So forget our copy, and let the merge insert the one from `other`.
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
    /// Whether `actor`, one of our own epochs, had already ended at our latest pruning. That pruning has
    /// either closed it or deferred it.
    fn is_before_pruning(&self, actor: Actor) -> bool {
        let deferred = self.deferred.as_ref().filter(|(by, _)| self.data.generation(self.me) == Some(*by));
        self.data.is_closed(actor) || deferred.is_some_and(|(_, epochs)| epochs.contains(&actor.epoch))
    }

    /// The events of each epoch of this node.
    pub(super) fn own_epochs(&self) -> &[DotRange] {
        self.state().seen().runs_of_node(self.me)
    }

    /// The events of our own earlier epochs, which are the candidates for pruning.
    pub(super) fn ended_events(&self) -> CausalContext {
        let me = self.actor();
        self.state().seen().of_actors(|actor| actor.node == me.node && actor != me)
    }

    /// Whether we should prune: either enough of our epochs have ended since the last pruning, or summing the
    /// counters would save much space (see `summing.rs`).
    pub(super) fn has_enough_epochs(&self) -> bool {
        self.summing.is_due || self.has_more_epochs_than(self.epochs_between_prunings())
    }

    /// Whether our current epoch has an event, and at least `count` of our epochs have ended since our latest
    /// pruning.
    pub(super) fn has_more_epochs_than(&self, count: usize) -> bool {
        let own = self.own_epochs();
        let since = own.iter().filter(|run| !self.is_before_pruning(run.actor));
        own.len() > count && self.state().seen().last(self.actor()) > 0 && since.count() > count
    }

    /// How many epochs to wait between two prunings. Each pruning makes it more likely that a node restored
    /// from a backup loses changes, so by default we prune rarely.
    fn epochs_between_prunings(&self) -> usize {
        match self.config.prune_after_epochs {
            Config::ADAPTIVE_PRUNING => self.epochs_of_a_member(),
            configured => configured,
        }
    }

    /// How many unpruned epochs each member may accumulate: an equal share of `GROUP_EPOCHS`, within fixed
    /// bounds.
    pub(super) fn epochs_of_a_member(&self) -> usize {
        (GROUP_EPOCHS / self.members().count().max(1)).clamp(MIN_EPOCHS, Config::ADAPTIVE_PRUNING)
    }

    /// Prunes our earlier epochs. Returns false, and changes nothing, unless all their events and an event of
    /// our current epoch are in `stable`.
    pub(super) fn prune(&mut self, stable: &CausalContext, cx: &mut impl Context<Self>) -> bool {
        let me = self.actor();
        let ended = self.ended_events();
        // We may have started from a backup, and a digest delayed from before that start could hide events
        // that we have lost. If an event of our current epoch is stable, every member's digest is from after
        // the start.
        if stable.last(me) == 0 || !stable.is_superset(&ended) {
            return false;
        }
        let generation = if self.is_alone() {
            let old = ended.of_actors(|actor| self.is_before_pruning(actor));
            // No other member has confirmed this pruning, so claim only the events in `old` as stable. If a
            // confirmed pruning with the same number exists, its higher `stable_events` then wins.
            let generation = self.data.close(me, &old, old.len());
            let deferred = epochs(&ended.difference(&old));
            // This cell is written before the pruned state. If a crash loses the state, the cell names a
            // generation that we don't have, and `is_before_pruning` ignores it.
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

    /// Merges the whole state of another replica if it contains a pruning that is later than ours for some
    /// node. Otherwise ignores it.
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
        if self.data.may_lose_changes(&theirs, &ends, me, has_counters) && !self.keep_lost(cx) {
            return;
        }
        let before = self.has_lists.then(|| self.state().clone());
        theirs.adopt_prunings(&self.data, me, has_counters);
        self.data.adopt_prunings(&theirs, me, has_counters);
        self.adopt_ends(ends);
        self.data.state.join_all(&theirs.state.store, &theirs.state.history, Scope::States);
        if let Some(before) = before {
            // We can drop the returned delta, because `enter_generation` persists the whole state, including
            // these moves.
            self.return_strays(&before);
        }
        self.enter_generation(cx);
    }

    /// Finishes a pruning, whether ours or adopted: resets everything that refers to the old generations, and
    /// persists the whole state.
    fn enter_generation(&mut self, cx: &mut impl Context<Self>) {
        // Create an event without a delta, which stands for our whole state. Otherwise two replicas that have
        // dropped different entries could have equal digests and never reconcile (see the module header).
        self.data.state.history.seen.insert(Change::new(&mut self.own.0).event());
        self.data.state.lineage.0 = self.data.lineage();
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
