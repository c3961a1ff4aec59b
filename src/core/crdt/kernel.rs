//! The kernel: a store of entries with one causal context, and deltas that can be joined in any order.
//!
//! Anti-entropy relies on equal causal contexts implying equal states. To get that, we differ from Almeida et
//! al. in two rules:
//! - A removal is an event with its own dot.
//! - If a delta supersedes an entry whose event has not reached us yet, we record that dot as *overtaken*,
//!   not as seen. If it counted as seen, we would never request the missing event, and the older entries that
//!   it supersedes would stay for ever.
//!
//! `DotStore::join` is the only call that visits every part of an application's type. So it also serves to
//! search, copy and convert stores (see the fields of `Join`).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Deref;

use super::dot_set::DotSet;
use super::journal::Journal;
use super::packing::Form;
use super::shape::{Check, Shape};
use super::store::Derived;
use super::{Change, Collector, Refusal, Replica};
use crate::clock::{CausalContext, Dot};

/// A conflict-free replicated data type: the entries that are visible in a set of events.
///
/// Implement it by composing the stores of this module, and pass each call on to all of them.
pub trait DotStore: Clone + Default + PartialEq {
    /// A change, as data.
    type Op;

    /// Whether the type may contain a [`List`](super::List). Only then are its changes [packed](Delta::packed), and remembered for
    /// short [patches](Crdt::patch). Either value is safe.
    const HAS_LISTS: bool = false;

    /// Whether the type has a counter outside a [`RecordMap`](super::RecordMap). An [`LwwMap`](super::LwwMap) removes no value of such
    /// a type. A type that contains other stores should pass this call on.
    #[must_use]
    fn has_counter() -> bool {
        false
    }

    /// Whether there is no entry. A map drops such values.
    fn is_empty(&self) -> bool;

    /// Whether there is no entry, except for the positions of lists. A map hides such values. A type that contains a
    /// [`List`](super::List) must pass this call on.
    fn is_vacant(&self) -> bool {
        self.is_empty()
    }

    /// Applies an operation, and returns the store of its delta. That contains the new entries, and each key that has a new or
    /// a superseded entry. If an operation changes one store several times, [combine](Change::combine) the results.
    ///
    /// # Errors
    /// [`Refusal`], if the operation is not possible. Nothing has changed.
    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal>;

    /// Removes all entries but the positions of lists, and returns the store of the delta: all keys, without any new entry.
    fn clear(&mut self, change: &mut Change<'_>) -> Self;

    /// Joins the entries of another store.
    fn join(&mut self, other: &Self, join: &Join<'_>);

    /// Whether [`join`](Self::join) would insert or remove an entry. By default, it joins a copy and compares. A type that
    /// contains a [`List`](super::List) should pass this call on, because anti-entropy makes it for each received removal.
    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        let mut joined = self.clone();
        joined.join(other, join);
        joined != *self
    }

    /// Appends the dots of all entries.
    fn dots(&self, dots: &mut Vec<Dot>);

    /// Supersedes the tombstones that `collector` selects, and returns the store of the delta. `None` if there are none, as by default.
    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        let _ = (collector, change);
        None
    }

    /// In each counter, adds the entries of the events `ended` to the first of them, and drops the others. These are the events of
    /// one node's earlier epochs. Does nothing by default.
    fn sum_entries(&mut self, ended: &CausalContext) {
        let _ = ended;
    }
}

/// The events that a state or a delta contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct History {
    /// The events.
    pub(super) seen: CausalContext,
    /// Entries that our events supersede, but whose own events we have not received. They are kept apart from
    /// `seen` so that we still request the missing events. Otherwise we would never learn which older entries
    /// those events supersede.
    pub(super) overtaken: DotSet,
    /// How the history and its store are serialised.
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) form: Derived<Form>,
    /// If set, binary formats have the shape of the store too. Only anti-entropy sets it, on its messages and
    /// records.
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) check: Derived<Option<Box<Check>>>,
}

impl History {
    pub(super) fn of(seen: CausalContext) -> Self {
        Self::new(seen, DotSet::default())
    }

