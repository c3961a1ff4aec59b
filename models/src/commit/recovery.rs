//! Crash recovery: a node is compared with what it has sent and reported, before any message can expose a loss.

use quorate::commit::participant::Phase;
use quorate::commit::{Vote, coordinator};
use quorate::either::Either;

use super::{CommitSpec, Coordinator, History, ParticipantHistory, TransactionHistory};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// A participant still has each vote that it sent and each instruction that it gave. A coordinator reuses no id, and reverses no
/// outcome. [`REMEMBERED`](super::properties::REMEMBERED) judges the outcomes that a coordinator no longer has.
const PROMISES_SURVIVE: &str = "a recovered node has what it promised";

pub(super) fn property() -> Property<CommitSpec> {
    Property::<CommitSpec>::observed(PROMISES_SURVIVE).with_premise(|seen, history| {
        matches!(seen.event, Event::Recovered)
            && history.transactions_of(seen.node).any(|(_, part)| part.vote.is_some())
    })
}

pub(super) fn observe(seen: &Observation<'_, CommitSpec>, history: &History) -> Result<(), &'static str> {
    if !matches!(seen.event, Event::Recovered) {
        return Ok(());
    }
    let holds = history.transactions.iter().all(|transaction| match seen.after {
        Either::Left(node) => {
            transaction.tx.coordinator != seen.node || coordinator_agrees(node, transaction)
        }
        Either::Right(node) => transaction
            .participant(seen.node)
            .is_none_or(|part| participant_agrees(node.phase(transaction.tx), transaction, part)),
    });
    ensure(holds, PROMISES_SURVIVE)
}

fn coordinator_agrees(node: &Coordinator, transaction: &TransactionHistory) -> bool {
    let has_reversed = match node.phase(transaction.tx) {
        Some(coordinator::Phase::Decided(outcome)) => {
            transaction.outcome.is_some_and(|known| known != outcome)
        }
        _ => false,
    };
    node.next_number() > transaction.tx.number && !has_reversed
}

fn participant_agrees(
    phase: Option<Phase>,
    transaction: &TransactionHistory,
    part: &ParticipantHistory,
) -> bool {
    // A sole participant sends no vote: the history has that of its application.
    let sent_vote = part.vote.filter(|_| !transaction.is_one_phase());
    let instructed = part.instruction.map(|instruction| instruction.outcome);
    match phase {
        None | Some(Phase::Preparing) => sent_vote.is_none() && instructed.is_none() && !part.cannot_vote_yes,
        Some(Phase::InDoubt { heuristic }) => {
            !part.cannot_vote_yes && (instructed.is_none() || instructed == heuristic)
        }
        Some(Phase::Decided(outcome) | Phase::Finished(Some(outcome))) => {
            transaction.outcome.is_none_or(|known| known == outcome)
        }
        Some(Phase::Finished(None)) => sent_vote != Some(Vote::Yes),
        // Below its low watermark, a participant refuses every transaction.
        Some(Phase::Forgotten) => true,
    }
}
