//! What a cache stores, and for how long it is fresh.

use core::time::Duration;

use crate::config::{ConfigError, require};
use crate::routing::math::negative_log2;
use crate::time::Time;

/// `1000 * ln(2)`.
const MILLI_LN_2: u128 = 693;

/// The lifetimes of entries, and the limits of [`Flights`](super::Flights).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The time to live of a value; with 0, values are not stored. Default: 1 minute.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub fresh_for: Duration,
    /// For how long after that a value is served while it is reloaded (stale-while-revalidate). Default: 0.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub stale_for: Duration,
    /// The time to live of the result that there is no value (negative caching); with 0, it is not stored. It is never served
    /// stale. Default: 5 seconds.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub absent_for: Duration,
    /// Probabilistic early refresh (Vattani, Chierichetti and Lowenstein 2015): a read refreshes a fresh entry if it expires within
    /// a random time, whose mean is this percentage of its load time. 0 for never. Default: 100.
    pub early_refresh_percent: u16,
    /// The time after which a waiter replaces a loader; above 0. Default: 30 seconds.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub load_timeout: Duration,
    /// The most loaders and waiters, and the most waiting invalidations; above 0. Default: 65,536.
    pub max_callers: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            fresh_for: Duration::from_secs(60),
            stale_for: Duration::ZERO,
            absent_for: Duration::from_secs(5),
            early_refresh_percent: 100,
            load_timeout: Duration::from_secs(30),
            max_callers: 1 << 16,
        }
    }
}

/// What the storage holds for a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Entry<V> {
    /// The value; `None` if the source has none.
    pub value: Option<V>,
    /// The end of its time to live. The storage may evict the entry at any time, and should after [`Config::stale_for`] more.
    pub expires: Time,
    /// How long the load took.
    pub load_time: Duration,
}

impl<V> Entry<V> {
    /// The entry with these fields.
    #[must_use]
    pub const fn new(value: Option<V>, expires: Time, load_time: Duration) -> Self {
        Self { value, expires, load_time }
    }
}

/// What a read does with an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a reader must handle each")]
pub enum Freshness {
    /// Serve it.
    Fresh,
    /// Serve it, and request a [refresh](super::Request::Refresh).
    Refresh,
    /// Treat it as a miss.
    Expired,
}

impl Config {
    /// Decides what a read at `now` does with `entry`. Calls `choose` only close to the expiry.
    pub fn freshness<V>(&self, entry: &Entry<V>, now: Time, choose: impl FnOnce(u32) -> u32) -> Freshness {
        if now >= entry.expires {
            let is_served = entry.value.is_some() && now.since(entry.expires) < self.stale_for;
            return if is_served { Freshness::Refresh } else { Freshness::Expired };
        }
        let left = entry.expires.since(now).as_nanos();
        let mean = entry.load_time.as_nanos() * u128::from(self.early_refresh_percent) / 100;
        // An early refresh happens if the time left is below a random, exponentially distributed lead. With
        // 32 random bits, that lead is less than 23 times `mean` (33 × ln 2), so beyond that we can skip the
        // random number.
        if left > mean * 23 {
            return Freshness::Fresh;
        }
        let log2 = negative_log2(u64::from(choose(u32::MAX)) << 32 | 1 << 31);
        let lead = mean.saturating_mul(u128::from(log2) * MILLI_LN_2 / 1000) >> 32;
        if left <= lead { Freshness::Refresh } else { Freshness::Fresh }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        require!(!self.load_timeout.is_zero(), "load_timeout", "is 0: no load could end in time");
        require!(self.max_callers > 0, "max_callers", "is 0: every load would be refused");
        Ok(())
    }
}
