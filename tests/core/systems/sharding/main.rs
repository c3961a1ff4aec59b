//! The family `sharding`.

mod arrivals;
#[allow(dead_code, unreachable_pub, reason = "the tests of `replicated` use the rest")]
#[path = "../../replicated/bench.rs"]
mod bench;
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
mod survivor;
#[path = "../../../support/tier.rs"]
mod tier;
mod wallet;
