//! The family `sharding`.

mod arrivals;
mod decisions;
mod golden;
mod keys;
mod map;
mod moves;
mod planner;
mod pure;
mod retries;
mod sources;
#[path = "../support/tier.rs"]
mod tier;
mod wallet;
