//! Calls that a closed breaker admits without a token, and so without a lease.

use core::time::Duration;

use super::{Breaker, Change, Config, ConfigError, MAX_IN_FLIGHT, Mode, Phase, Ratio, Sample};
use crate::config::require;
use crate::time::{Delay, Time};

/// The configuration of a breaker that does not track calls while it is closed: `driver::admission::SharedBreaker`.
///
/// Such a breaker reads no clock and stores nothing to admit a call. So this type has no [`lease`](Config::lease),
/// [`max_in_flight`](Config::max_in_flight), [`slow`](Config::slow) or [`max_age`](Config::max_age), and a file with one
/// of these keys is refused. A call that hangs counts only when its timeout ends it.
/// A [policy](crate::resilience::policy) has all four settings. The defaults are those of [`Config`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct UntrackedConfig {
    /// See [`Config::window`].
    pub window: u32,
    /// See [`Config::min_calls`].
    pub min_calls: u32,
    /// See [`Config::threshold`].
    pub threshold: Ratio,
    /// See [`Config::open_for`].
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::delay"))]
    pub open_for: Delay,
    /// See [`Config::max_open_for`].
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::optional"))]
    pub max_open_for: Option<Duration>,
    /// See [`Config::probes`].
    pub probes: u32,
    /// See [`Config::probes_in_flight`].
    pub probes_in_flight: u32,
    /// See [`Config::probe_threshold`].
    pub probe_threshold: Ratio,
    /// A probe that has not ended after this time counts as failed; above zero. The [default](Config::DEFAULT_LEASE) follows
    /// the timeout of `SharedBreaker::call_within`.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub probe_lease: Duration,
}

impl Default for UntrackedConfig {
    fn default() -> Self {
        let tracked = Config::default();
        Self {
            window: tracked.window,
            min_calls: tracked.min_calls,
            threshold: tracked.threshold,
            open_for: tracked.open_for,
            max_open_for: tracked.max_open_for,
            probes: tracked.probes,
            probes_in_flight: tracked.probes_in_flight,
            probe_threshold: tracked.probe_threshold,
            probe_lease: tracked.lease,
        }
    }
}

impl UntrackedConfig {
    /// The defaults, but the breaker opens after this many consecutive failures.
    #[must_use]
    pub fn consecutive(failures: u32) -> Self {
        Self { window: failures, min_calls: failures, threshold: Ratio::ALL, ..Self::default() }
    }
}

impl Breaker {
    /// Creates a breaker that has tokens only for its probes. While it is closed, make calls without
    /// [`acquire`](Self::acquire), and [`record`](Self::record) their outcomes.
    ///
    /// # Errors
    /// [`ConfigError`], if `config` is invalid.
    pub fn untracked(config: UntrackedConfig) -> Result<Self, ConfigError> {
        require!(!config.probe_lease.is_zero(), "probe_lease", "is 0: every probe would count as failed");
        let probes = config.probes_in_flight;
        let fits = (1..=MAX_IN_FLIGHT).contains(&probes);
        require!(fits, "probes_in_flight", "is {probes}, but must be 1 to {MAX_IN_FLIGHT}");
        Self::new(Config {
            window: config.window,
            max_age: None,
            min_calls: config.min_calls,
            threshold: config.threshold,
            slow: None,
            open_for: config.open_for,
            max_open_for: config.max_open_for,
            probes: config.probes,
            probes_in_flight: config.probes_in_flight,
            probe_threshold: config.probe_threshold,
            lease: config.probe_lease,
            max_in_flight: probes,
        })
    }

    /// Counts `calls` without a token that began in the current [generation](Self::generation), and that all `failed` or all
    /// succeeded. Counts only while the breaker is closed, so such a call is never a probe. Reads the clock only if it
    /// needs the time.
    #[inline]
    pub fn record(
        &mut self,
        calls: u32,
        failed: bool,
        clock: impl Fn() -> Time,
        choose: impl FnOnce(u32) -> u32,
    ) -> Option<Change> {
        if self.phase != Phase::Closed || matches!(self.mode, Mode::Disabled | Mode::ForcedOpen) {
            return None;
        }
        // Fast path: the window already has `min_calls` outcomes and is below the threshold. Successes can
        // only lower the failure rate, so add them all without checking whether to open.
        if !failed && self.config.max_age.is_none() && self.window.len() >= self.config.min_calls {
            self.age_outage(calls);
            self.window.record_successes(&self.config, calls);
            return None;
        }
        let at = self.config.max_age.map_or(Time::ZERO, |_| clock());
        let opens = (0..calls.min(self.config.window)).any(|_| {
            self.age_outage(1);
            self.window.record(&self.config, Sample { failed, slow: false }, at);
            self.must_open()
        });
        opens.then(|| self.open(clock(), choose))
    }
}
