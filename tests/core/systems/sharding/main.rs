//! The family `sharding`.

mod arrivals;
mod decisions;
#[path = "../../../support/dice.rs"]
mod dice;
mod disasters;
mod golden;
mod holders;
mod keys;
mod long_keys;
mod map;
mod moves;
mod planner;
mod pure;
mod retries;
mod sources;
mod steward;
#[path = "../../../support/tier.rs"]
mod tier;
mod wallet;
