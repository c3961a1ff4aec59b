//! The safety properties of two-phase commit (Bernstein, Hadzilacos and Goodman, *Concurrency Control and
//! Recovery in Database Systems*, 1987, 7.3, AC1 to AC4; R\* for what is written when).
//!
//! Each property has a *premise*: the kind of event that puts it to the test. The check fails if no world
//! ever meets a premise, because the property would then hold vacuously.

use quorate::commit::{Outcome, Vote, coordinator, participant};
use quorate::either::{Either, Notice};
use quorate::ledger::Output;

use super::spec::{coordinator_of, is_in_doubt, last_participant_entry};
use super::{CommitSpec, History, Message};
use quorate_check::spec::{Event, Observation, Property};
use quorate_check::world::World;

pub use crate::support::refinement::REFINES;

/// All nodes report the same outcome of a transaction, also across crashes.
pub const AGREEMENT: &str = "agreement";
/// A transaction commits only if all participants voted yes or read-only.
pub const VALIDITY: &str = "validity";
/// A participant never changes its vote. The one exception is a no after a yes, which it may send once it has
/// learned that the transaction aborted.
pub const ONE_VOTE: &str = "at most one vote per participant, across crashes";
/// A vote is on the participant's disk when it is sent.
pub const VOTE_DURABLE: &str = "a vote is durable before it is sent";
/// With presumed commit, the list of participants is on the coordinator's disk before a prepare is sent.
/// Otherwise a crash would make an undecided transaction look committed.
pub const COLLECTING_DURABLE: &str = "a presumed commit is durable before its prepare is sent";
/// An outcome that differs from the presumed one is on the coordinator's disk when it is announced.
pub const DECISION_DURABLE: &str = "a decision is durable before it is announced";
/// An outcome is on the participant's disk when the participant acknowledges it, tells it to a peer, or tells
/// its application to carry it out.
pub const LEARNED_DURABLE: &str = "an outcome is durable before it is acknowledged";
/// A participant that has voted yes learns the outcome only from a message, never from a timeout or a
/// restart.
pub const NO_UNILATERAL_DECISION: &str = "an in-doubt participant never decides alone";
/// A coordinator keeps an outcome that differs from the presumed one as long as any participant is in doubt,
/// or would be after a crash. Otherwise that participant would be told the presumed outcome. A written-off
/// participant does not count here, but `ANSWERS_ARE_TRUE` still covers it.
pub const REMEMBERED: &str = "no needed outcome is forgotten while a participant is in doubt";
/// No message in flight to a participant in doubt contradicts the outcome.
pub const ANSWERS_ARE_TRUE: &str = "no wrong outcome is sent to an in-doubt participant";
/// However often a commit or abort instruction is redelivered, it has the same outcome and the same position
/// (sequence number). Later instructions have higher positions. A restart does not redeliver an instruction
/// whose confirmation is durable, or whose position the application passed to recovery. Only the abort of work
/// that the application has reported late is a second instruction for its transaction.
pub const ONE_INSTRUCTION: &str = "an application receives one outcome per transaction, at one position";
/// No application is asked to prepare a transaction that it has voted on, or that was reported as finished.
pub const PREPARED_ONCE: &str = "a voted or finished transaction is never prepared again";
/// Heuristic damage is reported if and only if an operator's decision contradicts the outcome, and it is
/// reported before the transaction is forgotten.
pub const DAMAGE: &str = "heuristic damage is reported exactly where it occurred";
/// Between crashes, a coordinator reports each outcome once, and before it reports that it has forgotten the
/// transaction.
pub const OUTCOME_ONCE: &str = "a coordinator reports each outcome once between crashes";
/// No node rejects a message from a correct peer, except a prepare that is so late that it falls below the
/// low watermark.
pub const VALID_MESSAGES_ACCEPTED: &str = "valid messages are never rejected";
/// The invariants of each single node hold.
pub const INVARIANTS: &str = "a node's own invariants";

type CommitObservation<'a> = Observation<'a, CommitSpec>;