    #[inline]
    pub(super) const fn new(seen: CausalContext, overtaken: DotSet) -> Self {
        Self { seen, overtaken, form: Derived(Form::Plain), check: Derived(None) }
    }

    pub(super) fn count_runs(&self) -> usize {
        self.seen.runs().len() + self.overtaken.count_runs()
    }

    /// Whether `store` contains a `part` of this kind. This history must cover all entries of `store`: a join
    /// into an empty store then copies nothing except the parts that it searches for.
    pub(super) fn finds<S: DotStore>(&self, part: Part, store: &S) -> bool {
        let mut found = S::default();
        found.join(store, &Join { search: Some(part), ..Join::new(Some(self), self, Scope::Delta) });
        !found.is_empty()
    }

    /// Copies the store of a delta without the entries that this history covers. All keys are kept, even if
    /// their values become empty.
    pub(super) fn strip<S: DotStore>(&self, store: &S) -> S {
        let mut rest = S::default();
        rest.join(store, &Join::new(Some(self), self, Scope::Deltas));
        rest
    }

    /// Whether we have already accounted for the entry `dot`: either it is in the store, or it has been
    /// superseded and must not be inserted.
    #[inline]
    fn covers(&self, dot: Dot) -> bool {
        self.seen.contains(dot) || !self.overtaken.is_empty() && self.overtaken.contains(dot)
    }

    fn absorb(&mut self, other: &Self) {
        self.seen.union(&other.seen);
        self.absorb_overtaken(other);
    }

    #[inline]
    fn absorb_overtaken(&mut self, other: &Self) {
        if !self.overtaken.is_empty() {
            self.overtaken.subtract(&other.seen);
        }
        let theirs = other.overtaken.as_context();
        if !self.seen.is_superset(&theirs) {
            self.overtaken.union(&theirs.difference(&self.seen));
        }
    }
}

/// Which keys a join visits, and whether it keeps keys whose values have no entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// A delta into a state: visits the keys of the delta.
    Delta,
    /// A delta into another delta: visits the keys of the second. Keeps empty values, because their keys tell
    /// the receiver where to look for superseded entries.
    Deltas,
    /// A complete state into another one: visits all keys, because a missing key may have been removed.
    States,
}

/// A kind of content that [`Crdt::has`] can search a store for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    EmptyValue,
    /// A value or a key that only another release can read.
    #[cfg(feature = "derive")]
    Unread,
    /// Such a value or key, or a field of a record that only another release knows.
    Foreign,
    Counter,
    /// A counter outside a `RecordMap`, whose count a concurrent increment would bring back after a removal.
    ReturningCounter,
    /// A position in a list (see `list.rs`).
    Place,
    /// A list position that has arrived before its parent position or its item.
    EarlyPlace,
    /// A list item that was displaced because its parent position was collected (see `list/strays.rs`). This
    /// search copies nothing: each list compares itself with the other side, and remembers its displaced
    /// items.
    Stray,
}

/// How to join two stores: which events each side has.
#[derive(Clone, Copy, Debug)]
pub struct Join<'a> {
    /// Our history, or `None` if it is known to cover none of the other side's entries.
    pub(super) mine: Option<&'a History>,
    pub(super) theirs: &'a History,
    pub(super) scope: Scope,
    /// If set, the join is a search: parts of this kind are copied from the other side even if we have seen
    /// their events.
    pub(super) search: Option<Part>,
    /// The serialisation form that the join assigns to each list and record that it visits (see
    /// `packing.rs`).
    pub(super) form: Form,
    /// If set, this is a dry run for `is_changed_by`: a list reports a change if the given join would [remove
    /// some but not all of its positions](Crdt::is_cut_by).
    pub(super) trial: Option<&'a Self>,
}

impl<'a> Join<'a> {
    #[inline]
    pub(super) const fn new(mine: Option<&'a History>, theirs: &'a History, scope: Scope) -> Self {
        Self { mine, theirs, scope, search: None, form: Form::Plain, trial: None }
    }

    /// Whether a map is looking for a counter, to refuse its removal. Our tests hide counters from that search,
    /// because a peer of 0.1.4 still removes them.
    #[cfg(any(feature = "check", feature = "testing"))]
    #[doc(hidden)]
    #[must_use]
    pub fn checks_removal(&self) -> bool {
        self.search == Some(Part::ReturningCounter)
    }

