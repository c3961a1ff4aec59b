//! Precomputes the order of picks for one full cycle (*period*) of smooth weighted round robin, so that a
//! pick takes constant time.
//!
//! This is proportionate-fair scheduling (Baruah et al. 1996). If an endpoint has the fraction `s` of the
//! total weight, its `k`-th turn must not come before pick `k / s`, and must come before pick `(k + 1) / s`.
//! Always choosing the earliest deadline satisfies all these windows, so no endpoint is ever a whole pick
//! away from its share.
#![allow(clippy::cast_possible_truncation, reason = "MAX_PERIOD bounds positions and turns")]

use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::config::{ConfigError, require};
use crate::routing::Endpoint;

const MAX_PERIOD: u64 = 1 << 20;
/// If exact weights would need a cycle longer than `MAX_PERIOD`, they are scaled to add up to about this. It
/// is much smaller, because the schedule is recomputed whenever the eligible endpoints change.
const ROUNDED_PERIOD: u64 = 1 << 16;

/// Checks that one round-robin cycle over `endpoints` has at most `MAX_PERIOD` picks. That also covers any
/// subset of them that may be eligible later, whose cycle cannot be longer.
pub(super) fn check(endpoints: &[Endpoint]) -> Result<(), ConfigError> {
    let (_, period) = reduce(endpoints.iter().map(|endpoint| endpoint.weight));
    require!(
        period <= MAX_PERIOD,
        "weight",
        "adds up to {period}: scale the weights down to at most {MAX_PERIOD}"
    );
    Ok(())
}

/// Computes one round-robin cycle: for each pick, the endpoint's index in `Balancer::entries`. `weights` has
/// pairs of such an index and a weight above 0. Weights that [`check`] would reject are rounded to get a
/// shorter cycle.
pub(super) fn lay_out(weights: impl Iterator<Item = (usize, u32)> + Clone) -> Vec<u32> {
    let (divisor, period) = reduce(weights.clone().map(|(_, weight)| weight));
    if period <= MAX_PERIOD {
        return lay_out_exactly(weights);
    }
    let rounded = |weight: u32| (u64::from(weight / divisor) * ROUNDED_PERIOD + period / 2) / period;
    lay_out_exactly(weights.map(|(at, weight)| (at, rounded(weight).max(1) as u32)))
}

fn lay_out_exactly(weights: impl Iterator<Item = (usize, u32)> + Clone) -> Vec<u32> {
    let (divisor, period) = reduce(weights.clone().map(|(_, weight)| weight));
    // Each endpoint's next turn is in one of two heaps. It waits in `early`, ordered by the first pick at
    // which it is allowed, and then moves to `due`, ordered by its deadline.
    let mut early: BinaryHeap<_> =
        weights.map(|(at, weight)| Reverse((0, at as u32, 0, u64::from(weight / divisor)))).collect();
    let (mut due, mut schedule) = (BinaryHeap::new(), Vec::with_capacity(period as usize));
    for pick in 0..period {
        while let Some(&Reverse((_, at, turn, weight))) = early.peek().filter(|next| next.0.0 <= pick) {
            early.pop();
            due.push(Reverse((u64::div_ceil((turn + 1) * period, weight), at, turn, weight)));
        }
        let Some(Reverse((_, at, turn, weight))) = due.pop() else { break };
        schedule.push(at);
        early.push(Reverse(((turn + 1) * period / weight, at, turn + 1, weight)));
    }
    schedule
}

/// The greatest common divisor of the weights, and their sum divided by it.
fn reduce(weights: impl Iterator<Item = u32>) -> (u32, u64) {
    let (mut divisor, mut sum) = (0, 0);
    for mut weight in weights {
        sum += u64::from(weight);
        while weight > 0 {
            (divisor, weight) = (weight, divisor % weight);
        }
    }
    (divisor, sum / u64::from(divisor.max(1)))
}
