//! Limits how often a problem is reported.

use core::time::Duration;
use std::collections::BTreeMap;

use super::Stopwatch;

/// A rate limiter for reports: allows at most one for each key `K` per `interval` of real time.
#[derive(Debug)]
pub(crate) struct Throttle<K = ()> {
    interval: Duration,
    reported: BTreeMap<K, Stopwatch>,
}

impl<K: Ord> Throttle<K> {
    pub(crate) const fn new(interval: Duration) -> Self {
        Self { interval, reported: BTreeMap::new() }
    }

    /// Whether a report of `kind` may be made now. If so, further reports of that kind are suppressed for the
    /// interval.
    pub(crate) fn admits(&mut self, kind: K) -> bool {
        self.reported.retain(|_, since| since.elapsed() < self.interval);
        let is_due = !self.reported.contains_key(&kind);
        self.reported.entry(kind).or_insert_with(Stopwatch::start);
        is_due
    }
}
