//! Checks a node right after recovery against what it sent and reported before the crash. This finds lost
//! state directly, without waiting for a later message to expose it.

use quorate::commit::participant::Phase;
use quorate::commit::{Vote, coordinator};
use quorate::either::Either;

use super::{CommitSpec, Coordinator, History, ParticipantHistory, TransactionHistory};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// After a crash, a participant still has each vote that it sent and each instruction that it gave. A
/// coordinator reuses no transaction id, and reverses no outcome. Whether it may have dropped an outcome
/// altogether is checked by [`REMEMBERED`](super::properties::REMEMBERED).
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
    // In a one-phase commit no vote is sent. The history then holds only the application's vote, which a
    // crash may lose.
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
        // A participant never votes on a transaction below its low watermark, so it cannot break an earlier
        // promise.
        Some(Phase::Forgotten) => true,
    }
}
