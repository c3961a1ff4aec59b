//! A set of dots that stays fast when ranges are added and removed in any order. It holds the dots that
//! changes have superseded.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::clock::{CausalContext, Dot, DotRange};

/// Up to this many ranges are kept in a sorted array. Beyond that we use a B-tree, because each insertion
/// into an array shifts all later ranges.
const FEW: usize = 32;

/// A set of dots. The variant depends only on the number of ranges, so equal sets compare equal. Encoded as a
/// [`CausalContext`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(from = "CausalContext"))]
pub(super) enum DotSet {
    Few(CausalContext),
    /// Ranges that neither overlap nor touch, keyed by their first dot.
    Many(BTreeMap<Dot, DotRange>),
}

impl Default for DotSet {
    #[inline]
    fn default() -> Self {
        Self::Few(CausalContext::default())
    }
}

impl From<CausalContext> for DotSet {
    fn from(dots: CausalContext) -> Self {
        if dots.runs().len() <= FEW {
            return Self::Few(dots);
        }
        Self::Many(dots.runs().iter().map(|run| (run.start(), *run)).collect())
    }
}

impl DotSet {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Few(dots) if dots.is_empty())
    }

    pub(super) fn count_runs(&self) -> usize {
        match self {
            Self::Few(dots) => dots.runs().len(),
            Self::Many(runs) => runs.len(),
        }
    }

    #[inline]
    pub(super) fn contains(&self, dot: Dot) -> bool {
        match self {
            Self::Few(dots) => dots.contains(dot),
            Self::Many(runs) => overlapping(runs, DotRange::of(dot)).next().is_some(),
        }
    }

    #[inline]
    pub(super) fn as_context(&self) -> Cow<'_, CausalContext> {
        match self {
            Self::Few(dots) => Cow::Borrowed(dots),
            Self::Many(runs) => Cow::Owned(context_of(runs.values().copied())),
        }
    }

    #[inline]
    pub(super) fn insert(&mut self, run: DotRange) {
        match self {
            Self::Few(dots) if dots.runs().len() < FEW => dots.insert_run(run),
            _ => self.edit_near(run, |dots| dots.insert_run(run)),
        }
    }

    pub(super) fn union(&mut self, other: &CausalContext) {
        other.runs().iter().for_each(|run| self.insert(*run));
    }

    pub(super) fn subtract(&mut self, other: &CausalContext) {
        for run in other.runs() {
            self.edit_near(*run, |dots| *dots = dots.difference(&(*run).into()));
        }
    }

    /// Applies `edit` to a context that contains at least the ranges that overlap or touch `run`, and then
    /// switches the variant if necessary.
    fn edit_near(&mut self, run: DotRange, edit: impl FnOnce(&mut CausalContext)) {
        match self {
            Self::Few(dots) => {
                edit(dots);
                *self = core::mem::take(dots).into();
            }
            Self::Many(runs) => {
                let wider =
                    DotRange { first: run.first.saturating_sub(1), last: run.last.saturating_add(1), ..run };
                let near: Vec<DotRange> = overlapping(runs, wider).collect();
                let mut dots = context_of(near.iter().rev().filter_map(|run| runs.remove(&run.start())));
                edit(&mut dots);
                runs.extend(dots.runs().iter().map(|run| (run.start(), *run)));
                if runs.len() <= FEW {
                    *self = Self::Few(self.as_context().into_owned());
                }
            }
        }
    }
}

/// The runs that share a dot with `range`, in descending order.
fn overlapping(runs: &BTreeMap<Dot, DotRange>, range: DotRange) -> impl Iterator<Item = DotRange> {
    let before_end = runs.range(..=Dot { actor: range.actor, seq: range.last }).rev();
    before_end.map(|(_, run)| *run).take_while(move |run| run.actor == range.actor && run.last >= range.first)
}

fn context_of(ascending: impl Iterator<Item = DotRange>) -> CausalContext {
    let mut dots = CausalContext::default();
    ascending.for_each(|run| dots.insert_run(run));
    dots
}

#[cfg(feature = "serde")]
impl serde::Serialize for DotSet {
    fn serialize<Sink: serde::Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        self.as_context().serialize(sink)
    }
}

#[cfg(feature = "check")]
impl crate::id::Permute for DotSet {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        let mut dots = self.as_context().into_owned();
        dots.permute(by);
        *self = dots.into();
    }
}
