//! Registers: a single value that can be written.
//!
//! A last-writer-wins register keeps all concurrent values, and picks the latest when it is read. If a join
//! dropped the older value, and the newer one were then removed with its key from a map, the result would
//! depend on the order of delivery. A write replaces all values that its replica has seen, whatever their
//! timestamps, so a timestamp far in the future cannot block the register.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::store::{Entries, dot_store, forward_to_store};
use super::{Change, DotStore, Join, Refusal, Unread};
use crate::clock::{Dot, Timestamp};

dot_store! {
    /// A multi-value register (MV-register). The operation is the new value.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two writes | both values remain, until the next write replaces them |
    pub MvRegister<V>(Writes<V>)
}

impl<V> MvRegister<V> {
    /// The values of the last writes: none before the first write, and several after concurrent ones.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.0.known.values().collect::<SmallVec<&V, 4>>().into_iter()
    }
}

impl<V: Clone + PartialEq> DotStore for MvRegister<V> {
    type Op = V;

    fn apply(&mut self, value: V, change: &mut Change<'_>) -> Result<Self, Refusal> {
        Ok(Self(self.0.replace(value, change)))
    }

    forward_to_store!();
}

dot_store! {
    /// A last-writer-wins register (LWW-register). The operation is the new value.
    ///
    /// Timestamps decide only between concurrent writes. A write replaces all that its replica has seen, even if a wrong clock
    /// gave that a timestamp far in the future.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two writes | the later one, by timestamp, then by dot |
    pub LwwRegister<V>(Writes<(Timestamp, V)>)
}

impl<V> LwwRegister<V> {
    /// The value; `None` before the first write, and if the latest write is [unknown](Self::has_unknown_value).
    #[must_use]
    pub fn value(&self) -> Option<&V> {
        // Pick the latest write here rather than in the join. We need the earlier ones too, because a
        // concurrent removal of the register from a map may remove only the latest.
        let &(dot, (at, ref value)) = self.0.known.iter().max_by_key(|(dot, (at, _))| (*at, *dot))?;
        (self.0.unread.latest_write() < Some((at, dot))).then_some(value)
    }

    /// The timestamp of the value.
    #[must_use]
    pub fn written_at(&self) -> Option<Timestamp> {
        let unknown = self.0.unread.latest_write().map(|(at, _)| at);
        self.0.known.values().map(|(at, _)| *at).max().max(unknown)
    }
}

impl<V: Clone + PartialEq> DotStore for LwwRegister<V> {
    type Op = V;

    fn apply(&mut self, value: V, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let at = change.timestamp(self.written_at());
        Ok(Self(self.0.replace((at, value), change)))
    }

    forward_to_store!();
}

dot_store! {
    /// A register that retains the greatest value ever written. The operation is a value; a smaller one has no effect.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two writes | the greater value |
    pub MaxRegister<V>(Writes<V>)
}

impl<V: Ord> MaxRegister<V> {
    /// The greatest value; `None` before the first write.
    #[must_use]
    pub fn value(&self) -> Option<&V> {
        self.0.known.values().max()
    }
}

impl<V: Ord + Clone> DotStore for MaxRegister<V> {
    type Op = V;

    fn apply(&mut self, value: V, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let is_greater =
            self.value().is_none_or(|greatest| value > *greatest || change.is_in_map && value == *greatest);
        Ok(if is_greater { Self(self.0.replace_known(value, change)) } else { Self::default() })
    }

    forward_to_store!();
}

dot_store! {
    /// A register that retains the least value ever written. The operation is a value; a greater one has no effect.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two writes | the smaller value |
    pub MinRegister<V>(Writes<V>)
}

impl<V: Ord> MinRegister<V> {
    /// The least value; `None` before the first write.
    #[must_use]
    pub fn value(&self) -> Option<&V> {
        self.0.known.values().min()
    }
}

impl<V: Ord + Clone> DotStore for MinRegister<V> {
    type Op = V;

    fn apply(&mut self, value: V, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let is_smaller =
            self.value().is_none_or(|least| value < *least || change.is_in_map && value == *least);
        Ok(if is_smaller { Self(self.0.replace_known(value, change)) } else { Self::default() })
    }

    forward_to_store!();
}

macro_rules! has_unknown_value {
    ($($register:ident),*) => {$(
        impl<V> $register<V> {
            /// Whether another release has written a value that `V` rejects, such as a new enum variant. Only a register inside a
            /// record retains such a value. Readers see it as absent.
            #[must_use]
            pub const fn has_unknown_value(&self) -> bool {
                !self.0.unread.is_empty()
            }
        }
    )*};
}

has_unknown_value!(MvRegister, LwwRegister, MaxRegister, MinRegister);

/// The entries of a register.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Writes<V> {
    pub(super) known: Entries<V>,
    /// The values that only another release can read.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) unread: Unread,
}

impl<V> Default for Writes<V> {
    fn default() -> Self {
        Self { known: Entries::default(), unread: Unread::NONE }
    }
}

impl<V: Clone> Writes<V> {
    #[inline]
    fn replace(&mut self, value: V, change: &mut Change<'_>) -> Self {
        let unread = self.unread.clear(change);
        Self { known: self.known.replace(value, change), unread }
    }

    /// Replaces only the values that we can decode. Minimum and maximum registers use this: we cannot compare
    /// an undecodable value, and it may be the real winner, so it must stay.
    fn replace_known(&mut self, value: V, change: &mut Change<'_>) -> Self {
        Self { known: self.known.replace(value, change), unread: Unread::NONE }
    }

    fn is_empty(&self) -> bool {
        self.known.is_empty() && self.unread.is_empty()
    }

    fn is_vacant(&self) -> bool {
        self.is_empty()
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.known.is_changed_by(&other.known, join) || self.unread.is_changed_by(&other.unread, join)
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self { known: self.known.clear(change), unread: self.unread.clear(change) }
    }

    #[inline]
    fn join(&mut self, other: &Self, join: &Join<'_>) {
        self.known.join(&other.known, join);
        self.unread.join(&other.unread, join);
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.known.dots(dots);
        self.unread.dots(dots);
    }
}
