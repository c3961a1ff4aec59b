//! Routing: properties of hashing, scenarios of the machines, and the adapters.
#![allow(missing_docs, clippy::unwrap_used, clippy::disallowed_types, reason = "a test")]

mod balancer;
#[cfg(feature = "tokio")]
mod cache;
mod hashing;
#[cfg(feature = "http")]
mod outages;
#[cfg(feature = "http")]
mod restarts;
#[cfg(feature = "tower")]
mod service;
#[cfg(feature = "http")]
mod stacks;
#[path = "../support/tier.rs"]
mod tier;
#[cfg(feature = "http")]
mod web;

use quorate::routing::Endpoint;

/// Endpoints with these weights, whose names are addresses.
fn weighted(weights: &[u32]) -> Vec<Endpoint> {
    let name = |at: usize| format!("10.0.{}.{}:80", at / 256, at % 256);
    weights.iter().enumerate().map(|(at, weight)| Endpoint::new(name(at)).weight(*weight)).collect()
}

/// A repeatable source of choices.
fn dice() -> impl FnMut(u32) -> u32 {
    let mut state = 1_u64;
    move |upto| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        u32::try_from(((state >> 32) * u64::from(upto)) >> 32).unwrap()
    }
}
