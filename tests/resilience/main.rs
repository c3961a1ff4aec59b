//! Admission control, by example and against references. `models/src/policy.rs` checks the composition, and `tests/loom` the sharing.
#![allow(missing_docs, reason = "a test")]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the shared parts use clocks and threads"
)]

mod adaptive;
#[cfg(feature = "tower")]
#[path = "../support/dice.rs"]
mod dice;
#[cfg(feature = "wire")]
mod files;
#[cfg(feature = "tower")]
mod generated;
#[cfg(feature = "tower")]
mod healthy;
#[cfg(feature = "tower")]
mod overload;
#[cfg(feature = "tower")]
mod reactions;
mod recovery;
#[cfg(feature = "tower")]
mod reference;
#[cfg(feature = "tower")]
mod shared_breaker;
mod steps;
#[cfg(feature = "tower")]
mod tasks;
#[cfg(all(feature = "metrics", feature = "tracing"))]
mod telemetry;
#[cfg(feature = "std")]
mod threads;
#[path = "../support/tier.rs"]
mod tier;
#[cfg(feature = "http")]
mod web;

use std::time::Duration;

use quorate::resilience::rate_limit::Quota;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn quota(interval_ms: u64, burst: u32) -> Quota {
    Quota::new(1, ms(interval_ms), burst).unwrap()
}

/// A policy with a breaker that opens after 3 consecutive failures, and a queue of 8.
#[cfg(feature = "std")]
fn shared(max_calls: u32) -> quorate::driver::admission::SharedPolicy {
    use quorate::resilience::{breaker, bulkhead, policy};

    let bulkhead = bulkhead::Config { max_calls, max_waiting: 8 };
    let config =
        policy::Config { breaker: Some(breaker::Config::consecutive(3)), bulkhead, ..Default::default() };
    quorate::driver::admission::SharedPolicy::new("db", config).unwrap()
}
