//! The sliding window over the last outcomes, by count and by time.

use alloc::collections::VecDeque;

use super::{Config, has_passed};
use crate::time::Time;

/// A counted outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Sample {
    pub(super) failed: bool,
    pub(super) slow: bool,
}

/// The last [`Config::window`] outcomes that are younger than [`Config::max_age`]. Recording never allocates.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Window {
    /// Oldest first.
    samples: VecDeque<Sample>,
    /// When each sample was recorded, moved back if the clock goes back. Empty without `max_age`.
    times: VecDeque<Time>,
    failures: u32,
    slow: u32,
}

impl Window {
    pub(super) fn new(config: &Config) -> Self {
        let size = config.window as usize;
        let times = VecDeque::with_capacity(config.max_age.map_or(0, |_| size));
        Self { samples: VecDeque::with_capacity(size), times, failures: 0, slow: 0 }
    }

    /// Adds one outcome, and removes the oldest if the window is full.
    #[inline]
    pub(super) fn record(&mut self, config: &Config, sample: Sample, at: Time) {
        if config.max_age.is_some() {
            self.record_time(config, at);
        } else if self.len() == config.window {
            self.evict();
        }
        self.samples.push_back(sample);
        self.failures += u32::from(sample.failed);
        self.slow += u32::from(sample.slow);
    }

    /// Adds `count` successes that were not slow. Only for a window without `max_age`, because it records no
    /// times.
    #[inline]
    pub(super) fn record_successes(&mut self, config: &Config, count: u32) {
        let count = count.min(config.window);
        let leaving = (self.len() + count).saturating_sub(config.window);
        for Sample { failed, slow } in self.samples.drain(..leaving as usize) {
            self.failures -= u32::from(failed);
            self.slow -= u32::from(slow);
        }
        self.samples.extend(core::iter::repeat_n(Sample { failed: false, slow: false }, count as usize));
    }

    /// Whether the window is count-based and full of successes that were not slow. Recording another such
    /// success then changes nothing, so the caller can skip it. This is the common case for a healthy
    /// service.
    #[inline]
    pub(super) fn is_full_of_successes(&self, config: &Config) -> bool {
        self.failures == 0 && self.slow == 0 && self.len() == config.window && self.times.is_empty()
    }

    fn record_time(&mut self, config: &Config, at: Time) {
        self.expire(config, at);
        if self.len() == config.window {
            self.times.pop_front();
            self.evict();
        }
        self.times.push_back(at);
    }

    /// Removes the outcomes that have reached `max_age`. If the clock has gone back, first moves later
    /// timestamps back to `now`.
    pub(super) fn expire(&mut self, config: &Config, now: Time) {
        let Some(max_age) = config.max_age else { return };
        self.times.iter_mut().rev().take_while(|since| **since > now).for_each(|since| *since = now);
        while self.times.front().is_some_and(|since| has_passed(max_age, *since, now)) {
            self.times.pop_front();
            self.evict();
        }
    }

    #[inline]
    fn evict(&mut self) {
        if let Some(oldest) = self.samples.pop_front() {
            self.failures -= u32::from(oldest.failed);
            self.slow -= u32::from(oldest.slow);
        }
    }

    pub(super) fn clear(&mut self) {
        self.samples.clear();
        self.times.clear();
        (self.failures, self.slow) = (0, 0);
    }

    #[inline]
    #[allow(clippy::cast_possible_truncation, reason = "at most MAX_WINDOW")]
    pub(super) fn len(&self) -> u32 {
        self.samples.len() as u32
    }

    pub(super) const fn failures(&self) -> u32 {
        self.failures
    }

    pub(super) const fn slow(&self) -> u32 {
        self.slow
    }

    /// The outcomes, oldest first; `true` is a failure.
    pub(super) fn iter(&self) -> impl Iterator<Item = bool> {
        self.samples.iter().map(|sample| sample.failed)
    }

    /// A copy for the canonical form (see `canonical.rs`), in which `since` maps each timestamp.
    pub(super) fn canonicalize(&self, since: impl Fn(Time) -> Time) -> Self {
        Self {
            samples: self.samples.clone(),
            times: self.times.iter().copied().map(since).collect(),
            ..*self
        }
    }

    /// Returns the violated invariant, if there is one.
    pub(super) fn check(&self, config: &Config) -> Result<(), &'static str> {
        if self.samples.len() > config.window as usize {
            return Err("the window is larger than configured");
        }
        if self.times.len() != config.max_age.map_or(0, |_| self.samples.len())
            || !self.times.iter().is_sorted()
        {
            return Err("the window's times do not fit its outcomes");
        }
        let slow = self.samples.iter().filter(|sample| sample.slow).count();
        if (self.iter().filter(|failed| *failed).count(), slow)
            != (self.failures as usize, self.slow as usize)
        {
            return Err("the window's counts are off");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_window_holds_exactly_the_last_outcomes(
            size in 1u32..100,
            age in prop::option::of(1u64..100),
            samples in prop::collection::vec((prop::bool::weighted(0.1), prop::bool::weighted(0.1)), 0..300),
        ) {
            let config = Config { window: size, max_age: age.map(Duration::from_nanos), ..Config::default() };
            let kept = usize::try_from(age.unwrap_or(u64::MAX).min(size.into())).unwrap();
            let mut window = Window::new(&config);
            for (at, &(failed, slow)) in samples.iter().enumerate() {
                window.record(&config, Sample { failed, slow }, Time(at as u64));
                let last = samples[(at + 1).saturating_sub(kept)..=at].iter().copied();
                prop_assert!(window.samples.iter().map(|sample| (sample.failed, sample.slow)).eq(last));
                prop_assert_eq!(window.check(&config), Ok(()));
            }
        }
    }

    #[test]
    fn a_window_that_contradicts_itself_is_found_out() {
        let config = Config::default();
        let mut window = Window::new(&config);
        window.record(&config, Sample { failed: true, slow: false }, Time::ZERO);
        assert!(window.check(&Config { window: 0, ..config }).is_err());
        assert!(Window { failures: 0, ..window.clone() }.check(&config).is_err());
        assert!(Window { slow: 1, ..window.clone() }.check(&config).is_err());
        assert!(Window { times: [Time::ZERO].into(), ..window }.check(&config).is_err());
    }
}
