//! The causal context: an exact set of events.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::{Actor, Dot};
use crate::id::NodeId;

/// Consecutive events of one actor: `first..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "a range with its actor")]
pub struct DotRange {
    /// The actor.
    pub actor: Actor,
    /// The number of the first event, from 1.
    pub first: u64,
    /// The number of the last event.
    pub last: u64,
}

impl DotRange {
    /// The run of one event.
    #[inline]
    #[must_use]
    pub const fn of(dot: Dot) -> Self {
        Self { actor: dot.actor, first: dot.seq, last: dot.seq }
    }

    #[inline]
    pub(crate) const fn start(&self) -> Dot {
        Dot { actor: self.actor, seq: self.first }
    }

    const fn is_valid(&self) -> bool {
        1 <= self.first && self.first <= self.last
    }

    /// Whether `next` overlaps this range or follows it without a gap, so that the two can be merged. `next`
    /// must not start before this range.
    #[inline]
    fn reaches(&self, next: &Self) -> bool {
        self.actor == next.actor && next.first <= self.last.saturating_add(1)
    }
}

/// An exact set of events: a vector clock that can have gaps.
///
/// A replica that receives events in any order needs to know exactly which ones it has. Events without a gap form one
/// [`DotRange`], so the size is the number of actors and gaps, and not that of events. One actor needs 32 bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CausalContext {
    /// Sorted and maximal: no run overlaps another, or follows another without a gap.
    runs: SmallVec<DotRange, 1>,
}

impl CausalContext {
    /// Whether the set contains no event.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The number of events. Saturates.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.runs.iter().fold(0, |sum, run| sum.saturating_add(run.last - run.first + 1))
    }

    /// The events, as maximal runs in ascending order.
    #[inline]
    #[must_use]
    pub fn runs(&self) -> &[DotRange] {
        &self.runs
    }

    /// The number of runs that start at `dot` or before it.
    #[inline]
    fn starting_upto(&self, dot: Dot) -> usize {
        self.runs.partition_point(|run| run.start() <= dot)
    }

    /// The last run that starts at `dot` or before it, if it belongs to the same actor.
    #[inline]
    fn run_before(&self, dot: Dot) -> Option<&DotRange> {
        let at = self.starting_upto(dot).checked_sub(1)?;
        self.runs.get(at).filter(|run| run.actor == dot.actor)
    }

    /// Whether the event is in the set.
    #[inline]
    #[must_use]
    pub fn contains(&self, dot: Dot) -> bool {
        self.run_before(dot).is_some_and(|run| dot.seq <= run.last)
    }

    /// The greatest number of an event of `actor`; 0 if there is none.
    #[must_use]
    pub fn last(&self, actor: Actor) -> u64 {
        self.run_before(Dot { actor, seq: u64::MAX }).map_or(0, |run| run.last)
    }

    /// Whether all events of `other` are in this set.
    #[inline]
    #[must_use]
    pub fn is_superset(&self, other: &Self) -> bool {
        let runs = self.runs.as_slice();
        let mut next = 0;
        other.runs.iter().all(|run| {
            // Fast path: two replicas usually have mostly identical ranges, so try our next range before a
            // binary search.
            if runs.get(next) == Some(run) {
                next += 1;
                return true;
            }
            next = self.starting_upto(run.start());
            let before = next.checked_sub(1).and_then(|at| runs.get(at));
            before.is_some_and(|mine| mine.actor == run.actor && run.last <= mine.last)
        })
    }

    /// Adds an event. The number 0 belongs to no event, and is ignored.
    #[inline]
    pub fn insert(&mut self, dot: Dot) {
        self.insert_run(DotRange::of(dot));
    }

    /// Adds consecutive events. A run that is empty or begins at 0 is ignored.
    #[inline]
    pub fn insert_run(&mut self, run: DotRange) {
        if self.runs.is_empty() {
            *self = run.into();
        } else if run.is_valid() {
            self.merge_run(run);
        }
    }

    fn merge_run(&mut self, mut run: DotRange) {
        // Fast path: a range that comes after all existing ones can be appended without a search.
        if self.runs.last().is_some_and(|last| last.start() < run.start() && !last.reaches(&run)) {
            return self.runs.push(run);
        }
        // The runs in `from..upto` merge with the new one.
        let mut from = self.starting_upto(run.start());
        let mut upto = from;
        if let Some(before) = from.checked_sub(1).and_then(|at| self.runs.get(at))
            && before.reaches(&run)
        {
            if run.last <= before.last {
                return;
            }
            run.first = before.first;
            from -= 1;
        }
        while let Some(next) = self.runs.get(upto)
            && run.reaches(next)
        {
            run.last = run.last.max(next.last);
            upto += 1;
        }
        if let Some(first) = self.runs.get_mut(from)
            && from < upto
        {
            *first = run;
            self.runs.drain(from + 1..upto);
        } else {
            self.runs.insert(from, run);
        }
    }

    /// If `next` directly follows the last event that we have of its actor, returns a reference to that
    /// event's sequence number. The caller can raise it to add further events without a second search.
    #[inline]
    pub(crate) fn end_before(&mut self, next: Dot) -> Option<&mut u64> {
        let runs = self.runs.as_mut_slice();
        // Among a few actors, a scan is faster than a binary search.
        let run = if runs.len() <= 8 {
            runs.iter_mut().rfind(|run| run.actor == next.actor)?
        } else {
            let at = runs.partition_point(|run| run.actor <= next.actor).checked_sub(1)?;
            runs.get_mut(at).filter(|run| run.actor == next.actor)?
        };
        (run.last.checked_add(1) == Some(next.seq)).then_some(&mut run.last)
    }

    /// Adds all events of `other`.
    #[inline]
    pub fn union(&mut self, other: &Self) {
        // Each `insert_run` may shift the later ranges, so use it only for a few. Otherwise merge the two
        // sorted lists.
        if other.runs.len() <= 4 {
            return other.runs.iter().for_each(|run| self.insert_run(*run));
        }
        let mine = core::mem::take(&mut self.runs);
        self.runs.reserve(mine.len().max(other.runs.len()));
        let (mut left, mut right) = (mine.iter().peekable(), other.runs.iter().peekable());
        while let Some(next) = match (left.peek(), right.peek()) {
            (Some(a), Some(b)) if b.start() < a.start() => right.next(),
            (Some(_), _) => left.next(),
            (None, _) => right.next(),
        } {
            match self.runs.last_mut() {
                Some(last) if last.reaches(next) => last.last = last.last.max(next.last),
                _ => self.runs.push(*next),
            }
        }
    }

    /// The events of the actors that `select` selects.
    pub(crate) fn of_actors(&self, select: impl Fn(Actor) -> bool) -> Self {
        Self { runs: self.runs.iter().filter(|run| select(run.actor)).copied().collect() }
    }

    /// The runs of all actors of `node`.
    pub(crate) fn runs_of_node(&self, node: NodeId) -> &[DotRange] {
        let from = self.runs.partition_point(|run| run.actor.node < node);
        let upto = self.runs.partition_point(|run| run.actor.node <= node);
        self.runs.get(from..upto).unwrap_or_default()
    }

    /// The runs of `actor`.
    pub(crate) fn runs_of(&self, actor: Actor) -> &[DotRange] {
        let from = self.runs.partition_point(|run| run.actor < actor);
        let upto = self.runs.partition_point(|run| run.actor <= actor);
        self.runs.get(from..upto).unwrap_or_default()
    }

    /// The events that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.difference(&self.difference(other))
    }

    /// The events of this set that are not in `other`.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        let cuts = other.runs.as_slice();
        let mut next = 0;
        for run in &self.runs {
            // Fast path: two replicas usually have mostly identical ranges, so try the next range of `other`
            // before a binary search.
            if cuts.get(next) == Some(run) {
                next += 1;
                continue;
            }
            let mut run = *run;
            next = other.starting_upto(run.start());
            // Starts with the run of `other` that may contain the beginning of this one.
            for cut in cuts.iter().skip(next.saturating_sub(1)) {
                if cut.actor > run.actor || cut.actor == run.actor && cut.first > run.last {
                    break;
                }
                if cut.actor < run.actor || cut.last < run.first {
                    continue;
                }
                if cut.first > run.first {
                    rest.runs.push(DotRange { last: cut.first - 1, ..run });
                }
                // If `cut` covers the rest of `run`, mark `run` as empty by setting `first` to 0.
                let Some(first) = cut.last.checked_add(1).filter(|first| *first <= run.last) else {
                    run.first = 0;
                    break;
                };
                run.first = first;
            }
            if run.first > 0 {
                rest.runs.push(run);
            }
        }
        rest
    }
}

