//! A map in which a removal wins over a concurrent update (remove-wins map), so that a record is whole or gone.
//!
//! Each insertion creates a *version* of its key: a value, plus a *birth* entry whose dot identifies the
//! version. An update changes one version. A removal supersedes the birth, and readers do not see a version
//! that has no birth. So a concurrent update stays hidden without any tombstone, however late it arrives, and
//! it cannot affect a later version of the same key.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::ops::RangeBounds;

use super::kernel::{History, Part};
use super::map::{Slot, keyed};
use super::sorted::SortedMap;
use super::store::{DotMap, dot_store, forward_to_store};
use super::{Change, Collector, DotStore, Join, Keys, LwwRegister, Refusal};
use crate::clock::{CausalContext, Dot};

dot_store! {
    /// A map whose values are whole or gone: a removal wins over a concurrent update (remove-wins map). Use it for records.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two updates of a key | both have their effect, by the rules of the value's type |
    /// | update, remove | removed; the update does not return if the key is inserted again |
    /// | update, insert | the inserted value, without the update |
    /// | insert, remove | the inserted value |
    /// | two insertions of a key | the later one, by timestamp, then by dot; the other value and its updates are dropped |
    ///
    /// So give each new record a key of its own, such as a random id. If replicas create the same key independently, and their
    /// values are to be combined, use an [`OrMap`](super::OrMap).
    ///
    /// ```
    /// use quorate::clock::Epoch;
    /// use quorate::crdt::{Crdt, List, ListOp, RecordMap, RecordMapOp, Replica};
    /// use quorate::id::NodeId;
    ///
    /// let [mut ann, mut bob] = [1, 2].map(|node| Replica::new(NodeId(node), Epoch(node)));
    /// let mut here = Crdt::<RecordMap<u64, List<&str>>>::default();
    /// let _ = here.apply(&mut ann, RecordMapOp::Insert(7, vec![ListOp::Push("tea")]))?;
    /// let mut there = here.clone();
    ///
    /// let _ = here.apply(&mut ann, RecordMapOp::Remove(7))?;
    /// let update = there.apply(&mut bob, RecordMapOp::Update(7, ListOp::Push("jam")))?;
    /// here.join(&update);
    /// assert!(here.get(&7).is_none());
    /// # Ok::<(), quorate::crdt::Refusal>(())
    /// ```
    ///
    /// A key exists from its insertion to its removal, also while its value is empty. A removal leaves no tombstone, not even of
    /// lists. An update or an insertion that has lost remains hidden in the state, until it is [collected](super::Crdt::collect).
    #[doc(alias = "RemoveWinsMap")]
    pub RecordMap<K: Ord + Clone, S>(DotMap<K, Versions<S>>)
}

/// An operation on a [`RecordMap`] whose values have operations of type `O`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum RecordMapOp<K, O> {
    /// Applies the operations to an empty value, and inserts the result. It replaces the present value of the key.
    Insert(K, Vec<O>),
    /// Changes the value of a key. A missing key is [refused](Refusal::UnknownKey), because the update alone would be a part of a record.
    Update(K, O),
    /// Removes a key with its value. Has no effect if the map does not contain it.
    Remove(K),
}

keyed!(RecordMap);

impl<K: Ord + Clone, S: DotStore> DotStore for RecordMap<K, S> {
    type Op = RecordMapOp<K, S::Op>;

    const HAS_LISTS: bool = S::HAS_LISTS;

    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        match op {
            RecordMapOp::Insert(key, ops) => self.0.update(key, VersionOp::Insert(ops), change).map(Self),
            RecordMapOp::Update(key, op) => self.0.update(key, VersionOp::Update(op), change).map(Self),
            RecordMapOp::Remove(key) => Ok(Self(self.0.remove(&key, change))),
        }
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        self.0.collect(collector, change, |_| true).map(Self)
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        self.0.sum_entries(ended);
    }

    forward_to_store!();
}

dot_store! {
    /// The versions of one key, keyed by the dot of the insertion that created each (its *birth*, which is
    /// the entry in [`Slot::exists`]). Usually there is just one.
    pub(super) Versions<S>(DotMap<Dot, Slot<S>>)
}

pub(super) enum VersionOp<O> {
    Insert(Vec<O>),
    Update(O),
}

impl<S> Versions<S> {
    /// The version that readers see: of those that have not been removed, the one that was inserted last, by
    /// timestamp and then by dot.
    fn winner(&self) -> Option<(&Dot, &Slot<S>)> {
        let born = self.0.values.iter().filter(|(_, version)| is_born(version));
        born.max_by_key(|(birth, version)| (version.exists.written_at(), **birth))
    }

