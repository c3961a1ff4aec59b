//! Short forms of durations and quotas. `tests/driver/admission` includes this file too.

use std::time::Duration;

use quorate::resilience::rate_limit::Quota;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn quota(interval_ms: u64, burst: u32) -> Quota {
    Quota::new(1, ms(interval_ms), burst).unwrap()
}
