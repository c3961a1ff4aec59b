//! The reference models that the generated runs of `models` use for the pure parts, and that of a whole call.
#![allow(dead_code, reason = "the tests of the shared parts use only some operations")]

#[path = "../../../models/src/resilience/generated/reference/breaker.rs"]
pub(crate) mod breaker;
pub(crate) mod call;
#[path = "../../../models/src/resilience/generated/reference/policy.rs"]
pub(crate) mod policy;

use std::time::Duration;

/// As in tokio, a timer expires at a whole millisecond.
fn expiry(due: Duration) -> Duration {
    Duration::from_millis(due.as_nanos().div_ceil(1_000_000).try_into().unwrap())
}

impl policy::PolicyModel {
    /// Serves the queue until it is empty, or until `end`.
    pub(crate) fn serve_until(&mut self, end: Duration) {
        while let Some(due) = self.next_change().filter(|due| *due <= end) {
            self.now = expiry(due);
            self.step();
        }
    }
}
