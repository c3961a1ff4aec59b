//! Backpressure: limits the number of notices that wait for the application.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of notices that were sent and not yet received, and its thresholds.
#[derive(Debug)]
pub(in crate::driver) struct Backpressure {
    outstanding: AtomicUsize,
    low: usize,
    high: usize,
}

impl Backpressure {
    pub(super) fn new(high: usize) -> Self {
        Self { outstanding: AtomicUsize::new(0), low: high / 2, high: high.max(1) }
    }

    /// Call this for every notice sent.
    pub(super) fn notice_sent(&self) {
        self.outstanding.fetch_add(1, Ordering::SeqCst);
    }

    /// Call this for every notice received. Returns true if the count has just dropped to the low mark, in
    /// which case the caller must wake the event loop so that it resumes input.
    pub(super) fn notice_received(&self) -> bool {
        let before = self.outstanding.fetch_sub(1, Ordering::SeqCst);
        before == self.low.saturating_add(1)
    }

    /// Whether to refuse requests.
    pub(super) fn is_busy(&self) -> bool {
        self.outstanding.load(Ordering::SeqCst) > self.low
    }

    /// Whether the node accepts messages and requests now. `before` is the previous answer, for hysteresis:
    /// input stops at the limit, and resumes only at half of it.
    pub(super) fn accepts_input(&self, before: bool) -> bool {
        let outstanding = self.outstanding.load(Ordering::SeqCst);
        if before { outstanding < self.high } else { outstanding <= self.low }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_stops_at_the_limit_and_resumes_at_half_of_it() {
        let flow = Backpressure::new(4);
        let mut seen = Vec::new();
        for _ in 0..4 {
            flow.notice_sent();
            seen.push((flow.is_busy(), flow.accepts_input(true)));
        }
        assert_eq!(seen, [(false, true), (false, true), (true, true), (true, false)]);
        assert!(!flow.notice_received() && !flow.accepts_input(false));
        assert!(flow.notice_received() && flow.accepts_input(false) && !flow.is_busy());
    }

    #[test]
    fn a_limit_of_one_lets_one_through_at_a_time() {
        let flow = Backpressure::new(1);
        assert!(flow.accepts_input(true));
        flow.notice_sent();
        assert!(!flow.accepts_input(true));
        assert!(flow.notice_received() && flow.accepts_input(false));
    }
}
