//! Orchestrated sagas: each test is a scenario with an orchestrator and its services.
#![cfg(feature = "saga")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod bounds;
mod crashes;
mod definition;
#[path = "../../support/dice.rs"]
mod dice;
mod doubt;
mod executors;
mod faults;
mod hostile;
mod recovery;
mod requests;
mod service;
mod service_bench;
#[path = "../../support/sagas/mod.rs"]
mod shared;
mod skipped_signals;
mod stories;
#[path = "../../support/tier.rs"]
mod tier;
mod timeouts;

use quorate::saga as protocol;

/// The orchestrator's records, for the tests that choreography shares.
mod records {
    pub(crate) use quorate::saga::{Cell, Entry};
    pub(crate) use quorate_core::internal::hidden::saga::Event;
}
