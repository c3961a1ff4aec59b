//! Sets. A set maps each element to a flag, and the flag resolves conflicts.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::ops::RangeBounds;

use super::flag::{Flag, GrowFlag, TwoPhaseFlag};
use super::store::{DotMap, dot_store, forward_to_store};
use super::{Change, Collector, DisableWinsFlag, DotStore, EnableWinsFlag, Join, Keys, LwwRegister, Refusal};

/// An operation on a set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "sets add and remove")]
pub enum SetOp<K> {
    /// Adds an element.
    Add(K),
    /// Removes an element.
    Remove(K),
}

macro_rules! set {
    ($(#[$meta:meta])* $name:ident, $flag:ty) => {
        dot_store! {
            $(#[$meta])*
            pub $name<K: Ord + Clone>(DotMap<K, $flag>)
        }

        impl<K: Ord + Clone> $name<K> {
            /// Whether the element is in the set. It may be a borrowed form of the element, such as a `&str` for a `String`.
            #[must_use]
            pub fn contains<Q: Ord + ?Sized>(&self, element: &Q) -> bool
            where
                K: Borrow<Q>,
            {
                self.0.values.get(element).is_some_and(Flag::is_enabled)
            }

            /// Counts the elements, in time proportional to the set.
            #[must_use]
            #[allow(clippy::len_without_is_empty, reason = "it would shadow `DotStore::is_empty`")]
            pub fn len(&self) -> usize {
                self.iter().count()
            }

            /// The elements in a range, in ascending order.
            pub fn range<Q: Ord + ?Sized>(&self, elements: impl RangeBounds<Q>) -> impl Iterator<Item = &K>
            where
                K: Borrow<Q>,
            {
                let flags = self.0.values.range(elements);
                flags.filter(|(_, flag)| Flag::is_enabled(*flag)).map(|(element, _)| element)
            }

            /// The elements, in ascending order.
            pub fn iter(&self) -> impl Iterator<Item = &K> {
                self.0.values.iter().filter(|(_, flag)| Flag::is_enabled(*flag)).map(|(element, _)| element)
            }
        }

        impl<K: Ord + Clone> Keys for $name<K> {
            type Key = K;

            fn changed_keys(&self, other: &Self, join: &Join<'_>) -> Vec<K> {
                self.0.changed_keys(&other.0, join)
            }
        }

        impl<K: Ord + Clone> DotStore for $name<K> {
            type Op = SetOp<K>;

            fn apply(&mut self, op: SetOp<K>, change: &mut Change<'_>) -> Result<Self, Refusal> {
                let (element, contained) = match op {
                    SetOp::Add(element) => (element, true),
                    SetOp::Remove(element) => (element, false),
                };
                self.0.update(element, contained, change).map(Self)
            }

            fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
                self.0.collect(collector, change, |flag| <$flag>::IS_FINAL || Flag::is_enabled(flag)).map(Self)
            }

            forward_to_store!();
        }
    };
}

set! {
    /// An add-wins set, also called observed-remove set (OR-set).
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | add, remove | contained |
    ///
    /// A removed element leaves nothing behind.
    AddWinsSet, EnableWinsFlag
}
set! {
    /// A remove-wins set.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | add, remove | removed |
    ///
    /// A removed element leaves a tombstone, until that is [collected](super::Crdt::collect).
    RemoveWinsSet, DisableWinsFlag
}
set! {
    /// A last-writer-wins set (LWW-element-set).
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | add, remove | the later one, by timestamp, then by dot |
    ///
    /// A removed element leaves a tombstone, until that is [collected](super::Crdt::collect).
    LwwSet, LwwRegister<bool>
}
set! {
    /// A grow-only set (G-set). [`SetOp::Remove`] is [refused](Refusal::Final).
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | add, add | contained |
    GSet, GrowFlag
}
set! {
    /// A two-phase set (2P-set). What was removed can never be added again: that is [refused](Refusal::Final).
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | add, remove | removed for good |
    ///
    /// A removed element leaves a tombstone for good, also if the replica had not seen its addition.
    TwoPhaseSet, TwoPhaseFlag
}
