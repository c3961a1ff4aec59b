//! Fuzzing a whole TCC cluster.

use arbitrary::{Result as Drawn, Unstructured};

use crate::commit::tcc::TccSpec;
use quorate_check::fuzz::{Outcome, world_from_bytes};
use quorate_check::world::Limits;

/// Runs a coordinator, services, their applications and operators on fuzzer input. The first bytes choose their numbers
/// and options; each further two bytes choose the next action.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::faults(24, 6, 6), arbitrary_world)
}

fn arbitrary_world(u: &mut Unstructured<'_>) -> Drawn<TccSpec> {
    let mut spec = TccSpec::new(u.int_in_range(1..=3)?, u.int_in_range(1..=3)?);
    let switches: u8 = u.arbitrary()?;
    let on = |bit: u8| switches >> bit & 1 == 1;
    (spec.refuses, spec.fails, spec.operates) = (!on(0), on(1), on(2));
    spec = if on(3) { spec.with_lapses() } else { spec };
    Ok(spec.configured(|config| {
        config.max_attempts = if on(4) { 2 } else { 1 };
        config.commit.max_tombstones = if on(5) { 1 } else { 64 };
        config.commit.set_journal_slack(if on(6) { 1 } else { 64 });
        config.commit.set_numbers_reserved(if on(7) { 3 } else { 1 });
    }))
}
