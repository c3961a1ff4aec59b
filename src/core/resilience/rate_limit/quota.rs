//! Quotas, and the arithmetic of all rate limiters.

use core::fmt;
use core::time::Duration;

use crate::config::{ConfigError, require};
use crate::resilience::{canonicalize_time, nanos};
use crate::time::Time;

/// A rate and a burst. In a file: `{ cells = 100, per = "1s", burst = 20 }`, or `{ interval_ns = 10000000, burst = 20 }`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Quota {
    /// The time that replenishes one cell.
    interval_ns: u64,
    burst: u32,
}

/// Why no cell was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Refusal {
    /// Too few cells are available.
    Limited {
        /// When they are available, unless another caller takes them.
        retry_after: Duration,
    },
    /// The request has more cells than the burst, and can never be granted.
    ExceedsBurst,
    /// The key is new, and a keyed limiter has no room for it.
    TooManyKeys,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Limited { retry_after } => {
                write!(f, "the rate limit is reached for another {retry_after:?}")
            }
            Self::ExceedsBurst => f.write_str("the request has more cells than the burst: split it"),
            Self::TooManyKeys => f.write_str("max_keys keys are in use: try again later"),
        }
    }
}

impl core::error::Error for Refusal {}

impl Quota {
    /// `cells` in each period `per`, and at most `burst` at once. The time for one cell is rounded up to nanoseconds.
    ///
    /// # Errors
    /// [`ConfigError`], if a number is 0, the rate is above one cell a nanosecond, or the burst takes centuries.
    pub fn new(cells: u32, per: Duration, burst: u32) -> Result<Self, ConfigError> {
        require!(cells > 0, "cells", "is 0: nothing would ever be replenished");
        require!(burst > 0, "burst", "is 0: nothing could ever be admitted");
        require!(nanos(per) >= cells.into(), "per", "is {per:?}, but {cells} cells need at least {cells} ns");
        let quota = Self { interval_ns: nanos(per).div_ceil(cells.into()), burst };
        let fits = quota.interval_ns.saturating_mul(burst.into()) <= u64::MAX / 4;
        require!(fits, "burst", "is {burst}, but must be replenished within 146 years");
        Ok(quota)
    }

    /// The time that replenishes one cell.
    #[must_use]
    pub const fn interval(self) -> Duration {
        Duration::from_nanos(self.interval_ns)
    }

    /// The most cells that are available at once.
    #[must_use]
    pub const fn burst(self) -> u32 {
        self.burst
    }

    /// The algorithm as a function of one word, for a compare-and-swap loop on a clock that never goes back. `full_at` is
    /// the theoretical arrival time: when the whole burst is available again. Returns its next value, and how long the
    /// caller must wait.
    ///
    /// # Errors
    /// [`Refusal`], if `cells` are not available within `max_wait`.
    #[inline]
    pub fn take(
        self,
        full_at: Time,
        cells: u32,
        max_wait: Duration,
        now: Time,
    ) -> Result<(Time, Duration), Refusal> {
        let mut bucket = Bucket::new(full_at.0.saturating_sub(now.0), now);
        let wait = bucket.take(self, cells, nanos(max_wait), now)?;
        let full_at =
            now.0.checked_add(bucket.debt).ok_or(Refusal::Limited { retry_after: Duration::MAX })?;
        Ok((Time(full_at), Duration::from_nanos(wait)))
    }

    /// How many nanoseconds it takes to replenish `cells`. `cells` must not exceed the burst, or this may
    /// overflow.
    #[inline]
    pub(super) const fn cost(self, cells: u32) -> u64 {
        self.interval_ns * cells as u64
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Quota {
    fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Quota {
            interval_ns: core::num::NonZeroU64,
            burst: u32,
        }
        #[derive(serde::Deserialize)]
        #[serde(rename = "Quota", deny_unknown_fields)]
        struct Written {
            #[serde(default, deserialize_with = "present")]
            interval_ns: Option<core::num::NonZeroU64>,
            burst: u32,
            #[serde(default, deserialize_with = "present")]
            cells: Option<u32>,
            #[serde(default, deserialize_with = "crate::time::text::optional")]
            per: Option<Duration>,
        }
        fn present<'de, T: serde::Deserialize<'de>, D: serde::Deserializer<'de>>(
            source: D,
        ) -> Result<Option<T>, D::Error> {
            T::deserialize(source).map(Some)
        }

        let written = if source.is_human_readable() {
            Written::deserialize(source)?
        } else {
            let Quota { interval_ns, burst } = Quota::deserialize(source)?;
            Written { interval_ns: Some(interval_ns), burst, cells: None, per: None }
        };
        let (cells, per) = match (written.interval_ns, written.cells, written.per) {
            (Some(interval_ns), None, None) => (1, Duration::from_nanos(interval_ns.get())),
            (None, Some(cells), Some(per)) => (cells, per),
            _ => {
                return Err(serde::de::Error::custom(
                    "a quota needs `cells` and `per`, or else `interval_ns`",
                ));
            }
        };
        Self::new(cells, per, written.burst).map_err(serde::de::Error::custom)
    }
}

