//! Fuzzing of a coordinator with local resources.

use quorate_check::fuzz::{Outcome, world_from_bytes};
use quorate_check::world::Limits;

use super::ResourcesSpec;

/// Walks through a world of the host, the dispatcher and their databases. The first bytes select its bounds.
///
/// # Errors
/// The violated property.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::faults(0, 4, 0), |u| {
        Ok(ResourcesSpec {
            resources: u.int_in_range(1..=3)?,
            failures: u.int_in_range(0..=4)?,
            ticks: u.int_in_range(1..=8)?,
            has_scans: u.arbitrary()?,
        })
    })
}
