//! The configuration of a circuit breaker, and its validation.

use core::time::Duration;

pub use crate::config::ConfigError;
use crate::config::require;
use crate::id::no_nodes_inside;
use crate::resilience::backoff::longest;
use crate::resilience::{Backoff, Ratio};
use crate::time::Delay;

/// The largest window: 128 KiB, and 512 KiB more with [`Config::max_age`].
pub const MAX_WINDOW: u32 = 1 << 16;

/// The largest number of outstanding tokens: 1.5 MiB of leases.
pub const MAX_IN_FLIGHT: u32 = 1 << 16;

/// How long a default lease lasts for a call without a timeout, and the longest default open time.
const MINUTE: Duration = Duration::from_secs(60);

/// The default of `open_for`. It is short, so that a brief failure causes only a brief outage, and it is a
/// range, so that breakers that opened together do not probe together.
const FIRST_OPENING: Delay = Delay::between(Duration::from_millis(750), Duration::from_millis(1250));

/// A default lease lasts this much longer than the timeout of its call, so that the caller reports the
/// timeout before the lease expires.
const GRACE: Duration = Duration::from_secs(1);

/// When a breaker opens, for how long, and when it closes again.
///
/// The defaults are a window of 100 outcomes, at least 100 calls before the threshold applies, a threshold of
/// one half, and rounds of 10 probes. The breaker first opens for about a second, and each failed round
/// doubles that time, up to a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// How many outcomes the window of the closed state holds: 1 to [`MAX_WINDOW`].
    pub window: u32,
    /// Makes the window time-based: an outcome leaves it at this age; above zero. `window` still bounds the memory, so
    /// choose it above the number of calls in this time.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::optional"))]
    pub max_age: Option<Duration>,
    /// The smallest number of outcomes in the window at which the breaker may open: 1 to `window`.
    pub min_calls: u32,
    /// The breaker opens when at least this share of the outcomes in the window are failures.
    pub threshold: Ratio,
    /// Opens the breaker also if too many calls are slow.
    pub slow: Option<SlowCalls>,
    /// How long the breaker stays open; above zero. If this is a range, each opening draws its wait from it
    /// (jitter), so that many breakers in front of one service do not all probe it at once. A service can
    /// [announce a shorter outage](super::Breaker::limit_open_time). Default: 0.75 to 1.25 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::delay"))]
    pub open_for: Delay,
    /// Exponential backoff: each failed half-open round doubles `open_for` up to this limit, until the breaker closes.
    /// At least the upper end of `open_for`. With `None`, the default `open_for` doubles up to a minute, and any
    /// other stays as it is.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::optional"))]
    pub max_open_for: Option<Duration>,
    /// The number of outcomes in a half-open round: 1 to [`MAX_WINDOW`].
    pub probes: u32,
    /// How many probes may be in flight at once, the first one included: 1 to `max_in_flight`.
    pub probes_in_flight: u32,
    /// A round reopens the breaker as soon as at least this share of its `probes` have failed. The breaker
    /// closes as soon as the remaining probes cannot reach it. `Ratio::new(1, probes)` reopens at any failure.
    pub probe_threshold: Ratio,
    /// How long a call may take; above zero. A token that has not ended by then counts as failed, so that the
    /// breaker never waits for ever for a lost caller.
    ///
    /// The [default](Self::DEFAULT_LEASE) follows the timeout of each call. Any other value applies to all calls.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub lease: Duration,
    /// How many tokens may be outstanding at once, in any state: 1 to [`MAX_IN_FLIGHT`]. The breaker allocates
    /// room for all of them when it is created, 24 bytes each.
    pub max_in_flight: u32,
}

/// The slow-call rate at which a breaker opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct SlowCalls {
    /// A call that succeeds or fails after this time or later is slow: above zero, up to [`Config::lease`].
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub after: Duration,
    /// The breaker opens when at least this share of the window, or of a half-open round, is slow.
    pub threshold: Ratio,
}

/// An operator's override: see [`Breaker::set_mode`](super::Breaker::set_mode).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum Mode {
    /// The breaker opens and closes by itself.
    #[default]
    Normal,
    /// Every call is admitted and counted, and the breaker never opens: for trying a configuration.
    MetricsOnly,
    /// Every call is admitted, and none is counted.
    Disabled,
    /// Every call is refused.
    ForcedOpen,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            window: 100,
            max_age: None,
            min_calls: 100,
            threshold: Ratio::HALF,
            slow: None,
            open_for: FIRST_OPENING,
            max_open_for: None,
            probes: 10,
            probes_in_flight: 10,
            probe_threshold: Ratio::HALF,
            lease: Self::DEFAULT_LEASE,
            max_in_flight: 1024,
        }
    }
}

impl Config {
    /// The default of [`lease`](Self::lease): 60 seconds, or [longer](Self::extended_lease) for a call with a longer timeout.
    ///
    /// This value is a marker. Its odd nanosecond only distinguishes it from an explicit lease of 60 seconds.
    pub const DEFAULT_LEASE: Duration = MINUTE.saturating_add(Duration::from_nanos(1));

    /// The argument of [`Breaker::extend_lease`](super::Breaker::extend_lease) for a call with this `timeout`. `None` if the
    /// lease is explicit, or long enough.
    #[must_use]
    pub fn extended_lease(&self, timeout: Duration) -> Option<Duration> {
        let needed = timeout.saturating_add(GRACE);
        (self.lease == Self::DEFAULT_LEASE && needed > MINUTE).then_some(needed)
    }

    /// The length of a lease that was not extended.
    pub(super) fn base_lease(&self) -> Duration {
        if self.lease == Self::DEFAULT_LEASE { MINUTE } else { self.lease }
    }