    fn visible(&self) -> Option<&S> {
        self.winner().map(|(_, version)| &version.value)
    }

    fn version_mut(&mut self, birth: Dot) -> Option<&mut Slot<S>> {
        let found = self.0.values.find(&birth).ok()?;
        self.0.values.at_mut(found)
    }
}

impl<S: DotStore> Versions<S> {
    fn insert(&mut self, ops: Vec<S::Op>, change: &mut Change<'_>) -> Result<Self, Refusal> {
        // Build the new version separately, so that the current one is untouched if an operation is refused.
        let mut version = Slot::<S>::default();
        let birth = change.next_event();
        change.build(|change| {
            version.exists.apply(true, change)?;
            ops.into_iter().try_for_each(|op| version.value.apply(op, change).map(drop))
        })?;
        let mut delta = self.clear(change);
        delta.0.values.add(birth, version.clone());
        self.0.values.add(birth, version);
        Ok(delta)
    }

    fn update(&mut self, op: S::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let (&birth, _) = self.winner().ok_or(Refusal::UnknownKey)?;
        let version = self.version_mut(birth).ok_or(Refusal::UnknownKey)?;
        let delta = without_birth(version.value.apply(op, change)?);
        Ok(Self(DotMap::of(SortedMap::one(birth, delta))))
    }

    /// Removes the selected versions, and returns the store of the delta.
    fn discard(&mut self, change: &mut Change<'_>, select: impl Fn(Dot, &Slot<S>) -> bool) -> Self {
        let selected = self.0.values.iter().filter(|(birth, version)| select(**birth, version));
        let births: Vec<Dot> = selected.map(|(birth, _)| *birth).collect();
        let deltas = births.into_iter().filter_map(|birth| {
            let found = self.0.values.find(&birth).ok()?;
            let (_, version) = self.0.values.remove(found)?;
            Some((birth, supersede_all(version, change)))
        });
        Self(DotMap::of(deltas.collect()))
    }
}

impl<S: DotStore> DotStore for Versions<S> {
    type Op = VersionOp<S::Op>;

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A key without a live version counts as vacant, even if it holds hidden updates. Those must not keep a
    /// key of an enclosing map visible.
    fn is_vacant(&self) -> bool {
        self.winner().is_none()
    }

    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        match op {
            VersionOp::Insert(ops) => self.insert(ops, change),
            VersionOp::Update(op) => self.update(op, change),
        }
    }

    /// Removes the versions whose insertion we have seen. The others hold updates whose insertion may still
    /// be in flight. If we removed them, the record would later appear without the updated fields.
    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        self.discard(change, |_, version| is_born(version))
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        // A concurrent increment goes into the removed version, where no reader sees it.
        if join.search != Some(Part::ReturningCounter) {
            self.0.join(&other.0, join);
        }
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.0.is_changed_by(&other.0, join)
    }

    fn collect(&mut self, mut collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        let winner = self.winner().map(|(birth, _)| *birth);
        // After two concurrent insertions, the loser is not garbage until both are stable. Until then, a
        // replica that has seen only the winner may remove it, which makes the other version visible.
        let is_decided = self.winner().is_some_and(|(_, version)| collector.is_stable(&version.exists));
        let mut delta = self.discard(change, |birth, version| {
            let has_lost = !is_born(version) || is_decided && Some(birth) != winner;
            has_lost && collector.is_stable(version)
        });
        // A nested store normally keeps one tombstone, so that its key does not disappear. Here the entry in
        // `exists` keeps the key alive, so the value may be emptied completely.
        collector.is_nested = false;
        if let Some(birth) = winner
            && let Some(version) = self.version_mut(birth)
            && let Some(collected) = version.collect(collector, change)
        {
            delta.0.values.add(birth, collected);
        }
        (!delta.is_empty()).then_some(delta)
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        self.0.sum_entries(ended);
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.0.dots(dots);
    }
}

fn is_born<S>(version: &Slot<S>) -> bool {
    !version.exists.is_empty()
}

fn without_birth<S>(value: S) -> Slot<S> {
    Slot { exists: LwwRegister::default(), value }
}

/// Like [`DotStore::clear`], but also removes the positions of lists. They need not stay as tombstones,
/// because a concurrent insertion goes into this removed version, which no reader sees.
fn supersede_all<S: DotStore>(store: S, change: &mut Change<'_>) -> S {
    let mut dots = Vec::new();
    store.dots(&mut dots);
    // Sort the dots, so that each one usually just extends the last range in the set of superseded dots.
    dots.sort_unstable();
    for dot in &dots {
        change.supersede(*dot);
    }
    if change.returns_superseded {
        return store;
    }
    History::of(dots.into_iter().collect()).strip(&store)
}