/// All properties of a world.
pub(super) fn all(spec: &CommitSpec) -> Vec<Property<CommitSpec>> {
    let mut all = vec![
        Property::observed(AGREEMENT).with_premise(repeats_outcome),
        Property::observed(VALIDITY).with_premise(sends_outcome),
        Property::observed(ONE_VOTE).with_premise(repeats_vote),
        Property::observed(VOTE_DURABLE).with_premise(sends_vote),
        Property::observed(COLLECTING_DURABLE).with_premise(sends_prepare),
        Property::observed(DECISION_DURABLE).with_premise(notifies_outcome),
        Property::observed(LEARNED_DURABLE).with_premise(acknowledges_or_executes),
        Property::observed(NO_UNILATERAL_DECISION).with_premise(expires_in_doubt),
        Property::always(REMEMBERED, nothing_is_forgotten).with_premise(forgets),
        Property::always(ANSWERS_ARE_TRUE, answers_are_true).with_premise(is_answered),
        Property::observed(ONE_INSTRUCTION).with_premise(repeats_instruction),
        Property::observed(PREPARED_ONCE).with_premise(receives_repeated_prepare),
        Property::observed(OUTCOME_ONCE).with_premise(notifies_outcome),
        Property::observed(VALID_MESSAGES_ACCEPTED)
            .with_premise(|seen, _| matches!(seen.event, Event::Received { .. })),
        super::recovery::property(),
        Property::observed(INVARIANTS).with_premise(|_, _| true),
    ];
    if spec.resolutions > 0 {
        all.push(Property::always(DAMAGE, damage_is_told).with_premise(notifies_damage));
    }
    all.extend(super::ways_out::properties(spec));
    all.extend(super::turns::properties(spec));
    all.extend(crate::support::refinement::property(spec));
    all.extend(expected(spec));
    all
}

/// The states that a world must reach, so that its check is not vacuous.
fn expected(spec: &CommitSpec) -> Vec<Property<CommitSpec>> {
    let expect = spec.expect;
    let mut all = Vec::new();
    if expect.commits {
        all.push(Property::sometimes("a transaction commits", |world| ends(world, Outcome::Commit)));
    }
    if expect.aborts {
        all.push(Property::sometimes("a transaction aborts", |world| ends(world, Outcome::Abort)));
    }
    if expect.cooperates {
        all.push(Property::sometimes("a peer knows the outcome", |world| {
            world.network().iter().any(|envelope| {
                let message = &envelope.message;
                let from_peer = envelope.from != message.tx().coordinator;
                from_peer && matches!(message, Message::Answer { outcome: Some(_), .. })
            })
        }));
    }
    if expect.damages {
        all.push(Property::sometimes("an operator does damage", |world| {
            world
                .history()
                .transactions
                .iter()
                .flat_map(|transaction| &transaction.participants)
                .any(|part| part.damage_notified_at_coordinator)
        }));
    }
    if expect.forgets {
        all.push(Property::sometimes("a transaction is below the low watermark", |world| {
            let below = |participant: &super::Participant| {
                let of = |transaction: &super::TransactionHistory| participant.phase(transaction.tx);
                world
                    .history()
                    .transactions
                    .iter()
                    .map(of)
                    .any(|phase| phase == Some(participant::Phase::Forgotten))
            };
            world.machines().filter_map(Either::right).any(below)
        }));
    }
    all
}

fn ends(world: &World<CommitSpec>, outcome: Outcome) -> bool {
    let forgotten = |transaction: &super::TransactionHistory| {
        coordinator_of(world, transaction.tx)
            .is_some_and(|coordinator| coordinator.phase(transaction.tx).is_none())
    };
    world
        .history()
        .transactions
        .iter()
        .any(|transaction| transaction.outcome == Some(outcome) && forgotten(transaction))
}

