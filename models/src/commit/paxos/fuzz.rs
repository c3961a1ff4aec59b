//! Fuzzing a whole Paxos Commit cluster. The fuzz targets for single machines are in [`crate::commit::fuzz::paxos`].

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::Vote;

use super::PaxosCommitSpec;
use quorate_check::fuzz::{Outcome, world_from_bytes};
use quorate_check::world::Limits;

/// Runs leaders, acceptors, resource managers and their applications on fuzzer input. The first bytes choose their
/// numbers and bounds; each further two bytes choose the next action.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::faults(24, 6, 6), arbitrary_world)
}

fn arbitrary_world(u: &mut Unstructured<'_>) -> Drawn<PaxosCommitSpec> {
    let (leaders, managers) = (u.int_in_range(1..=3)?, u.int_in_range(1..=3)?);
    let acceptors = if u.ratio(1, 4)? { 1 } else { 3 };
    let votes: &[Vote] = match u.int_in_range(0..=3)? {
        0 => &[Vote::Yes],
        1 => &[Vote::Yes, Vote::ReadOnly],
        2 => &[Vote::Yes, Vote::No],
        _ => &[Vote::Yes, Vote::No, Vote::ReadOnly],
    };
    let ballots: Vec<u64> = (0..leaders).map(|_| u.int_in_range(0..=3)).collect::<Drawn<_>>()?;
    let mut spec = PaxosCommitSpec::new(leaders, acceptors, managers);
    spec.votes = votes.to_vec();
    let [switches, limits]: [u8; 2] = u.arbitrary()?;
    let on = |bit: u8| switches >> bit & 1 == 1;
    // Acceptors that inquire repeatedly make leaders begin any number of ballots, so these are not bounded then.
    spec.ballots = (!on(0)).then_some(ballots);
    (spec.hurries, spec.doubts, spec.forgets, spec.resends) = (on(1), on(2), on(3), on(4));
    (spec.lingers, spec.carries_out, spec.keeps_late_reports) = (on(5), on(6), on(7));
    let on = |bit: u8| limits >> bit & 1 == 1;
    spec = if on(0) { spec.with_quorum_asked_first() } else { spec };
    Ok(spec.configured(|config| {
        config.commit.set_journal_slack(if on(1) { 1 } else { 64 });
        config.commit.set_numbers_reserved(if on(2) { 3 } else { 1 });
    }))
}
