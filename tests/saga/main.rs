//! Orchestrated sagas: each test is a scenario with an orchestrator and its services.
#![cfg(feature = "saga")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod bounds;
#[path = "../support/choices.rs"]
mod choices;
mod crashes;
mod definition;
mod doubt;
mod executors;
mod hostile;
mod random;
mod recovery;
mod requests;
mod service;
mod service_bench;
mod skipped_signals;
mod stories;
#[path = "../support/tier.rs"]
mod tier;
mod workflow;