/// Whether every participant in doubt would get the right answer if it asked now: either the coordinator
/// still has the outcome, or the outcome is the presumed one.
fn nothing_is_forgotten(world: &World<CommitSpec>) -> bool {
    world.history().transactions.iter().filter(|transaction| !transaction.is_one_phase()).all(|transaction| {
        let contradicts =
            transaction.outcome.is_some_and(|outcome| outcome != transaction.mode.presumption());
        let holds = || {
            coordinator_of(world, transaction.tx)
                .is_none_or(|coordinator| coordinator.phase(transaction.tx).is_some())
        };
        let counts = |part: &&super::ParticipantHistory| {
            coordinator_of(world, transaction.tx)
                .is_none_or(|coordinator| !coordinator.is_written_off(part.node))
        };
        !contradicts
            || holds()
            || !transaction.participants.iter().filter(counts).filter_map(|part| world.node(part.node)).any(
                |node| {
                    node.machine
                        .right()
                        .is_some_and(|participant| is_in_doubt(participant, node.disk(), transaction.tx))
                },
            )
    })
}

fn answers_are_true(world: &World<CommitSpec>) -> bool {
    world.network().iter().all(|envelope| {
        let (tx, outcome) = match &envelope.message {
            Message::Answer { tx, outcome: Some(outcome) } | Message::Decision { tx, outcome, .. } => {
                (*tx, *outcome)
            }
            _ => return true,
        };
        let Some(known) = world.history().transaction(tx).and_then(|transaction| transaction.outcome) else {
            return true;
        };
        let Some(node) = world.node(envelope.to) else { return true };
        known == outcome
            || !node.machine.right().is_some_and(|participant| is_in_doubt(participant, node.disk(), tx))
    })
}

/// Whether each participant with heuristic damage has told its application before recording the transaction
/// as finished.
fn damage_is_told(world: &World<CommitSpec>) -> bool {
    world.history().transactions.iter().all(|transaction| {
        transaction
            .participants
            .iter()
            .filter(|part| part.is_damaged_by(transaction.outcome) && !part.damage_notified)
            .all(|part| {
                let entry = world
                    .node(part.node)
                    .and_then(|node| last_participant_entry(node.disk(), transaction.tx));
                !matches!(entry, Some(participant::Entry::Finished { .. }))
            })
    })
}

/// The first outcome that a message or notice reports, and its transaction.
fn sent_outcome(seen: &CommitObservation<'_>) -> Option<(quorate::commit::TxId, Outcome)> {
    seen.outputs.iter().find_map(|output| match output {
        Output::Send { message: Message::Decision { tx, outcome, .. }, .. }
        | Output::Send { message: Message::Answer { tx, outcome: Some(outcome) }, .. }
        | Output::Notify(Notice::Left(coordinator::Notice::Decided { tx, outcome })) => Some((*tx, *outcome)),
        Output::Notify(Notice::Right(participant::Notice::Commit { tx, heuristic: false, .. })) => {
            Some((*tx, Outcome::Commit))
        }
        Output::Notify(Notice::Right(participant::Notice::Abort { tx, heuristic: false, .. })) => {
            Some((*tx, Outcome::Abort))
        }
        _ => None,
    })
}

fn sends_outcome(seen: &CommitObservation<'_>, _: &History) -> bool {
    sent_outcome(seen).is_some()
}

/// The premise of `AGREEMENT`: this event reports an outcome for a transaction that already has one.
fn repeats_outcome(seen: &CommitObservation<'_>, history: &History) -> bool {
    sent_outcome(seen).is_some_and(|(tx, _)| {
        history.transaction(tx).is_some_and(|transaction| transaction.outcome.is_some())
    })
}

fn sent_vote(seen: &CommitObservation<'_>) -> Option<(quorate::commit::TxId, Vote)> {
    seen.outputs.iter().find_map(|output| match output {
        Output::Send { message: Message::Vote { tx, vote }, .. } => Some((*tx, *vote)),
        _ => None,
    })
}

fn sends_vote(seen: &CommitObservation<'_>, _: &History) -> bool {
    sent_vote(seen).is_some()
}

