//! Routing: properties of hashing, and scenarios of the balancer.
#![allow(missing_docs, clippy::unwrap_used, reason = "a test")]

mod balancer;
mod endpoints;
mod hashing;
#[path = "../../../support/tier.rs"]
mod tier;

use endpoints::weighted;

/// A repeatable source of choices.
fn dice() -> impl FnMut(u32) -> u32 {
    let mut state = 1_u64;
    move |upto| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        u32::try_from(((state >> 32) * u64::from(upto)) >> 32).unwrap()
    }
}
