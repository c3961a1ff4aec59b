//! The hybrid logical clock.

use core::fmt;

use crate::id::no_nodes_inside;

/// Bits of the counter that orders timestamps of the same millisecond.
const COUNTER_BITS: u32 = 16;

/// A timestamp of a [`HybridClock`]: milliseconds of wall time, and a counter within the millisecond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Timestamp(u64);

impl Timestamp {
    /// The first timestamp of a millisecond. Saturates after 8,900 years.
    #[must_use]
    pub const fn at(wall_ms: u64) -> Self {
        if wall_ms >> (u64::BITS - COUNTER_BITS) == 0 {
            Self(wall_ms << COUNTER_BITS)
        } else {
            Self(u64::MAX)
        }
    }

    /// The milliseconds of wall time.
    #[must_use]
    pub const fn wall_ms(self) -> u64 {
        self.0 >> COUNTER_BITS
    }
}

/// A timestamp that is further ahead of the wall clock than the bound of the [`HybridClock`] allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "a distance and its bound")]
pub struct ClockAhead {
    /// How far ahead it is, in milliseconds.
    pub ahead_ms: u64,
    /// The bound, in milliseconds.
    pub max_ahead_ms: u64,
}

impl fmt::Display for ClockAhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ahead_ms, max_ahead_ms } = self;
        write!(
            f,
            "the timestamp is {ahead_ms} ms ahead of the wall clock, but may be at most {max_ahead_ms} ms ahead"
        )
    }
}

impl core::error::Error for ClockAhead {}

/// A hybrid logical clock: timestamps near the wall clock that never contradict causality.
///
/// A timestamp is greater than all that this clock issued or observed before, even if the wall clock steps back.
///
/// One node with a wrong clock must not drag all others into the future. Therefore the clock issues no timestamp more than
/// `max_ahead_ms` ahead of the wall clock. An observed timestamp beyond this bound is reported and leaves the clock as it is.
/// Never reject the *data* that came with it: replicas that reject it would differ from those that do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct HybridClock {
    last: Timestamp,
    max_ahead_ms: u64,
}
no_nodes_inside!(Timestamp, HybridClock);

impl HybridClock {
    /// A clock whose timestamps are at most `max_ahead_ms` ahead of the wall clock.
    #[must_use]
    pub const fn new(max_ahead_ms: u64) -> Self {
        Self { last: Timestamp(0), max_ahead_ms }
    }

    /// Issues the timestamp of a new event. `wall_ms` is the present wall time, in milliseconds since any origin that all
    /// nodes share.
    ///
    /// # Errors
    /// [`ClockAhead`], if the next timestamp would be beyond the bound, because the wall clock has stepped back that far. The
    /// clock is unchanged.
    pub fn issue(&mut self, wall_ms: u64) -> Result<Timestamp, ClockAhead> {
        let Some(after_last) = self.last.0.checked_add(1) else {
            return Err(self.ahead(self.last, wall_ms));
        };
        let next = Timestamp(after_last).max(Timestamp::at(wall_ms));
        self.check(next, wall_ms)?;
        self.last = next;
        Ok(next)
    }

    /// Takes notice of a received timestamp. Later ones of this clock are greater.
    ///
    /// # Errors
    /// [`ClockAhead`], if the timestamp is beyond the bound. The clock is unchanged; merge the data all the same.
    pub fn observe(&mut self, received: Timestamp, wall_ms: u64) -> Result<(), ClockAhead> {
        self.check(received, wall_ms)?;
        self.last = self.last.max(received);
        Ok(())
    }

    const fn check(&self, timestamp: Timestamp, wall_ms: u64) -> Result<(), ClockAhead> {
        let ahead = self.ahead(timestamp, wall_ms);
        if ahead.ahead_ms > self.max_ahead_ms { Err(ahead) } else { Ok(()) }
    }

    const fn ahead(&self, timestamp: Timestamp, wall_ms: u64) -> ClockAhead {
        let ahead_ms = timestamp.wall_ms().saturating_sub(wall_ms);
        ClockAhead { ahead_ms, max_ahead_ms: self.max_ahead_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_increase_while_the_wall_clock_stands_still() {
        let mut clock = HybridClock::new(10);
        let first = clock.issue(1000).unwrap();
        let second = clock.issue(1000).unwrap();
        let third = clock.issue(995).unwrap();
        assert!(first < second && second < third);
        assert_eq!(third.wall_ms(), 1000);
        assert_eq!(clock.issue(1001), Ok(Timestamp::at(1001)));
    }

    #[test]
    fn an_effect_is_later_than_its_cause() {
        let (mut fast, mut slow) = (HybridClock::new(10), HybridClock::new(10));
        let cause = fast.issue(1010).unwrap();
        slow.observe(cause, 1000).unwrap();
        let effect = slow.issue(1000).unwrap();
        assert!(effect > cause);
    }

    #[test]
    fn a_timestamp_beyond_the_bound_leaves_the_clock_as_it_is() {
        let mut clock = HybridClock::new(10);
        let ahead = ClockAhead { ahead_ms: 11, max_ahead_ms: 10 };
        assert_eq!(clock.observe(Timestamp::at(1011), 1000), Err(ahead));
        assert_eq!(clock.issue(1000), Ok(Timestamp::at(1000)));
        assert_eq!(clock.issue(989), Err(ahead), "the wall clock stepped back");
        assert_eq!(clock.issue(1001), Ok(Timestamp::at(1001)));
    }

    #[test]
    fn the_end_of_time_is_no_overflow() {
        let mut clock = HybridClock::new(u64::MAX);
        clock.observe(Timestamp::at(u64::MAX), 0).unwrap();
        assert!(clock.issue(0).is_err());
    }
}