    /// The defaults, but the breaker opens after this many consecutive failures.
    #[must_use]
    pub fn consecutive(failures: u32) -> Self {
        Self { window: failures, min_calls: failures, threshold: Ratio::ALL, ..Self::default() }
    }

    /// The backoff that gives the open time after each number of failed half-open rounds.
    pub(super) fn backoff(&self) -> Backoff {
        let default = if self.open_for == FIRST_OPENING { MINUTE } else { longest(self.open_for) };
        Backoff { first: self.open_for, max: self.max_open_for.unwrap_or(default) }
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// [`ConfigError`]: the first invalid field.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let limits = [
            (self.window, MAX_WINDOW, "window"),
            (self.min_calls, self.window, "min_calls"),
            (self.probes, MAX_WINDOW, "probes"),
            (self.max_in_flight, MAX_IN_FLIGHT, "max_in_flight"),
            (self.probes_in_flight, self.max_in_flight, "probes_in_flight"),
        ];
        for (value, max, field) in limits {
            require!((1..=max).contains(&value), field, "is {value}, but must be 1 to {max}");
        }
        require!(!self.open_for.min.is_zero(), "open_for", "may be 0: the breaker could open without effect");
        require!(!self.lease.is_zero(), "lease", "is 0: every call would count as failed");
        require!(self.max_age != Some(Duration::ZERO), "max_age", "is 0: the window would always be empty");
        let (first, max, lease) = (longest(self.open_for), self.backoff().max, self.base_lease());
        require!(max >= first, "max_open_for", "is {max:?}, but must be at least open_for, {first:?}");
        if let Some(SlowCalls { after, .. }) = self.slow {
            let valid = !after.is_zero() && after <= self.lease;
            require!(valid, "slow.after", "is {after:?}, but must be above 0 and up to the lease, {lease:?}");
        }
        Ok(())
    }
}

no_nodes_inside!(Ratio, Config);

#[cfg(test)]
mod tests {
    use super::*;

    /// The default with one thing changed.
    fn refused(change: impl FnOnce(&mut Config)) -> Option<String> {
        let mut config = Config::default();
        change(&mut config);
        config.validate().err().map(|error| error.to_string())
    }

    #[test]
    fn the_default_config_is_valid() {
        assert_eq!(Config::default().validate(), Ok(()));
    }

    #[test]
    fn each_invalid_config_is_refused_with_its_error() {
        let refused = |change: fn(&mut Config)| refused(change).unwrap_or_default();
        assert_eq!(refused(|c| c.window = 0), "window is 0, but must be 1 to 65536");
        assert_eq!(refused(|c| c.window = MAX_WINDOW + 1), "window is 65537, but must be 1 to 65536");
        assert_eq!(refused(|c| c.min_calls = 0), "min_calls is 0, but must be 1 to 100");
        assert_eq!(refused(|c| c.min_calls = c.window + 1), "min_calls is 101, but must be 1 to 100");
        assert_eq!(refused(|c| c.probes = 0), "probes is 0, but must be 1 to 65536");
        assert_eq!(refused(|c| c.probes = MAX_WINDOW + 1), "probes is 65537, but must be 1 to 65536");
        assert_eq!(refused(|c| c.probes_in_flight = 0), "probes_in_flight is 0, but must be 1 to 1024");
        assert_eq!(refused(|c| c.probes_in_flight = 1025), "probes_in_flight is 1025, but must be 1 to 1024");
        assert_eq!(refused(|c| c.max_in_flight = 0), "max_in_flight is 0, but must be 1 to 65536");
        assert_eq!(
            refused(|c| c.max_in_flight = MAX_IN_FLIGHT + 1),
            "max_in_flight is 65537, but must be 1 to 65536"
        );
        assert!(refused(|c| c.max_age = Some(Duration::ZERO)).starts_with("max_age is 0"));
        assert!(refused(|c| c.max_open_for = Some(c.open_for.min / 2)).starts_with("max_open_for is 375ms"));
        let slow = refused(|c| c.slow = Some(SlowCalls { after: MINUTE * 2, threshold: Ratio::ALL }));
        assert!(slow.starts_with("slow.after is 120s"));
        assert!(refused(|c| c.open_for = Delay::exactly(Duration::ZERO)).starts_with("open_for "));
        assert_eq!(refused(|c| c.lease = Duration::ZERO), "lease is 0: every call would count as failed");
    }

    #[test]
    fn values_at_the_limits_are_valid() {
        assert_eq!(refused(|c| (c.window, c.min_calls) = (MAX_WINDOW, MAX_WINDOW)), None);
        assert_eq!(refused(|c| (c.max_in_flight, c.probes_in_flight) = (MAX_IN_FLIGHT, MAX_IN_FLIGHT)), None);
        assert_eq!(refused(|c| (c.window, c.min_calls, c.probes) = (1, 1, 1)), None);
        assert_eq!(refused(|c| (c.max_in_flight, c.probes_in_flight) = (1, 1)), None);
    }

    #[test]
    fn a_ratio_is_exact_at_its_edge() {
        let third = Ratio::new(1, 3).unwrap();
        assert!(third.is_reached_by(1, 3) && third.is_reached_by(100, 300));
        assert!(!third.is_reached_by(99, 300) && third.is_reached_by(u32::MAX, u32::MAX));
        assert!(!third.is_reached_by(0, 0), "nothing is no share of nothing");
        assert!(Ratio::new(0, 3).is_err() && Ratio::new(4, 3).is_err() && Ratio::new(0, 0).is_err());
        let least = Ratio::new(1, u32::MAX).unwrap();
        assert!(least.is_reached_by(1, u32::MAX) && !least.is_reached_by(0, u32::MAX));
    }
}
