//! An adaptive concurrency limit: finds how many calls a service can take at once, by additive increase and
//! multiplicative decrease (AIMD; Chiu and Jain, 1989). As in TCP Vegas, rising latency is the sign of a queue.
//!
//! Applications call `driver::admission::SharedPolicy::adaptive`. In an event loop of your own, pass the limit to
//! [`Policy::set_limit`](super::policy::Policy::set_limit).
//!
//! The limit changes after each *round* of 16 signals. The *baseline* is the upper quartile of the latency without a
//! queue. A call is *slow* if it takes longer than [`Config::tolerance_percent`] of the baseline.
//!
//! | the round | the limit |
//! |---|---|
//! | most calls were slow, or two were [overloaded](Signal::Overloaded) | falls by a quarter, at most once for each round trip |
//! | otherwise, if half of the limit was in use | rises by one |
//!
//! The baseline always follows a drop in latency. It follows a rise only if less than half of the limit is in
//! use, or if the limit is at its minimum, because queueing is then unlikely to be the cause. So lasting
//! overload cannot raise the baseline. The price is that if a busy service slows down for another reason, the
//! limit falls to its minimum before it rises again. The same happens to a service that times out on a tenth
//! of its calls even without load: raise [`Config::min`] for such a service.
//!
//! *Mixed latencies*, such as the hits and misses of a cache, can make most calls of a round slow without any queue. So the
//! baseline also rises if some calls are still fast, and the slow ones take as long as they did at twice the load. If their
//! latencies scatter widely, that comparison can err: the limit then recovers later, or settles higher under overload.
//! It can also settle higher after the service has changed its speed or its capacity.
//!
//! ```
//! use core::time::Duration;
//! use quorate::resilience::adaptive::{AdaptiveLimit, Config, Signal};
//! use quorate::time::Time;
//!
//! let (mut limit, mut now) = (AdaptiveLimit::new(Config::default(), 100)?, Time::ZERO);
//! for (millis, expected) in [(10, 17), (10, 18), (50, 13)] {
//!     let began = now;
//!     now = now.after(Duration::from_millis(millis));
//!     (0..16).for_each(|_| limit.record(Signal::Succeeded, 16, began, now));
//!     assert_eq!(limit.limit(), expected);
//! }
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```

use crate::config::{ConfigError, require};
use crate::time::Time;

/// The number of finished calls in one round. The limit is adjusted after each round.
const ROUND: usize = 16;

/// The start, the minimum and the sensitivity of an adaptive limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The lowest limit: at least 1. Default: 2.
    pub min: u32,
    /// The first limit, under which the first baseline is measured: `min` to the maximum. Default: 16.
    /// Above the capacity of the service, the baseline includes a queue, and the limit stays too high.
    pub initial: u32,
    /// A call is slow beyond this percentage of the baseline: above 100. Default: 200.
    pub tolerance_percent: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self { min: 2, initial: 16, tolerance_percent: 200 }
    }
}

/// How an admitted call ended. A refused call is no signal. Nor is a permanent error such as "not found", which may be far
/// faster or slower than a success without any queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Signal {
    /// Its time is a sample of the latency.
    Succeeded,
    /// It failed or was cancelled. Its time is no sample, and it counts only if it was slow: an outer timeout looks so.
    Unsuccessful,
    /// It timed out, or the service declined it because of its load.
    Overloaded,
}

/// An adaptive concurrency limit. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AdaptiveLimit {
    config: Config,
    max_calls: u32,
    limit: u32,
    /// The latency without queueing, in nanoseconds. `None` until a round has had a successful call.
    baseline: Option<u64>,
    /// A moving average of the rounds' latencies. Under load, the baseline follows this average downwards. If
    /// it followed single rounds, noisy latencies would keep pulling it lower.
    recent: u64,
    /// When the limit was last decreased. Moved back if the clock goes back.
    decreased: Time,
    round: Round,
    mix: Mix,
}

/// Handles a mix of fast and slow calls, such as cache hits and misses. Decides whether the slow calls are
/// inherently slow, or wait in a queue that the fast ones bypass. If they are about as slow at half the load,
/// we take that as evidence that there is no queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Mix {
    /// The concurrency and the latency of the busiest round that had about the current latency.
    busiest: Option<(u32, u64)>,
    /// A latency that stayed the same when the load halved. We remember it because a streak of fast calls can
    /// lower the baseline again, and we would otherwise have to rediscover it.
    inherent: Option<u64>,
}

impl Mix {
    /// Records a slow round that also had fast calls. Returns whether its `latency` is independent of the load.
    fn explains(&mut self, load: u32, latency: u64, tolerated: u128) -> bool {
        let is_alike = |other: u64| latency.abs_diff(other) <= other / 3;
        // We compare this round with `busiest` only if their latencies are similar, because otherwise the
        // service may have changed. A real queue would stay near `tolerated`, since the limit falls above
        // that. So far above `tolerated`, we can put up to a factor of three down to noise.
        let is_far = u128::from(latency) > 8 * tolerated;
        let is_comparable =
            |other: u64| is_alike(other) || (is_far && latency.max(other) / 3 < latency.min(other));
        match self.busiest.filter(|(_, other)| is_comparable(*other)) {
            Some((most, other)) if load <= most / 2 && latency >= other - other / 8 => {
                self.inherent = Some(latency);
            }
            Some((most, _)) if load <= most => {}
            _ => self.busiest = Some((load, latency)),
        }
        self.inherent.is_some_and(is_alike)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Round {
    signals: usize,
    /// The latencies of the successful calls, in nanoseconds. Only the first `successes` elements are valid.
    latencies: [u64; ROUND],
    successes: usize,
    slow: usize,
    overloaded: usize,
    /// How many of the calls began before the last decrease. They say nothing about the current limit.
    outdated: usize,
    most_running: u32,
}

impl AdaptiveLimit {
    /// Creates a limit that stays between [`Config::min`] and `max_calls`.
    ///
    /// # Errors
    /// [`ConfigError`], if `config` is invalid.
    pub fn new(config: Config, max_calls: u32) -> Result<Self, ConfigError> {
        let Config { min, initial, tolerance_percent: percent } = config;
        require!((1..=max_calls).contains(&min), "min", "is {min}, but must be 1 to max_calls, {max_calls}");
        let fits = (min..=max_calls).contains(&initial);
        require!(fits, "initial", "is {initial}, but must be min, {min}, to max_calls, {max_calls}");
        require!(percent > 100, "tolerance_percent", "is {percent}, but must be above 100");
        let round = Round::default();
        Ok(Self {
            config,
            max_calls,
            limit: initial,
            baseline: None,
            recent: 0,
            decreased: Time::ZERO,
            round,
            mix: Mix::default(),
        })
    }

    /// How many calls may run at once. After a decrease, more may still be running.
    #[must_use]
    pub const fn limit(&self) -> u32 {
        self.limit
    }

    /// Counts a call that was admitted at `began`, after any wait in a queue, and ends `now`. `running` includes it.
    pub fn record(&mut self, signal: Signal, running: u32, began: Time, now: Time) {
        self.decreased = self.decreased.min(now);
        // If the clock has gone back, we don't know how long the call took, so ignore it.
        let Some(took) = now.0.checked_sub(began.0) else { return };
        let is_slow = self.baseline.is_some_and(|baseline| u128::from(took) > self.tolerated(baseline));
        let round = &mut self.round;
        match signal {
            Signal::Succeeded => {
                round.latencies[round.successes] = took;
                round.successes += 1;
            }
            Signal::Unsuccessful if is_slow => {}
            Signal::Unsuccessful => return,
            Signal::Overloaded => round.overloaded += 1,
        }
        round.signals += 1;
        round.slow += usize::from(is_slow);
        round.outdated += usize::from(began < self.decreased);
        round.most_running = round.most_running.max(running);
        if round.signals == ROUND {
            self.end_round(now);
        }
    }

    fn tolerated(&self, baseline: u64) -> u128 {
        u128::from(baseline) * u128::from(self.config.tolerance_percent) / 100
    }

    /// Whether a slow round is explained by a mix of fast and inherently slow calls, rather than by a queue.
    /// `fast` and `slow` are the lower and the upper quartile of the round's latencies.
    fn is_inherent(&mut self, load: u32, fast: u64, slow: u64) -> bool {
        let Some(baseline) = self.baseline else { return false };
        let tolerated = self.tolerated(baseline);
        let is_mixed = fast <= baseline.saturating_add(baseline / 4) && u128::from(slow) > tolerated;
        is_mixed && self.mix.explains(load, slow, tolerated)
    }

    fn end_round(&mut self, now: Time) {
        let mut round = core::mem::take(&mut self.round);
        let is_current = round.outdated < ROUND / 2;
        let is_used = round.most_running >= self.limit.div_ceil(2);
        let samples = &mut round.latencies[..round.successes];
        samples.sort_unstable();
        let mut is_slow = round.slow > ROUND / 2;
        if let Some(&latency) = samples.get(samples.len() * 3 / 4) {
            let follow = |average: u64| average - average / 8 + latency / 8;
            let fast = samples[samples.len() / 4];
            let is_inherent = is_slow && is_current && self.is_inherent(round.most_running, fast, latency);
            is_slow &= !is_inherent;
            let (baseline, recent) = match self.baseline {
                None => (latency, latency),
                Some(_) if is_inherent => (latency, latency),
                Some(_) if is_current && self.limit == self.config.min => (latency, latency),
                Some(baseline) if is_used => (baseline.min(follow(self.recent)), follow(self.recent)),
                Some(baseline) => (follow(baseline), follow(self.recent)),
            };
            (self.baseline, self.recent) = (Some(baseline), recent);
        }
        let is_congested = is_slow || round.overloaded >= 2;
        if is_congested && is_current {
            self.limit = (self.limit - self.limit.div_ceil(4)).max(self.config.min);
            self.decreased = now;
        } else if !is_congested && is_used {
            self.limit = self.limit.saturating_add(1).min(self.max_calls);
        }
    }
}
