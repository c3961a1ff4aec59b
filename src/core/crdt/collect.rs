//! Garbage collection in one state: tombstones, and the events of epochs that have ended.
//!
//! A collection is itself an event, which is sent to the other replicas. If each replica dropped tombstones
//! on its own, a late addition (from a restored backup, say) would be hidden at the replicas that still have
//! the tombstone and visible at the others, although all have the same events.

use alloc::vec::Vec;

use super::kernel::History;
use super::{Crdt, Delta, DotStore, Join, Refusal, Replica, Scope};
use crate::clock::CausalContext;

/// Decides which tombstones a [collection](Crdt::collect) removes.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about one collection")]
pub struct Collector<'a> {
    pub(super) stable: &'a CausalContext,
    /// The entries that existed in the stable state, if the caller knows them. Lists need them to collect
    /// while they are changing.
    pub(super) stable_entries: Option<&'a CausalContext>,
    /// Whether lists are compacted (see "Bridges" in `list/garbage.rs`).
    pub(super) builds_bridges: bool,
    /// Whether the store is the value of a key in an outer map. That key would disappear if we collected the
    /// store's last entry.
    pub(super) is_nested: bool,
    /// Whether all events of the state are stable, removals included.
    pub(super) is_all_stable: bool,
    /// If set, this is not a real collection, and no event counts as stable. Lists only [move displaced items
    /// back](Crdt::return_strays).
    pub(super) returns_strays: bool,
}

impl Collector<'_> {
    /// Whether all entries of `store` are stable. A tombstone must be removed together with all the entries
    /// that it hides, or they would become visible again.
    pub(super) fn is_stable(&self, store: &impl DotStore) -> bool {
        let mut dots = Vec::new();
        store.dots(&mut dots);
        dots.iter().all(|dot| self.stable.contains(*dot))
    }

    pub(super) const fn nested(self) -> Self {
        Self { is_nested: true, ..self }
    }
}

impl<S: DotStore> Crdt<S> {
    /// Removes the tombstones of remove-wins sets, last-writer-wins sets and maps, and [lists](super::List#tombstones), and returns
    /// the delta for the other replicas. Takes time in proportion to the state. [Anti-entropy](super::sync) calls this by itself.
    ///
    /// Readers see no difference if the events in `stable` are *causally stable*: every replica has them, and this one has
    /// all changes that were made without them. Otherwise an addition can survive a concurrent removal. Replicas converge in both
    /// cases, because a collection is a change like any other.
    ///
    /// # Errors
    /// [`Refusal::EpochInUse`] or [`Refusal::OtherState`]. Nothing has changed.
    pub fn collect(&mut self, replica: &mut Replica, stable: &CausalContext) -> Result<Delta<S>, Refusal> {
        self.collect_with(replica, self.collector(stable))
    }

    /// As [`collect`](Self::collect), and frees more of lists: it works while they change, and keeps a queue or a list with many moves
    /// small. `stable` is a clone of this state from after its last collection, whose events have become causally stable since.
    ///
    /// Let only one replica compact or collect: with several, replicas converge, but items can change their order.
    ///
    /// # Errors
    /// [`Refusal::EpochInUse`] or [`Refusal::OtherState`]. Nothing has changed.
    pub fn compact(&mut self, replica: &mut Replica, stable: &Self) -> Result<Delta<S>, Refusal> {
        let entries = stable.live();
        let collector = self.collector(stable.seen());
        self.collect_with(
            replica,
            Collector { stable_entries: Some(&entries), builds_bridges: true, ..collector },
        )
    }

    pub(super) fn collector<'a>(&self, stable: &'a CausalContext) -> Collector<'a> {
        let is_all_stable = stable.is_superset(self.seen());
        Collector {
            stable,
            stable_entries: None,
            builds_bridges: false,
            is_nested: false,
            is_all_stable,
            returns_strays: false,
        }
    }

    pub(super) fn collect_with(
        &mut self,
        replica: &mut Replica,
        collector: Collector<'_>,
    ) -> Result<Delta<S>, Refusal> {
        self.change(replica, |store, change| Ok(store.collect(collector, change).unwrap_or_default()))
    }

    /// The dots of all entries that are currently in the store.
    pub(super) fn live(&self) -> CausalContext {
        let mut dots = Vec::new();
        self.store.dots(&mut dots);
        // The dots of a list come as a few ascending sequences, which the stable sort merges quickly.
        dots.sort();
        dots.into_iter().collect()
    }

    /// Removes `events` from the causal context, and their entries from the store. Entries that these events
    /// have superseded do not come back.
    pub(super) fn forget(&mut self, events: CausalContext) {
        self.history.seen = self.history.seen.difference(&events);
        self.journal.0.clear();
        let theirs = History::of(events);
        self.store.join(&S::default(), &Join::new(None, &theirs, Scope::States));
    }
}
