//! The family `sharding`.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests of the driver use threads and clocks"
)]

mod arrivals;
mod decisions;
#[cfg(feature = "std")]
mod driver;
mod golden;
mod keys;
mod map;
mod moves;
mod planner;
mod pure;
mod retries;
mod wallet;