    /// Whether our side has seen or superseded the entry `dot`. If so, a received copy of it must not be
    /// inserted: we either have it or have removed it.
    #[inline]
    pub(super) fn is_known_here(&self, dot: Dot) -> bool {
        self.mine.is_some_and(|mine| mine.covers(dot))
    }

    /// Whether the other side has seen or superseded the entry `dot`. If so, and the entry is not in its
    /// store, the entry was removed.
    #[inline]
    pub(super) fn is_known_there(&self, dot: Dot) -> bool {
        self.theirs.covers(dot)
    }
}

/// A replicated value of type `S`, such as `Crdt<AddWinsSet<u64>>`. Dereferences to `S`, to read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Crdt<S> {
    pub(super) store: S,
    pub(super) history: History,
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) journal: Derived<Journal>,
    /// A hash of the prunings that the state has gone through (see `lineage.rs`).
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) lineage: Derived<u64>,
    /// The shape that other programs have recorded for the fields and values that we cannot read. We pass it
    /// on with them (see `shape.rs`).
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) foreign: Derived<Shape>,
}

/// Some events, and all that they change: what one replica sends to others.
///
/// It may arrive late, twice, and in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[must_use = "other replicas need the delta"]
pub struct Delta<S> {
    pub(super) store: S,
    pub(super) history: History,
}

/// What a replica with certain events lacks of a state: computed from the whole state, but without what both have.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(bound(deserialize = "S: DotStore + serde::Serialize + serde::Deserialize<'de>"))
)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Patch<S> {
    /// The events that the receiver must have.
    pub(super) base: CausalContext,
    /// The sender's state, without the entries whose events are in `base`.
    pub(super) rest: Crdt<S>,
}

impl<S> Deref for Crdt<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.store
    }
}

impl<S: DotStore> Crdt<S> {
    pub(super) fn of(store: S, history: History) -> Self {
        Self { store, history, journal: Derived::default(), lineage: Derived(0), foreign: Derived::default() }
    }

    /// Applies an operation, and returns the delta for the other replicas. An operation without effect returns an
    /// [empty](Delta::is_empty) one.
    ///
    /// Make the delta durable before you send it.
    ///
    /// # Errors
    /// [`Refusal`], if the operation is not possible. Nothing has changed.
    #[inline]
    pub fn apply(&mut self, replica: &mut Replica, op: S::Op) -> Result<Delta<S>, Refusal> {
        self.change(replica, |store, change| store.apply(op, change))
    }

    /// Applies operations in order as one change, on any fields and keys. Other replicas see all of them or none.
    ///
    /// # Errors
    /// The first [`Refusal`]. The operations before it are undone, so nothing has changed.
    ///
    /// To be undone, a [`DotStore`] of your own must return the results of all calls to its parts. If it drops one that removed
    /// an entry, the operations before a refused one remain, and their delta is returned.
    pub fn apply_all(
        &mut self,
        replica: &mut Replica,
        ops: impl IntoIterator<Item = S::Op>,
    ) -> Result<Delta<S>, Refusal> {
        self.apply_all_checked(replica, ops, |_| true)
    }

