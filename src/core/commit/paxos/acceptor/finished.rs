//! A compact set of the numbers of finished transactions, for one coordinator.
//!
//! A coordinator numbers its transactions in ascending order, and nearly all of them finish. So the finished
//! numbers form a few ranges (*spans*), with gaps for transactions that are unfinished or never reached this
//! acceptor. We store the spans instead of a single low watermark, which could move past a transaction that
//! the other nodes are still deciding and lock this acceptor out of it. Only when there are too many gaps do
//! we replace the lowest spans with a low watermark. At or below the watermark, we take part in no new
//! transaction.

use smallvec::SmallVec;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct FinishedNumbers {
    /// For numbers up to and including this one, we no longer know which are finished and which we never saw.
    pub(super) low_watermark: u64,
    /// Spans `first..=last` above the low watermark. Invariant: ascending, with a gap between any two.
    pub(super) spans: SmallVec<(u64, u64), 2>,
}

impl FinishedNumbers {
    /// Restores a stored set; `None` if it violates the invariants.
    pub(super) fn from_parts(low_watermark: u64, spans: &[(u64, u64)]) -> Option<Self> {
        let mut end = low_watermark;
        for (at, (first, last)) in spans.iter().enumerate() {
            // The first span may begin right above the low watermark.
            let gap = u64::from(at > 0);
            if first > last || *first <= end.checked_add(gap)? {
                return None;
            }
            end = *last;
        }
        Some(Self { low_watermark, spans: SmallVec::from(spans) })
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        let at = self.spans.partition_point(|(_, last)| *last < number);
        self.spans.get(at).is_some_and(|(first, _)| *first <= number)
    }

    /// Adds `number`. If there are more than `max` spans then, replaces the lowest by a higher low watermark. Numbers
    /// at or below the low watermark change nothing.
    pub(super) fn insert(&mut self, number: u64, max: usize) {
        if number <= self.low_watermark || self.contains(number) {
            return;
        }
        let at = self.spans.partition_point(|(_, last)| *last < number);
        let follows = at.checked_sub(1).is_some_and(|before| {
            self.spans.get(before).is_some_and(|(_, last)| last.checked_add(1) == Some(number))
        });
        let precedes = self.spans.get(at).is_some_and(|(first, _)| number.checked_add(1) == Some(*first));
        match (follows, precedes) {
            (true, true) => {
                let (_, end) = self.spans.remove(at);
                self.widen(at, |span| span.1 = end);
            }
            (true, false) => self.widen(at, |span| span.1 = number),
            (false, true) => self.widen(at.saturating_add(1), |span| span.0 = number),
            (false, false) => self.spans.insert(at, (number, number)),
        }
        while self.spans.len() > max {
            let (_, last) = self.spans.remove(0);
            self.low_watermark = last;
        }
    }

    /// Changes the span before index `at`.
    fn widen(&mut self, at: usize, change: impl FnOnce(&mut (u64, u64))) {
        if let Some(span) = at.checked_sub(1).and_then(|at| self.spans.get_mut(at)) {
            change(span);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;

    #[test]
    fn finished_numbers_are_exact_in_any_order() {
        let mut over = FinishedNumbers::default();
        let mut reference = BTreeSet::new();
        let mut number = 7_u64;
        for _ in 0..200 {
            number = number * 37 % 101;
            over.insert(number, usize::MAX);
            reference.insert(number);
            for asked in 0..110 {
                assert_eq!(over.contains(asked), reference.contains(&asked), "{asked} of {over:?}");
            }
            assert_eq!(FinishedNumbers::from_parts(over.low_watermark, &over.spans), Some(over.clone()));
        }
    }

    #[test]
    fn too_many_gaps_raise_the_low_watermark() {
        let mut over = FinishedNumbers::default();
        for number in [2, 4, 6, 8] {
            over.insert(number, 2);
        }
        assert_eq!((over.low_watermark, &over.spans[..]), (4, &[(6, 6), (8, 8)][..]));
        over.insert(3, 2);
        assert!(!over.contains(3), "numbers below the low watermark are not distinguished");
        over.insert(u64::MAX, 2);
        over.insert(u64::MAX - 1, 2);
        assert_eq!((over.low_watermark, &over.spans[..]), (6, &[(8, 8), (u64::MAX - 1, u64::MAX)][..]));
    }

    #[test]
    fn touching_or_unordered_spans_are_rejected() {
        for spans in [&[(3, 2)][..], &[(1, 2), (3, 4)], &[(5, 6), (1, 2)], &[(0, 1)]] {
            assert_eq!(FinishedNumbers::from_parts(0, spans), None, "{spans:?}");
        }
        assert_eq!(FinishedNumbers::from_parts(4, &[(4, 5)]), None);
        assert!(FinishedNumbers::from_parts(u64::MAX, &[]).is_some());
        assert!(FinishedNumbers::from_parts(4, &[(5, 5), (7, 9)]).is_some());
    }
}
