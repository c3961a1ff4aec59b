//! What a vote promises, in each protocol that has the participant of two-phase commit.

use quorate::commit::participant::Phase;
use quorate::commit::{Outcome, Vote};

/// Judged at the recovery, before any message can expose a loss.
pub(crate) const PROMISES_SURVIVE: &str = "a recovered node has what it promised";

/// Whether a participant in `phase` is still bound by the vote that it has sent, and agrees with the outcome that any node has reported.
pub(crate) fn honours_vote(phase: Option<Phase>, vote: Vote, reported: Option<Outcome>) -> bool {
    match phase {
        None | Some(Phase::Preparing) => false,
        Some(Phase::InDoubt { .. }) => vote == Vote::Yes,
        Some(Phase::Decided(outcome) | Phase::Finished(Some(outcome))) => {
            reported.is_none_or(|it| it == outcome) && (vote != Vote::No || outcome == Outcome::Abort)
        }
        Some(Phase::Finished(None)) => vote == Vote::ReadOnly,
        // Below its low watermark, a participant refuses every transaction.
        Some(Phase::Forgotten) => true,
    }
}