fn repeats_vote(seen: &CommitObservation<'_>, history: &History) -> bool {
    sent_vote(seen).is_some_and(|(tx, _)| {
        history
            .transaction(tx)
            .and_then(|transaction| transaction.participant(seen.node))
            .is_some_and(|part| part.vote.is_some())
    })
}

fn sends_prepare(seen: &CommitObservation<'_>, _: &History) -> bool {
    seen.outputs.iter().any(|output| {
        matches!(output, Output::Send { message: Message::Prepare { .. } | Message::OnePhase { .. }, .. })
    })
}

/// Whether this event tells the coordinator's application an outcome.
fn notifies_outcome(seen: &CommitObservation<'_>, _: &History) -> bool {
    let told =
        |output: &_| matches!(output, Output::Notify(Notice::Left(coordinator::Notice::Decided { .. })));
    seen.outputs.iter().any(told)
}

fn acknowledges_or_executes(seen: &CommitObservation<'_>, _: &History) -> bool {
    seen.outputs.iter().any(|output| {
        matches!(
            output,
            Output::Send { message: Message::Acknowledge { .. }, .. }
                | Output::Notify(Notice::Right(
                    participant::Notice::Commit { .. } | participant::Notice::Abort { .. }
                ))
        )
    })
}

/// The premise of `NO_UNILATERAL_DECISION`: a participant in doubt handles something other than a message,
/// such as a timeout or a restart.
fn expires_in_doubt(seen: &CommitObservation<'_>, _: &History) -> bool {
    let Either::Right(participant) = seen.before else { return false };
    let in_doubt = |phase| matches!(phase, participant::Phase::InDoubt { .. });
    !matches!(seen.event, Event::Received { .. })
        && participant.transactions().any(|(_, phase)| in_doubt(phase))
}

fn forgets(seen: &CommitObservation<'_>, _: &History) -> bool {
    let forgotten =
        |output: &_| matches!(output, Output::Notify(Notice::Left(coordinator::Notice::Forgotten { .. })));
    seen.outputs.iter().any(forgotten)
}

/// The premise of `ANSWERS_ARE_TRUE`: a participant in doubt receives an answer with an outcome.
fn is_answered(seen: &CommitObservation<'_>, _: &History) -> bool {
    let (
        Event::Received { message: Message::Answer { tx, outcome: Some(_) }, .. },
        Either::Right(participant),
    ) = (&seen.event, seen.before)
    else {
        return false;
    };
    matches!(participant.phase(*tx), Some(participant::Phase::InDoubt { .. }))
}

/// The premise of `ONE_INSTRUCTION`: an application is told to commit or abort a transaction for a second
/// time.
fn repeats_instruction(seen: &CommitObservation<'_>, history: &History) -> bool {
    seen.outputs.iter().any(|output| match output {
        Output::Notify(Notice::Right(
            participant::Notice::Commit { tx, .. } | participant::Notice::Abort { tx, .. },
        )) => history
            .transaction(*tx)
            .and_then(|transaction| transaction.participant(seen.node))
            .is_some_and(|part| part.instruction.is_some()),
        _ => false,
    })
}

/// The premise of `PREPARED_ONCE`: a prepare arrives after the participant has voted or finished the
/// transaction.
fn receives_repeated_prepare(seen: &CommitObservation<'_>, history: &History) -> bool {
    let Event::Received { message: Message::Prepare { tx, .. } | Message::OnePhase { tx, .. }, .. } =
        seen.event
    else {
        return false;
    };
    let part = history.transaction(*tx).and_then(|transaction| transaction.participant(seen.node));
    part.is_some_and(|part| part.vote.is_some() || part.cannot_vote_yes)
}

/// The premise of `DAMAGE`: an application is told that the outcome contradicts an operator's decision.
fn notifies_damage(seen: &CommitObservation<'_>, _: &History) -> bool {
    seen.outputs.iter().any(|output| {
        matches!(output, Output::Notify(Notice::Right(participant::Notice::HeuristicDamage { .. })))
    })
}
