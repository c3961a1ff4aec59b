//! Maps from keys to other replicated data types, to any depth.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::mem::replace;
use core::ops::RangeBounds;

use super::kernel::{History, Part};
use super::store::{Derived, DotMap, dot_store, forward_to_store};
use super::{Change, Collector, DotStore, Join, Keys, LwwRegister, Refusal, Scope};
use crate::clock::{CausalContext, Dot};

/// An operation on a map whose values have operations of type `O`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "maps update and remove")]
pub enum MapOp<K, O> {
    /// Changes the value of a key. A missing key begins with an empty value.
    Update(K, O),
    /// Removes a key with its value. [Refused](Refusal::RemovesCounter) if the value has a count, and by an [`LwwMap`] also if
    /// it could get one.
    Remove(K),
}

/// Implements the read methods of a map. Each stored value must have a method `visible`, which returns what
/// readers see, or `None` if the key is hidden.
macro_rules! keyed {
    ($name:ident) => {
        impl<K: Ord + Clone, S> $name<K, S> {
            /// The value of a key. It may be a borrowed form of the key, such as a `&str` for a `String`.
            #[must_use]
            pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&S>
            where
                K: Borrow<Q>,
            {
                self.0.values.get(key)?.visible()
            }

            /// Counts the keys, in time proportional to the map.
            #[must_use]
            #[allow(clippy::len_without_is_empty, reason = "it would shadow `DotStore::is_empty`")]
            pub fn len(&self) -> usize {
                self.iter().count()
            }

            /// The keys with their values, in ascending order.
            pub fn iter(&self) -> impl Iterator<Item = (&K, &S)> {
                self.0.values.iter().filter_map(|(key, stored)| Some((key, stored.visible()?)))
            }

            /// The keys in a range with their values, in ascending order.
            pub fn range<Q: Ord + ?Sized>(&self, keys: impl RangeBounds<Q>) -> impl Iterator<Item = (&K, &S)>
            where
                K: Borrow<Q>,
            {
                self.0.values.range(keys).filter_map(|(key, stored)| Some((key, stored.visible()?)))
            }
        }

        impl<K: Ord + Clone, S: DotStore> Keys for $name<K, S> {
            type Key = K;

            fn changed_keys(&self, other: &Self, join: &Join<'_>) -> Vec<K> {
                self.0.changed_keys(&other.0, join)
            }
        }
    };
}
pub(super) use keyed;

dot_store! {
    /// A map whose keys can be removed (OR-map). Values are of any replicated type, such as `OrMap<String, OrMap<u64, PnCounter>>`.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two updates of a key | both have their effect, by the rules of the value's type |
    /// | update, remove | the update remains; what the remover had seen is gone |
    ///
    /// Of a record, only the updated fields would remain. For records, and for counters that you remove, use a [`RecordMap`](super::RecordMap).
    ///
    /// A key exists while its value has any entry. A removed key leaves nothing behind, except for the
    /// [tombstones of lists](super::List#tombstones). An update that writes nothing does not retain its key: adding 0 to a counter,
    /// a value that loses in a minimum or maximum register, or a move in a list.
    pub OrMap<K: Ord + Clone, S>(DotMap<K, Tenant<S>>)
}

keyed!(OrMap);

impl<K: Ord + Clone, S: DotStore> DotStore for OrMap<K, S> {
    type Op = MapOp<K, S::Op>;

    const HAS_LISTS: bool = S::HAS_LISTS;

    fn has_counter() -> bool {
        S::has_counter()
    }

    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        change.is_in_map = true;
        match op {
            MapOp::Update(key, op) => self.0.update(key, op, change).map(Self),
            MapOp::Remove(key) => {
                check_removal(self.0.values.get(&key))?;
                Ok(Self(self.0.remove(&key, change)))
            }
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

/// Refuses the removal of a value that contains a count. An increment carries the running total of its
/// author, so one that is concurrent with the removal would bring the whole total back.
fn check_removal<S: DotStore>(value: Option<&S>) -> Result<(), Refusal> {
    let Some(value) = value else { return Ok(()) };
    let mut dots = Vec::new();
    value.dots(&mut dots);
    dots.sort_unstable();
    let entries = History::of(dots.into_iter().collect());
    if entries.finds(Part::ReturningCounter, value) { Err(Refusal::RemovesCounter) } else { Ok(()) }
}

/// The value of a key in an [`OrMap`], with a cached flag for whether it is [vacant](DotStore::is_vacant) and
/// so hidden from readers. The read methods of a map have no `S: DotStore` bound and cannot call `is_vacant`.
/// So we update the flag on every change, and when a state is decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Tenant<S> {
    pub(super) value: S,
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "check", permute(skip))]
    is_hidden: Derived<bool>,
}

impl<S> Tenant<S> {
    fn visible(&self) -> Option<&S> {
        (!self.is_hidden.0).then_some(&self.value)
    }
}

