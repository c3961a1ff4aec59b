//! Admission control on threads, tasks and HTTP, by example and against references. `tests/loom` checks the sharing.
#![allow(missing_docs, reason = "a test")]

#[cfg(feature = "tower")]
mod defaults;
#[cfg(feature = "tower")]
#[path = "../../support/dice.rs"]
mod dice;
#[cfg(feature = "tower")]
mod generated;
#[cfg(feature = "tower")]
mod healthy;
#[cfg(feature = "tower")]
mod overload;
#[cfg(feature = "tower")]
mod reactions;
#[cfg(feature = "tower")]
mod reference;
#[cfg(feature = "tower")]
mod shared_breaker;
#[cfg(feature = "tower")]
mod tasks;
#[cfg(all(feature = "metrics", feature = "tracing"))]
mod telemetry;
mod threads;
#[path = "../../support/tier.rs"]
mod tier;
#[path = "../../core/resilience/units.rs"]
mod units;
#[cfg(feature = "http")]
mod web;

use units::{ms, quota};

/// A policy with a breaker that opens for a minute after 3 consecutive failures, and a queue of 8.
fn shared(max_calls: u32) -> quorate::driver::admission::SharedPolicy {
    use quorate::resilience::{breaker, bulkhead, policy};

    let bulkhead = bulkhead::Config { max_calls, max_waiting: 8 };
    let mut breaker = breaker::Config::consecutive(3);
    breaker.open_for = quorate::time::Delay::exactly(ms(60_000));
    let config = policy::Config { breaker: Some(breaker), bulkhead, ..Default::default() };
    quorate::driver::admission::SharedPolicy::new("db", config).unwrap()
}
