//! Lists of endpoints. `tests/driver/routing` includes this file too.

use quorate::routing::Endpoint;

/// Endpoints with these weights, whose names are addresses.
pub(crate) fn weighted(weights: &[u32]) -> Vec<Endpoint> {
    let name = |at: usize| format!("10.0.{}.{}:80", at / 256, at % 256);
    weights.iter().enumerate().map(|(at, weight)| Endpoint::new(name(at)).weight(*weight)).collect()
}