impl From<DotRange> for CausalContext {
    #[inline]
    fn from(run: DotRange) -> Self {
        if run.is_valid() { Self { runs: SmallVec::from([run]) } } else { Self::default() }
    }
}

impl FromIterator<Dot> for CausalContext {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Self {
        // Sort first, so that each insertion appends instead of shifting later ranges.
        let mut dots: Vec<Dot> = dots.into_iter().collect();
        dots.sort_unstable();
        let mut context = Self::default();
        dots.into_iter().for_each(|dot| context.insert(dot));
        context
    }
}

#[cfg(feature = "serde")]
impl CausalContext {
    /// Validates decoded ranges. They must be sorted, and must neither overlap nor touch, so that each set
    /// has only one encoding.
    pub(crate) fn checked(runs: SmallVec<DotRange, 1>) -> Result<Self, &'static str> {
        let apart = |pair: &[DotRange]| match pair {
            [a, b] => a.start() < b.start() && !a.reaches(b),
            _ => true,
        };
        if runs.iter().all(DotRange::is_valid) && runs.windows(2).all(apart) {
            Ok(Self { runs })
        } else {
            Err("the runs of a causal context are not sorted and maximal")
        }
    }
}

#[cfg(feature = "arbitrary")]
impl<'a> arbitrary::Arbitrary<'a> for CausalContext {
    fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        let mut context = Self::default();
        for run in u.arbitrary_iter()? {
            context.insert_run(run?);
        }
        Ok(context)
    }
}

#[cfg(feature = "check")]
impl crate::id::Permute for CausalContext {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        self.runs.permute(by);
        self.runs.sort_unstable();
    }
}
