//! Limits how often a problem is reported.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::io::Write;

use super::Stopwatch;

/// Lets one report of each kind `K` pass in an interval of real time.
#[derive(Debug)]
pub(crate) struct Throttle<K = ()> {
    interval: Duration,
    reported: BTreeMap<K, Stopwatch>,
}

impl<K: Ord> Throttle<K> {
    pub(crate) const fn new(interval: Duration) -> Self {
        Self { interval, reported: BTreeMap::new() }
    }

    /// Whether a report of `kind` is due. If so, the next one is due after the interval.
    pub(crate) fn admits(&mut self, kind: K) -> bool {
        self.reported.retain(|_, since| since.elapsed() < self.interval);
        let is_due = !self.reported.contains_key(&kind);
        self.reported.entry(kind).or_insert_with(Stopwatch::start);
        is_due
    }
}

/// Prints a line to standard error. A closed standard error must not stop the node, so a failure is ignored.
pub(crate) fn print_problem(problem: &dyn fmt::Display) {
    if_simulated!(|process| process.log(super::simulated::Topic::Activity, problem.to_string()));
    let _ = writeln!(std::io::stderr(), "quorate: {problem}");
}
