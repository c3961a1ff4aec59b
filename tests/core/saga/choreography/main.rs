//! Choreographed sagas: each test is a scenario with participants and their applications.
#![cfg(feature = "saga")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
mod bounds;
mod cancellation;
mod crashes;
#[path = "../../../support/dice.rs"]
mod dice;
mod faults;
mod forgetting;
mod hostile;
mod network;
mod recovery;
#[path = "../../../support/sagas/mod.rs"]
mod shared;
mod stories;
#[path = "../../../support/tier.rs"]
mod tier;

use quorate::saga::choreography as protocol;
use quorate_core::internal::hidden::choreography as records;
