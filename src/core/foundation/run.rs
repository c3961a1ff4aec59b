//! `Run`, an immutable list that is cheap to clone. It holds, for example, the log entries of one record or
//! message.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::ops::{Deref, Range};
use core::slice;

/// A run: consecutive, immutable values, such as the entries of one record. Clones share them. A single value needs no
/// allocation.
///
/// Taking a part of a run copies the values. So a short run never keeps a longer allocation alive, and a
/// memory limit only has to count the values that a run contains.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Run<E>(Values<E>);

/// Invariant: the length determines the variant, so `Many` never holds fewer than two values. That makes the
/// derived `PartialEq` and `Hash` depend only on the values.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Values<E> {
    None,
    One(E),
    /// Two or more.
    Many(Arc<[E]>),
}

impl<E> Run<E> {
    /// The run without values.
    pub const EMPTY: Self = Self(Values::None);

    /// A run of one value.
    #[must_use]
    pub const fn one(value: E) -> Self {
        Self(Values::One(value))
    }

    /// As `collect`, but faster: the length tells us the form, so we need not take two values out first.
    #[cfg(feature = "raft")]
    #[inline]
    pub(crate) fn from_exact(values: impl ExactSizeIterator<Item = E>) -> Self {
        if values.len() < 2 { values.collect() } else { Self(Values::Many(values.collect())) }
    }
}

impl<E: Clone> Run<E> {
    /// The values in `range`, as far as they exist: shared if these are all, otherwise copied.
    #[must_use]
    pub fn part(&self, range: Range<usize>) -> Self {
        let range = range.start..range.end.min(self.len());
        if range == (0..self.len()) {
            return self.clone();
        }
        self.get(range).unwrap_or_default().iter().cloned().collect()
    }

    /// The run of the results of `convert` for each value.
    #[must_use]
    pub fn map<F>(self, mut convert: impl FnMut(E) -> F) -> Run<F> {
        match self.0 {
            Values::None => Run::EMPTY,
            Values::One(value) => Run::one(convert(value)),
            Values::Many(values) => values.iter().cloned().map(convert).collect(),
        }
    }

    /// Appends the values to `all`. Moves a single value, and clones others.
    #[inline]
    pub(crate) fn append_to(self, all: &mut VecDeque<E>) {
        match self.0 {
            Values::None => {}
            Values::One(value) => all.push_back(value),
            Values::Many(values) => all.extend(values.iter().cloned()),
        }
    }
}

impl<E> Deref for Run<E> {
    type Target = [E];

    #[inline]
    fn deref(&self) -> &[E] {
        match &self.0 {
            Values::None => &[],
            Values::One(value) => slice::from_ref(value),
            Values::Many(values) => values,
        }
    }
}

impl<E> FromIterator<E> for Run<E> {
    fn from_iter<I: IntoIterator<Item = E>>(values: I) -> Self {
        let mut values = values.into_iter();
        let Some(first) = values.next() else { return Self::EMPTY };
        let Some(second) = values.next() else { return Self::one(first) };
        Self(Values::Many([first, second].into_iter().chain(values).collect()))
    }
}

impl<E> From<Vec<E>> for Run<E> {
    fn from(values: Vec<E>) -> Self {
        if values.len() < 2 { values.into_iter().collect() } else { Self(Values::Many(values.into())) }
    }
}

impl<E> Default for Run<E> {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl<E: fmt::Debug> fmt::Debug for Run<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl<E: PartialOrd> PartialOrd for Run<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (**self).partial_cmp(&**other)
    }
}

impl<E: Ord> Ord for Run<E> {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

#[cfg(feature = "serde")]
impl<E: serde::Serialize> serde::Serialize for Run<E> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde::Serialize::serialize(&**self, serializer)
    }
}

/// Deserializes through `Vec`, which does not preallocate an arbitrarily large length just because the input
/// claims it.
#[cfg(feature = "serde")]
impl<'de, E: serde::Deserialize<'de>> serde::Deserialize<'de> for Run<E> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <Vec<E> as serde::Deserialize>::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(feature = "arbitrary")]
impl<'a, E: arbitrary::Arbitrary<'a>> arbitrary::Arbitrary<'a> for Run<E> {
    fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        u.arbitrary_iter()?.collect()
    }
}

#[cfg(feature = "check")]
impl<E: crate::id::Permute + Clone> crate::id::Permute for Run<E> {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        match &mut self.0 {
            Values::None => {}
            Values::One(value) => value.permute(by),
            Values::Many(values) => Arc::make_mut(values).iter_mut().for_each(|value| value.permute(by)),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn run(values: Range<u8>) -> Run<u8> {
        values.collect()
    }

    #[test]
    fn runs_compare_by_their_values() {
        for length in 0..4 {
            let collected = run(0..length);
            assert_eq!(*collected, *(0..length).collect::<Vec<_>>());
            assert_eq!(collected, Run::from((0..length).collect::<Vec<_>>()));
            assert_eq!(collected, run(0..9).part(0..length.into()));
            assert_eq!(collected, collected.clone().map(|value| value));
            assert_eq!(collected == run(1..length + 1), length == 0, "other values, unless there are none");
        }
        assert!(run(1..3) < run(2..3) && Run::EMPTY < run(0..1), "the order is that of slices");
    }

    #[test]
    fn a_part_shares_all_values_or_copies_some() {
        let all = run(0..4);
        assert_eq!(all.part(0..9).as_ptr(), all.as_ptr());
        assert_eq!(*all.part(1..3), [1, 2]);
        assert_ne!(all.part(1..3).as_ptr(), all[1..].as_ptr());
        assert_eq!((all.part(3..9), all.part(4..9), all.part(7..9)), (Run::one(3), Run::EMPTY, Run::EMPTY));
    }

    #[test]
    fn appending_continues_after_the_last_value() {
        let mut all = VecDeque::new();
        [run(0..2), run(2..3), Run::EMPTY, run(3..6)].into_iter().for_each(|run| run.append_to(&mut all));
        assert_eq!(all, vec![0, 1, 2, 3, 4, 5]);
    }

    #[cfg(feature = "wire")]
    #[test]
    fn a_claimed_length_is_not_trusted() {
        let mut bytes = Vec::new();
        crate::wire::encode(&run(0..3), usize::MAX, &mut bytes).unwrap();
        assert_eq!(crate::wire::decode(&bytes), Ok(run(0..3)));
        // Forge a sequence that claims `u64::MAX` elements, but contains only one.
        let mut claim = Vec::new();
        crate::wire::encode(&(u64::MAX, 7_u8), usize::MAX, &mut claim).unwrap();
        assert_eq!(crate::wire::decode::<Run<u8>>(&claim), Err(crate::wire::DecodeError::Truncated));
    }
}
