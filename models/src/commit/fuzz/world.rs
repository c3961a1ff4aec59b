//! Fuzzes a whole world of two-phase commit.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::Vote;

use crate::commit::CommitSpec;
use quorate_check::fuzz::{Outcome, world_from_bytes};
use quorate_check::world::Limits;

/// Runs coordinators, participants, applications and an operator. The first bytes select the nodes and what they may
/// do; then every two bytes select the next action.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::faults(24, 6, 6), arbitrary_world)
}

fn arbitrary_world(u: &mut Unstructured<'_>) -> Drawn<CommitSpec> {
    let mut spec = CommitSpec::new(u.int_in_range(1..=3)?);
    for _ in 0..u.int_in_range(1..=3)? {
        spec = spec.with_transaction(u.arbitrary()?);
    }
    let votes: &[Vote] = match u.int_in_range(0..=3)? {
        0 => &[Vote::Yes],
        1 => &[Vote::Yes, Vote::ReadOnly],
        2 => &[Vote::Yes, Vote::No, Vote::ReadOnly],
        _ => &[Vote::Yes, Vote::No],
    };
    (spec.votes, spec.resolutions) = (votes.to_vec(), u.int_in_range(0..=2)?);
    let switches: u8 = u.arbitrary()?;
    let on = |bit: u8| switches >> bit & 1 == 1;
    (spec.overlaps, spec.cancels, spec.positions) = (on(0), on(1), on(2));
    (spec.minimal_applications, spec.late_messages) = (on(3), on(4));
    (spec.writes_off, spec.fails) = (on(1) && on(6), on(5));
    Ok(spec.configured(|config| {
        config.max_tombstones = if on(5) { 1 } else { 64 };
        config.set_journal_slack(if on(6) { 1 } else { 64 });
        config.set_numbers_reserved(if on(7) { 3 } else { 1 });
    }))
}
