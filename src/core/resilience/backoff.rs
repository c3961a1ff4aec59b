//! Exponential backoff with jitter.

use core::time::Duration;

use super::nanos;
use crate::time::Delay;

/// The largest number of steps into which a range is divided to draw the jitter.
pub const JITTER_STEPS: u32 = 1024;

/// Exponential backoff with jitter: a range of waits that doubles after each failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Backoff {
    /// The range of the first wait.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::delay"))]
    pub first: Delay,
    /// The longest wait. A range that reaches it keeps its proportions, so the jitter remains.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub max: Duration,
}

impl Backoff {
    /// Waits between zero and a limit that doubles from `first` to `max` (Brooker, "Exponential Backoff and Jitter",
    /// 2015).
    #[must_use]
    pub const fn full_jitter(first: Duration, max: Duration) -> Self {
        Self { first: Delay::between(Duration::ZERO, first), max }
    }

    /// The range after this many doublings.
    #[must_use]
    pub fn range(&self, doublings: u32) -> Delay {
        let first = longest(self.first);
        let doubled = nanos(first).saturating_mul(2_u64.saturating_pow(doublings));
        let max = Duration::from_nanos(doubled).max(first).min(self.max);
        if max == first {
            return Delay::between(self.first.min, max);
        }
        let min = u128::from(nanos(self.first.min)) * u128::from(nanos(max)) / first.as_nanos().max(1);
        Delay::between(Duration::from_nanos(u64::try_from(min).unwrap_or(u64::MAX)), max)
    }
}

/// The upper end of `range`, also if its ends are swapped.
pub(super) fn longest(range: Delay) -> Duration {
    range.max.max(range.min)
}

/// Picks a random wait from `range`, including both ends. Does not call `choose` if the range is a single
/// value.
pub(super) fn draw(range: Delay, choose: impl FnOnce(u32) -> u32) -> Duration {
    let span = longest(range).saturating_sub(range.min).as_nanos();
    let steps = u32::try_from(span).map_or(JITTER_STEPS, |span| span.saturating_add(1).min(JITTER_STEPS));
    let last = u128::from(steps.saturating_sub(1));
    if last == 0 {
        return range.min;
    }
    let step = u128::from(choose(steps)).min(last);
    let part = u64::try_from(span * step / last).unwrap_or(u64::MAX);
    range.min.saturating_add(Duration::from_nanos(part))
}
