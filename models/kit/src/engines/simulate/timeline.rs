//! The times of past events, for properties that depend on time.

use std::time::Duration;

use quorate::id::NodeId;

use super::faults::DRIFT_PPM_MAX;
use super::host::MILLION;

/// The times at which events of a run last happened.
///
/// A protocol marks events in [`Simulated::observe_time`](super::Simulated::observe_time), under a number of its own for each
/// node.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    pub(super) now: u64,
    marks: Vec<(NodeId, u64, u64)>,
}

impl Timeline {
    /// The event `number` of `node` happens now.
    pub fn mark(&mut self, node: NodeId, number: u64) {
        self.marks.retain(|(marked, other, _)| (*marked, *other) != (node, number));
        self.marks.push((node, number, self.now));
    }

    /// Forgets the events of `node`.
    pub fn forget(&mut self, node: NodeId) {
        self.marks.retain(|(marked, ..)| *marked != node);
    }

    /// The most time that any clock can have counted since the event `number` of `node`; `None` if it has not happened.
    #[must_use]
    pub fn since(&self, node: NodeId, number: u64) -> Option<Duration> {
        let (.., at) = self.marks.iter().find(|(marked, other, _)| (*marked, *other) == (node, number))?;
        let passed = u128::from(self.now.saturating_sub(*at)) * u128::from(MILLION + DRIFT_PPM_MAX);
        // Add 2 ns of slack, because clock readings and timer delays are rounded to whole nanoseconds.
        let counted = u64::try_from(passed / u128::from(MILLION)).unwrap_or(u64::MAX).saturating_add(2);
        Some(Duration::from_nanos(counted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_since_an_event_is_that_of_the_fastest_clock() {
        let mut timeline = Timeline { now: 1_000, ..Timeline::default() };
        timeline.mark(NodeId(1), 7);
        timeline.now = 2_000;
        assert_eq!(timeline.since(NodeId(1), 7), Some(Duration::from_nanos(1_102)));
        assert_eq!((timeline.since(NodeId(1), 8), timeline.since(NodeId(2), 7)), (None, None));
        timeline.mark(NodeId(1), 7);
        assert_eq!(timeline.since(NodeId(1), 7), Some(Duration::from_nanos(2)));
        timeline.forget(NodeId(1));
        assert_eq!(timeline.since(NodeId(1), 7), None);
    }
}