impl<S: DotStore> Tenant<S> {
    #[inline]
    pub(super) fn new(value: S) -> Self {
        Self { is_hidden: Derived(value.is_vacant()), value }
    }

    #[inline]
    fn edit<R>(&mut self, edit: impl FnOnce(&mut S) -> R) -> R {
        let result = edit(&mut self.value);
        self.is_hidden.0 = self.value.is_vacant();
        result
    }
}

impl<S: DotStore> DotStore for Tenant<S> {
    type Op = S::Op;

    fn is_empty(&self) -> bool {
        self.value.is_empty()
    }

    fn is_vacant(&self) -> bool {
        self.is_hidden.0 || self.value.is_vacant()
    }

    fn apply(&mut self, op: S::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        self.edit(|value| value.apply(op, change)).map(Self::new)
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self::new(self.edit(|value| value.clear(change)))
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        self.edit(|value| value.join(&other.value, join));
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.value.is_changed_by(&other.value, join)
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        self.edit(|value| value.collect(collector, change)).map(Self::new)
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        self.value.sum_entries(ended);
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.value.dots(dots);
    }
}

dot_store! {
    /// A map in which the later of an update and a removal wins (LWW-map).
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two updates of a key | both have their effect, by the rules of the value's type |
    /// | update, remove | the later one, by timestamp, then by dot. If it is the update, what the remover had seen is gone |
    ///
    /// For a map that replaces whole values, use `LwwMap<K, LwwRegister<V>>`. A removed key leaves a tombstone, until that is
    /// [collected](super::Crdt::collect).
    ///
    /// If the values contain a counter, every removal is [refused](Refusal::RemovesCounter).
    /// Use a [`RecordMap`](super::RecordMap) for those.
    pub LwwMap<K: Ord + Clone, S>(DotMap<K, Slot<S>>)
}

keyed!(LwwMap);

impl<K: Ord + Clone, S: DotStore> DotStore for LwwMap<K, S> {
    type Op = MapOp<K, S::Op>;

    const HAS_LISTS: bool = S::HAS_LISTS;

    fn has_counter() -> bool {
        S::has_counter()
    }

    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        change.is_in_map = true;
        let (key, op) = match op {
            MapOp::Update(key, op) => (key, Some(op)),
            // This removal can win against a count that it has not seen. The next update then clears that count
            // (see `Slot::apply`), and a concurrent increment would bring it back. So it is not enough that the
            // value has no count now.
            MapOp::Remove(_) if S::has_counter() => return Err(Refusal::RemovesCounter),
            MapOp::Remove(key) => {
                check_removal(self.0.values.get(&key).map(|slot| &slot.value))?;
                (key, None)
            }
        };
        self.0.update(key, op, change).map(Self)
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        self.0.collect(collector, change, |slot| slot.visible().is_some()).map(Self)
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        self.0.sum_entries(ended);
    }

    forward_to_store!();
}

/// The value of a key in an [`LwwMap`] or of a version in a [`RecordMap`](super::RecordMap), and whether it exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Slot<S> {
    pub(super) exists: LwwRegister<bool>,
    pub(super) value: S,
}

impl<S> Slot<S> {
    fn visible(&self) -> Option<&S> {
        (self.exists.value() == Some(&true)).then_some(&self.value)
    }
}

impl<S: DotStore> DotStore for Slot<S> {
    /// `None` removes the key.
    type Op = Option<S::Op>;

    fn is_empty(&self) -> bool {
        self.exists.is_empty() && self.value.is_empty()
    }

    fn is_vacant(&self) -> bool {
        self.exists.is_empty() && self.value.is_vacant()
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.exists.is_changed_by(&other.exists, join) || self.value.is_changed_by(&other.value, join)
    }

    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let exists = op.is_some();
        let value = match op {
            None => self.value.clear(change),
            Some(op) if self.visible().is_some() || self.value.is_vacant() => self.value.apply(op, change)?,
            // The key is hidden but still has a value: an earlier update lost against a concurrent removal.
            // This update makes the key visible again, so start from an empty value, or the lost update would
            // reappear.
            Some(op) => {
                let mut updated = S::default();
                let delta = updated.apply(op, change)?;
                let mut hidden = replace(&mut self.value, updated);
                let mut value = hidden.clear(change);
                // `clear` has left the tombstones of any lists in `hidden`. Keep them, because concurrent
                // insertions may use them as parents.
                self.value.join(&hidden, &Join::new(None, &History::default(), Scope::Delta));
                change.combine(&mut value, &delta);
                value
            }
        };
        Ok(Self { exists: self.exists.apply(exists, change)?, value })
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self { exists: self.exists.clear(change), value: self.value.clear(change) }
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        self.exists.join(&other.exists, join);
        self.value.join(&other.value, join);
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        Some(Self { exists: LwwRegister::default(), value: self.value.collect(collector, change)? })
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        self.value.sum_entries(ended);
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.exists.dots(dots);
        self.value.dots(dots);
    }
}