#[cfg(feature = "arbitrary")]
impl<'a> arbitrary::Arbitrary<'a> for Quota {
    fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        let burst = u.int_in_range(1..=u32::MAX)?;
        Ok(Self { interval_ns: u.int_in_range(1..=u64::MAX / 4 / u64::from(burst))?, burst })
    }
}

/// The state of a rate limiter: its *debt*, which is the time in nanoseconds until all used cells are
/// replenished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::resilience) struct Bucket {
    /// The debt at the time `since`. It decreases by one for each nanosecond after that.
    debt: u64,
    /// When `debt` was last updated. Moved back if the clock goes back.
    since: Time,
}

impl Bucket {
    pub(in crate::resilience) const fn new(debt: u64, since: Time) -> Self {
        Self { debt, since }
    }

    #[inline]
    pub(in crate::resilience) const fn debt(self, now: Time) -> u64 {
        self.debt.saturating_sub(now.0.saturating_sub(self.since.0))
    }

    /// Moves `since` to `now` if the clock has gone back, so that replenishing resumes without waiting for
    /// the clock to catch up. Also does so once the debt is paid, so that a later step back cannot revive it.
    #[inline]
    pub(in crate::resilience) fn observe(&mut self, now: Time) {
        if now < self.since || self.debt(now) == 0 {
            *self = Self::new(self.debt(now), now);
        }
    }

    /// How many nanoseconds until `cells` are available. `cells` must not exceed the burst.
    #[inline]
    pub(in crate::resilience) const fn wait(self, quota: Quota, cells: u32, now: Time) -> u64 {
        self.debt(now).saturating_sub(quota.cost(quota.burst - cells))
    }

    /// Takes `cells`, and returns the nanoseconds until they may be used.
    #[inline]
    pub(in crate::resilience) fn take(
        &mut self,
        quota: Quota,
        cells: u32,
        max_wait: u64,
        now: Time,
    ) -> Result<u64, Refusal> {
        if cells > quota.burst {
            return Err(Refusal::ExceedsBurst);
        }
        let wait = self.wait(quota, cells, now);
        // Capping the wait at half the range of `u64` ensures that adding to the debt below cannot overflow.
        if wait > max_wait.min(u64::MAX / 2) {
            self.observe(now);
            return Err(Refusal::Limited { retry_after: Duration::from_nanos(wait) });
        }
        *self = Self::new(self.debt(now) + quota.cost(cells), now);
        Ok(wait)
    }

    pub(super) fn available(self, quota: Quota, now: Time) -> u32 {
        let used = self.debt(now).div_ceil(quota.interval_ns);
        quota.burst.saturating_sub(u32::try_from(used).unwrap_or(u32::MAX))
    }

    /// Rescales the debt when the quota changes. The number of used cells stays the same, but is capped at
    /// the new burst. Cells that were reserved beyond the old burst are all kept.
    pub(in crate::resilience) fn convert(&mut self, from: Quota, to: Quota, now: Time) {
        let convert = |debt: u64| {
            let debt = (u128::from(debt) * u128::from(to.interval_ns)).div_ceil(from.interval_ns.into());
            u64::try_from(debt).unwrap_or(u64::MAX)
        };
        let reserved = self.wait(from, 0, now);
        let used = convert(self.debt(now) - reserved).min(to.cost(to.burst));
        *self = Self::new(used.saturating_add(convert(reserved)), now);
    }

    pub(in crate::resilience) fn canonicalize(self, now: Time) -> Self {
        Self::new(self.debt, canonicalize_time(self.since, now, Duration::MAX))
    }
}
