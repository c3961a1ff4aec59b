//! Maps from keys to other replicated data types, to any depth.

use alloc::vec::Vec;
use core::mem::replace;

use super::store::{DotMap, dot_store, forward_to_store};
use super::{Change, Collector, DotStore, Join, LwwRegister, Refusal};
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
    /// Removes a key with its value.
    Remove(K),
}

dot_store! {
    /// A map whose keys can be removed (OR-map). Values are of any replicated type, such as `OrMap<String, OrMap<u64, PnCounter>>`.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two updates of a key | both have their effect, by the rules of the value's type |
    /// | update, remove | the update remains; what the remover had seen is gone |
    ///
    /// A key exists while its value has any entry. A removed key leaves nothing behind. An update that writes nothing does not
    /// retain its key: adding 0 to a counter, or a value that loses in a minimum or maximum register.
    pub OrMap<K: Ord + Clone, S>(DotMap<K, S>)
}

impl<K: Ord + Clone, S> OrMap<K, S> {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&S> {
        self.0.values.get(key)
    }

    /// The keys with their values, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &S)> {
        self.0.values.iter()
    }
}

impl<K: Ord + Clone, S: DotStore> DotStore for OrMap<K, S> {
    type Op = MapOp<K, S::Op>;

    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        change.is_in_map = true;
        match op {
            MapOp::Update(key, op) => self.0.update(key, op, change).map(Self),
            MapOp::Remove(key) => Ok(Self(self.0.remove(&key, change))),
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
    /// A map in which the later of an update and a removal wins (LWW-map). Call
    /// [`Replica::set_wall_time`](super::Replica::set_wall_time) before a change.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two updates of a key | both have their effect, by the rules of the value's type |
    /// | update, remove | the later one, by timestamp, then by dot. If it is the update, what the remover had seen is gone |
    ///
    /// For a map that replaces whole values, use `LwwMap<K, LwwRegister<V>>`. A removed key leaves a tombstone, until that is
    /// [collected](super::Crdt::collect).
    pub LwwMap<K: Ord + Clone, S>(DotMap<K, Slot<S>>)
}

impl<K: Ord + Clone, S> LwwMap<K, S> {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&S> {
        self.0.values.get(key).and_then(Slot::visible)
    }

    /// The keys with their values, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &S)> {
        self.0.values.iter().filter_map(|(key, slot)| Some((key, slot.visible()?)))
    }
}

impl<K: Ord + Clone, S: DotStore> DotStore for LwwMap<K, S> {
    type Op = MapOp<K, S::Op>;

    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        change.is_in_map = true;
        let (key, op) = match op {
            MapOp::Update(key, op) => (key, Some(op)),
            MapOp::Remove(key) => (key, None),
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

/// The value of a key in an [`LwwMap`], and whether the key exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Slot<S> {
    exists: LwwRegister<bool>,
    value: S,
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

    fn apply(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let exists = op.is_some();
        let value = match op {
            None => self.value.clear(change),
            Some(op) if self.visible().is_some() || self.value.is_empty() => self.value.apply(op, change)?,
            // An update lost against a concurrent removal, and is hidden. It must not return with this one.
            Some(op) => {
                let mut updated = S::default();
                let delta = updated.apply(op, change)?;
                let mut value = replace(&mut self.value, updated).clear(change);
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