    /// Like [`apply_all`](Self::apply_all), but also refuses the change if `is_readable` rejects its delta.
    ///
    /// Operations cannot be cloned for a dry run. So we apply them for real, have the stores return the
    /// entries that they remove, and put those back if we must refuse.
    pub(super) fn apply_all_checked(
        &mut self,
        replica: &mut Replica,
        ops: impl IntoIterator<Item = S::Op>,
        is_readable: impl FnOnce(&Delta<S>) -> bool,
    ) -> Result<Delta<S>, Refusal> {
        let (mut with_removed, mut refusal, mut ops) = (S::default(), None, ops.into_iter());
        let delta = self.change(replica, |store, change| {
            change.returns_superseded = true;
            let Some(first) = ops.next() else { return Ok(S::default()) };
            let mut touched = store.apply(first, change)?;
            let rest = ops.try_for_each(|op| {
                change.is_in_map = false;
                store.apply(op, change).map(|later| change.combine(&mut touched, &later))
            });
            refusal = rest.err();
            if change.superseded.is_empty() {
                return Ok(touched);
            }
            with_removed = touched;
            Ok(History::of(change.superseded.as_context().into_owned()).strip(&with_removed))
        })?;
        if refusal.is_none() && (delta.is_empty() || is_readable(&delta)) {
            return Ok(delta);
        }
        let events = History::of(delta.events().clone());
        let removed = Self::of(events.strip(&with_removed), History::default());
        // To roll back, we need every entry that the change removed. If a custom `DotStore` has failed to
        // return some, we cannot, so keep the change. If it is unreadable, the disk will reject its record.
        if removed.live() != *delta.history.overtaken.as_context() {
            return Ok(delta);
        }
        // Roll back: the first join removes the entries that the change created, and the second restores the
        // ones that it removed.
        for keys in [events.strip(&delta.store), removed.store] {
            self.store.join(&keys, &Join::new(None, &events, Scope::Delta));
        }
        self.history.seen = self.history.seen.difference(&events.seen);
        replica.take_back(events.seen.len());
        Err(refusal.unwrap_or(Refusal::Unreadable))
    }

    /// Whether the store contains a `part` of this kind. Implemented as a join into an empty store, because
    /// only a join visits every part of an application's type.
    pub(super) fn has(&self, part: Part) -> bool {
        self.finds(part, &self.store)
    }

    /// Like [`has`](Self::has), but searches the `store` of a delta or a patch that we have already joined.
    pub(super) fn finds(&self, part: Part, store: &S) -> bool {
        self.history.finds(part, store)
    }

    // Inlining lets the compiler build a small delta, such as a counter's, in place.
    #[inline(always)]
    pub(super) fn change(
        &mut self,
        replica: &mut Replica,
        mutate: impl FnOnce(&mut S, &mut Change<'_>) -> Result<S, Refusal>,
    ) -> Result<Delta<S>, Refusal> {
        let next = replica.next();
        // Refuse the change if the state already has our next dot or a later one. Two different events with
        // the same dot would make replicas diverge without noticing.
        let end = if let Some(end) = self.history.seen.end_before(next) {
            Some(end)
        } else if self.history.seen.last(next.actor) >= next.seq {
            return Err(Refusal::EpochInUse);
        } else if next.seq > 1 {
            // The replica gave its previous event to another state. That would be a gap in our causal context
            // for ever, and each further change of the other state would add one.
            return Err(Refusal::OtherState);
        } else {
            None
        };
        let mut change = Change::new(replica);
        let mut store = mutate(&mut self.store, &mut change)?;
        let rewrites = change.rewrites;
        let Some((events, mut overtaken)) = change.finish() else {
            return Ok(Delta::default());
        };
        if rewrites {
            store = History::of(overtaken.as_context().into_owned()).strip(&store);
            overtaken.subtract(&events.into());
        }
        match end {
            Some(end) => *end = events.last,
            None => self.history.seen.insert_run(events),
        }
        let history = History::new(events.into(), overtaken);
        if S::HAS_LISTS {
            self.journal.0.note(events.into(), &history);
        }
        Ok(Delta { store, history })
    }

    /// Joins a delta of another replica. Returns false if it contained nothing new.
    ///
    /// The cost depends on the size of the delta, and hardly on that of the state.
    pub fn join(&mut self, delta: &Delta<S>) -> bool {
        self.join_store(&delta.store, &delta.history, Scope::Delta)
    }

    pub(super) fn join_store(&mut self, store: &S, theirs: &History, scope: Scope) -> bool {
        if S::HAS_LISTS {
            self.journal.0.note(theirs.seen.difference(&self.history.seen), theirs);
        }
        // Fast path: most deltas contain just the next events of one actor, so none of their entries is known
        // to us.
        if let [events] = theirs.seen.runs()
            && self.history.overtaken.is_empty()
            && let Some(end) = self.history.seen.end_before(events.start())
        {
            self.store.join(store, &Join::new(None, theirs, scope));
            *end = events.last;
            self.history.absorb_overtaken(theirs);
            return true;
        }
        // The state is a function of its events, so if we have all of these events already, the join would
        // change nothing.
        if self.history.seen.is_superset(&theirs.seen) {
            return false;
        }
        self.join_all(store, theirs, scope);
        true
    }

    /// Joins another store without the shortcut for known events. After a pruning, the other store can differ
    /// from ours although we have all its events.
    pub(super) fn join_all(&mut self, store: &S, theirs: &History, scope: Scope) {
        // Join the store before we update the history. Otherwise the new entries would look like ones that we
        // have already seen and removed.
        self.store.join(store, &Join::new(Some(&self.history), theirs, scope));
        self.history.absorb(theirs);
    }

    /// What a replica with the events `base` lacks. Takes time in proportion to the state.
    ///
    /// A state with lists remembers about 400 recent changes, and `save` retains the latest of them. If the replica lacks no others,
    /// the patch is as short as their deltas. Otherwise it also names all entries that were ever removed: [pack](Patch::packed) it
    /// before you send it.
    ///
    /// A state does not remember a change that has removed more than 1,000 items, or one that it has received by `merge`. `save`
    /// retains no changes while the state has no packed run.
    ///
    /// A patch also names each start of a replica that has edited, in about 12 bytes. After 80 such starts, the patch for one
    /// edit has 1 kB. So the driver sends deltas instead, unless a replica is far behind.
    ///
    /// A copy of a state that [anti-entropy](super::sync) or the driver maintains can follow it by patches until its next pruning.
    /// [`join_patch`](Self::join_patch) then tells you to replace the copy.
    #[must_use]
    pub fn patch(&self, base: &CausalContext) -> Patch<S> {
        let touched = self.journal.0.touched_since(base, self.seen()).filter(|_| S::HAS_LISTS);
        let mut patch = self.patch_within(base, touched.as_ref().unwrap_or(self.seen()));
        patch.rest.lineage.0 = self.lineage.0;
        patch
    }

    /// Builds a patch for a replica that has `base`. It can remove only entries whose dots are in `touched`,
    /// which must include every event that `base` lacks.
    pub(super) fn patch_within(&self, base: &CausalContext, touched: &CausalContext) -> Patch<S> {
        let there = History::of(base.clone());
        let mut store = S::default();
        store.join(&self.store, &Join::new(Some(&there), &self.history, Scope::Delta));
        // The patch leaves out the entries that the receiver already has. Their dots must then be left out of
        // `seen` too, because a dot that is seen but has no entry tells the receiver to remove that entry.
        let common = self.live().intersection(base);
        let seen = touched.difference(&common);
        let history = History::new(seen, self.history.overtaken.clone());
        Patch { base: base.clone(), rest: Self::of(store, history) }
    }

    /// The events that this replica has. Two replicas with equal events have equal states.
    #[must_use]
    pub const fn seen(&self) -> &CausalContext {
        &self.history.seen
    }
}

impl<S: DotStore> Delta<S> {
    /// Whether the delta contains no event.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.history.seen.is_empty()
    }

    /// The events in this delta.
    #[must_use]
    pub const fn events(&self) -> &CausalContext {
        &self.history.seen
    }

    /// Adds another delta, so that both are sent as one.
    pub fn join(&mut self, other: &Self) {
        let join = Join::new(Some(&self.history), &other.history, Scope::Deltas);
        self.store.join(&other.store, &join);
        self.history.absorb(&other.history);
    }

    /// Whether `state` has all entries that this delta supersedes, and all list items that it moves or inserts beside.
    ///
    /// If not, an earlier delta is missing. Joining this one is safe all the same, but until the missing delta arrives, readers
    /// can see a value that another actor has overwritten or removed, or an item in the wrong place.
    #[must_use]
    pub fn follows(&self, state: &Crdt<S>) -> bool {
        if !state.history.seen.is_superset(&self.history.overtaken.as_context()) {
            return false;
        }
        // Search the delta for a list position whose parent or item is in neither history.
        let mut early = S::default();
        let join = Join::new(Some(&self.history), &state.history, Scope::Delta);
        early.join(&self.store, &Join { search: Some(Part::EarlyPlace), ..join });
        early.is_empty()
    }
}
