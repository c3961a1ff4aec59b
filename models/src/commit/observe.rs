//! Checks the properties of one event of a node, and updates the ghost state that they need.
//!
//! The protocol's properties are checked before the node's own invariants (`check`). So if an event violates
//! both, the report names the property.

use quorate::commit::{JOURNAL, Mode, Outcome, Rejection, TxId, Vote, coordinator, participant};
use quorate::durable::Record;
use quorate::either::{Either, Notice};
use quorate::ledger::Output;

use super::history::Pending;
use super::properties::{
    AGREEMENT, COLLECTING_DURABLE, DAMAGE, DECISION_DURABLE, INVARIANTS, LEARNED_DURABLE,
    NO_UNILATERAL_DECISION, ONE_INSTRUCTION, ONE_VOTE, OUTCOME_ONCE, PREPARED_ONCE, VALID_MESSAGES_ACCEPTED,
    VALIDITY, VOTE_DURABLE,
};
use super::spec::last_participant_entry;
use super::ways_out::{LEFTOVER_ABORTED, is_open};
use super::{
    ApplicationState, CommitSpec, History, Instruction, Leftover, Message, ParticipantHistory,
    TransactionHistory,
};
use quorate_check::spec::{Event, Observation, ensure};

type CommitObservation<'a> = Observation<'a, CommitSpec>;
type CheckResult = Result<(), &'static str>;

pub(super) fn observe(spec: &CommitSpec, seen: &CommitObservation<'_>, history: &mut History) -> CheckResult {
    if let Event::Requested(request) = &seen.event {
        on_request(seen, request, history);
        note_leftover(seen, request, history);
    }
    for output in seen.outputs {
        match output {
            Output::Send { to, message } => {
                check_message(seen, *to == message.tx().coordinator, message, history)?;
            }
            Output::Notify(Notice::Left(notice)) => on_coordinator_notice(seen, notice, history)?,
            Output::Notify(Notice::Right(notice)) => on_participant_notice(spec, seen, notice, history)?,
            Output::Notify(Notice::Misdirected) => return Err(VALID_MESSAGES_ACCEPTED),
            Output::Loopback(_) | Output::Load { .. } => {}
        }
    }
    if matches!(seen.event, Event::Crashed) {
        on_crash(spec, seen, history);
    } else if !matches!(seen.event, Event::Recovered) {
        check_no_unilateral_decision(seen)?;
    }
    super::ways_out::observe(spec, seen, history)?;
    super::turns::observe(spec, seen, history)?;
    super::recovery::observe(seen, history)?;
    reset_minimal_applications(spec, history);
    let checked = match seen.after {
        Either::Left(coordinator) => coordinator.check(),
        Either::Right(participant) => participant.check(),
    };
    ensure(checked.is_ok(), INVARIANTS)
}

/// Updates the state of the application that makes a request.
fn on_request(
    seen: &CommitObservation<'_>,
    request: &quorate_check::spec::RequestOf<CommitSpec>,
    history: &mut History,
) {
    match request {
        Either::Left(
            coordinator::Request::Begin { id, mode, branches }
            | coordinator::Request::BeginInOrder { id, mode, branches },
        ) => {
            history.requested += 1;
            let mut participants: quorate::commit::Nodes = branches.iter().map(|(node, _)| *node).collect();
            participants.sort_unstable();
            let (id, coordinator, mode) = (*id, seen.node, *mode);
            history.pending.push(Pending { id, coordinator, mode, participants });
        }
        Either::Right(participant::Request::Vote { tx, vote }) => {
            let Some(transaction) = history.transaction_mut(*tx) else { return };
            let one_phase = transaction.is_one_phase();
            let awaited = seen
                .before
                .right()
                .is_some_and(|participant| participant.phase(*tx) == Some(participant::Phase::Preparing));
            let Some(part) = transaction.participants.iter_mut().find(|part| part.node == seen.node) else {
                return;
            };
            part.app = if *vote == Vote::Yes { ApplicationState::Ready } else { ApplicationState::Declined };
            if one_phase && awaited {
                part.vote = Some(*vote);
            }
        }
        Either::Right(participant::Request::Fail { tx }) => {
            // A failed prepare may have left partial work behind. So the application waits for an
            // instruction, as it does after a yes vote.
            if let Some(part) = history.participant_mut(*tx, seen.node) {
                part.app = ApplicationState::Ready;
            }
        }
        Either::Right(participant::Request::Done { tx }) => {
            if let Some(part) = history.participant_mut(*tx, seen.node) {
                part.app = ApplicationState::Done;
            }
        }
        Either::Right(participant::Request::QueryOutcome { tx }) => {
            if let Some(part) = history.participant_mut(*tx, seen.node) {
                part.app = ApplicationState::Inquiring;
            }
        }
        Either::Right(participant::Request::Resolve { tx, .. }) => {
            let phase = seen.after.right().and_then(|participant| participant.phase(*tx));
            let decides = matches!(phase, Some(participant::Phase::InDoubt { heuristic: Some(_) }));
            history.resolved += usize::from(decides);
        }
        // The other requests do not change an application's state. Only the notices that answer them do.
        Either::Right(_) | Either::Left(_) => {}
    }
}

/// Notes a request with which an application reports work for which its participant awaits no vote.
fn note_leftover(
    seen: &CommitObservation<'_>,
    request: &quorate_check::spec::RequestOf<CommitSpec>,
    history: &mut History,
) {
    use participant::Request;

    let (Either::Right(request), Either::Right(before)) = (request, seen.before) else { return };
    let (tx, is_expected) = match *request {
        Request::Vote { tx, vote: Vote::Yes } | Request::Fail { tx } => {
            (tx, before.phase(tx) == Some(participant::Phase::Preparing))
        }
        Request::QueryOutcome { tx } => (tx, is_open(before, tx)),
        _ => return,
    };
    if let Some(part) = history.participant_mut(tx, seen.node).filter(|_| !is_expected) {
        part.leftover = Leftover::Reported;
    }
}

/// Updates the history for a crash. The node loses whatever is not on its disk, but its application keeps the
/// work that it has prepared.
fn on_crash(spec: &CommitSpec, seen: &CommitObservation<'_>, history: &mut History) {
    history.pending.retain(|pending| pending.coordinator != seen.node);
    for transaction in &mut history.transactions {
        if transaction.tx.coordinator == seen.node {
            transaction.outcome_notified = false;
        }
        let one_phase = transaction.is_one_phase();
        let written = last_participant_entry(seen.node_after.disk(), transaction.tx).is_some();
        for part in transaction.participants.iter_mut().filter(|part| part.node == seen.node) {
            part.app = match part.app {
                ApplicationState::Preparing | ApplicationState::Ready | ApplicationState::Inquiring => {
                    ApplicationState::Recovered
                }
                // An application that detects duplicates by position carries out each instruction on receipt,
                // so a crash cannot interrupt it.
                ApplicationState::Executing if spec.positions => ApplicationState::Done,
                ApplicationState::Executing => ApplicationState::Recovered,
                ApplicationState::HeuristicDamage => ApplicationState::Done,
                ApplicationState::Declined if !written && !part.cannot_vote_yes => ApplicationState::Idle,
                other => other,
            };
            if part.leftover == Leftover::Preparing {
                part.leftover = Leftover::None;
            }
            if one_phase && !written && !part.cannot_vote_yes {
                part.vote = None;
            }
        }
    }
}

/// With `minimal_applications`, an application makes no request after its vote. Resets such an application to
/// `Idle`, so that the search does not distinguish states that behave the same.
fn reset_minimal_applications(spec: &CommitSpec, history: &mut History) {
    let parts = history.transactions.iter_mut().flat_map(|transaction| &mut transaction.participants);
    for part in parts.filter(|_| spec.minimal_applications) {
        if part.app != ApplicationState::Preparing
            && (part.vote.is_some() || part.instruction.is_some() || part.cannot_vote_yes)
        {
            part.app = ApplicationState::Idle;
        }
    }
}

/// Checks that a commit has a yes or read-only vote from every participant, and that `outcome` agrees with
/// every outcome seen earlier. Records it if it is the first.
pub(super) fn check_outcome(transaction: &mut TransactionHistory, outcome: Outcome) -> CheckResult {
    let in_favour = |part: &ParticipantHistory| matches!(part.vote, Some(Vote::Yes | Vote::ReadOnly));
    ensure(outcome == Outcome::Abort || transaction.participants.iter().all(in_favour), VALIDITY)?;
    ensure(*transaction.outcome.get_or_insert(outcome) == outcome, AGREEMENT)
}

fn check_message(
    seen: &CommitObservation<'_>,
    to_coordinator: bool,
    message: &Message,
    history: &mut History,
) -> CheckResult {
    let tx = message.tx();
    let Some(transaction) = history.transaction_mut(tx) else { return Ok(()) };
    match (seen.after, message) {
        (Either::Left(_), Message::Prepare { .. }) if transaction.mode == Mode::PresumedCommit => {
            ensure(has_coordinator_entry(seen, tx, |_| true), COLLECTING_DURABLE)
        }
        (Either::Left(_), Message::Decision { outcome, .. }) => {
            check_outcome(transaction, *outcome)?;
            decision_is_durable(seen, transaction, *outcome)
        }
        // If the coordinator has forgotten the transaction, it answers with the presumed outcome, which may
        // differ from the real one. That is harmless if no participant is still in doubt, and `REMEMBERED`
        // checks that. So here we check only answers about a transaction that it still has.
        (Either::Left(coordinator), Message::Answer { outcome: Some(outcome), .. }) => {
            if coordinator.phase(tx) == Some(coordinator::Phase::Decided(*outcome)) {
                check_outcome(transaction, *outcome)?;
                decision_is_durable(seen, transaction, *outcome)?;
            }
            Ok(())
        }
        (Either::Right(_), Message::Vote { vote, .. }) => check_vote(seen, transaction, *vote),
        (Either::Right(_), Message::Answer { outcome: Some(outcome), .. }) => {
            ensure(learned_is_durable(seen, tx, *outcome), LEARNED_DURABLE)?;
            mark_cannot_vote_yes(seen, transaction);
            ensure(to_coordinator == transaction.is_one_phase(), VALID_MESSAGES_ACCEPTED)?;
            check_outcome(transaction, *outcome)
        }
        (Either::Right(_), Message::Acknowledge { heuristic_outcome, .. }) => {
            let known = transaction.outcome;
            ensure(known.is_some_and(|known| learned_is_durable(seen, tx, known)), LEARNED_DURABLE)?;
            mark_cannot_vote_yes(seen, transaction);
            let damaged = transaction.participant(seen.node).filter(|part| part.is_damaged_by(known));
            ensure(
                heuristic_outcome.is_none() || damaged.and_then(|part| part.heuristic) == *heuristic_outcome,
                DAMAGE,
            )
        }
        _ => Ok(()),
    }
}

/// Checks a vote that is sent.
fn check_vote(seen: &CommitObservation<'_>, transaction: &mut TransactionHistory, vote: Vote) -> CheckResult {
    let (tx, outcome) = (transaction.tx, transaction.outcome);
    let written = has_participant_entry(seen, tx, |entry| match (vote, entry) {
        // Any entry is enough for a yes vote, because the participant may have learned the outcome since it
        // prepared.
        (Vote::Yes, _) | (_, participant::Entry::Finished { .. }) => true,
        (Vote::No, participant::Entry::Decided { outcome: known, .. }) => *known == Outcome::Abort,
        _ => false,
    });
    ensure(written || is_forgotten(seen, tx), VOTE_DURABLE)?;
    let Some(part) = transaction.participants.iter_mut().find(|part| part.node == seen.node) else {
        return Ok(());
    };
    part.cannot_vote_yes |= vote != Vote::Yes;
    match part.vote {
        None => part.vote = Some(vote),
        Some(said) if said == vote => {}
        Some(said) => {
            // A participant that has voted yes may later answer no, if it has learned that the transaction
            // aborted. It may have learned that from a presumed outcome, which the history does not record.
            // So we only require that no commit was seen.
            ensure(vote == Vote::No && said == Vote::Yes && outcome != Some(Outcome::Commit), ONE_VOTE)?;
        }
    }
    if vote == Vote::No { check_outcome(transaction, Outcome::Abort) } else { Ok(()) }
}

fn mark_cannot_vote_yes(seen: &CommitObservation<'_>, transaction: &mut TransactionHistory) {
    if let Some(part) = transaction.participants.iter_mut().find(|part| part.node == seen.node) {
        part.cannot_vote_yes = true;
    }
}

fn on_coordinator_notice(
    seen: &CommitObservation<'_>,
    notice: &coordinator::Notice,
    history: &mut History,
) -> CheckResult {
    match notice {
        coordinator::Notice::Begun { id, tx } => history.begin(*id, *tx),
        coordinator::Notice::Refused { id, .. } => history.pending.retain(|pending| pending.id != *id),
        coordinator::Notice::Decided { tx, outcome } => {
            let Some(transaction) = history.transaction_mut(*tx) else { return Ok(()) };
            ensure(!std::mem::replace(&mut transaction.outcome_notified, true), OUTCOME_ONCE)?;
            check_outcome(transaction, *outcome)?;
            decision_is_durable(seen, transaction, *outcome)?;
        }
        coordinator::Notice::OutcomeUnknown { tx } => {
            let Some(transaction) = history.transaction_mut(*tx) else { return Ok(()) };
            ensure(
                transaction.is_one_phase() && !std::mem::replace(&mut transaction.outcome_notified, true),
                OUTCOME_ONCE,
            )?;
        }
        coordinator::Notice::Forgotten { tx } => {
            let Some(transaction) = history.transaction(*tx) else { return Ok(()) };
            ensure(transaction.outcome_notified, OUTCOME_ONCE)?;
            let awaited =
                transaction.outcome.is_some_and(|outcome| transaction.mode.requires_acknowledgement(outcome));
            let untold = |part: &ParticipantHistory| {
                let is_lost = seen.after.left().is_some_and(|after| after.is_written_off(part.node));
                part.is_damaged_by(transaction.outcome) && !part.damage_notified_at_coordinator && !is_lost
            };
            ensure(
                !awaited || transaction.is_one_phase() || !transaction.participants.iter().any(untold),
                DAMAGE,
            )?;
        }
        coordinator::Notice::HeuristicDamage { tx, participant, heuristic_outcome } => {
            let Some(transaction) = history.transaction_mut(*tx) else { return Ok(()) };
            let outcome = transaction.outcome;
            let part = transaction.participants.iter_mut().find(|part| part.node == *participant);
            let Some(part) = part.filter(|part| part.is_damaged_by(outcome)) else { return Err(DAMAGE) };
            ensure(part.heuristic == Some(*heuristic_outcome), DAMAGE)?;
            part.damage_notified_at_coordinator = true;
        }
        coordinator::Notice::Rejected { reason, .. } => {
            ensure(*reason == Rejection::TooLate, VALID_MESSAGES_ACCEPTED)?;
        }
        _ => {}
    }
    Ok(())
}

fn on_participant_notice(
    spec: &CommitSpec,
    seen: &CommitObservation<'_>,
    notice: &participant::Notice<super::Work>,
    history: &mut History,
) -> CheckResult {
    match notice {
        participant::Notice::Prepare { tx, .. } => {
            let Some(part) = history.participant_mut(*tx, seen.node) else { return Ok(()) };
            let new = part.vote.is_none() && !part.cannot_vote_yes && part.instruction.is_none();
            // Only work that was never recorded can be asked for a second time.
            let is_unrecorded = std::mem::replace(&mut part.leftover, Leftover::None) == Leftover::Reported;
            ensure(new && (part.app == ApplicationState::Idle || is_unrecorded), PREPARED_ONCE)?;
            part.app = ApplicationState::Preparing;
        }
        participant::Notice::Commit { tx, position, heuristic, .. } => {
            on_instruction(
                seen,
                *tx,
                Instruction { outcome: Outcome::Commit, position: *position },
                *heuristic,
                history,
            )?;
        }
        participant::Notice::Abort { tx, position, heuristic } => {
            let part = history.participant_mut(*tx, seen.node);
            if let Some(part) = part.filter(|part| spec.fails && part.app == ApplicationState::Preparing) {
                part.leftover = Leftover::Preparing;
            }
            on_instruction(
                seen,
                *tx,
                Instruction { outcome: Outcome::Abort, position: *position },
                *heuristic,
                history,
            )?;
        }
        participant::Notice::Undecided { tx } => {
            let Some(part) = history.participant_mut(*tx, seen.node) else { return Ok(()) };
            if part.app == ApplicationState::Inquiring {
                part.app = ApplicationState::Ready;
            }
        }
        participant::Notice::HeuristicDamage { tx, heuristic_outcome, outcome } => {
            let Some(transaction) = history.transaction_mut(*tx) else { return Ok(()) };
            check_outcome(transaction, *outcome)?;
            let Some(part) = transaction.participants.iter_mut().find(|part| part.node == seen.node) else {
                return Ok(());
            };
            ensure(part.heuristic == Some(*heuristic_outcome) && heuristic_outcome != outcome, DAMAGE)?;
            part.damage_notified = true;
            part.app = if matches!(part.app, ApplicationState::Done | ApplicationState::HeuristicDamage) {
                ApplicationState::HeuristicDamage
            } else {
                ApplicationState::Executing
            };
        }
        participant::Notice::Refused { tx, reason } => on_refusal(seen, *tx, *reason, history)?,
        participant::Notice::Rejected { reason, .. } => {
            ensure(*reason == Rejection::TooLate, VALID_MESSAGES_ACCEPTED)?;
        }
        _ => {}
    }
    Ok(())
}

/// Checks that an abort with a new position is durable at the refusal of a request that has reported work.
fn on_refusal(
    seen: &CommitObservation<'_>,
    tx: TxId,
    reason: participant::Refusal,
    history: &mut History,
) -> CheckResult {
    use participant::Refusal::{AlreadyFinished, NoVoteWanted};

    let Some(part) = history.participant_mut(tx, seen.node) else { return Ok(()) };
    let is_new = |position| part.instruction.is_none_or(|earlier| earlier.position < position);
    // A crash may come between the refusal and the abort, which the restart then delivers from its record.
    let is_recorded = has_participant_entry(
        seen,
        tx,
        |entry| matches!(*entry, participant::Entry::Decided { outcome: Outcome::Abort, position, .. } if is_new(position)),
    );
    let needs_abort = part.leftover == Leftover::Reported && matches!(reason, NoVoteWanted | AlreadyFinished);
    ensure(!needs_abort || is_recorded, LEFTOVER_ABORTED)
}

/// Checks a `Commit` or `Abort` notice to a participant's application, and records it.
fn on_instruction(
    seen: &CommitObservation<'_>,
    tx: TxId,
    told: Instruction,
    heuristic: bool,
    history: &mut History,
) -> CheckResult {
    let last = history
        .transactions_of(seen.node)
        .filter_map(|(_, part)| part.instruction)
        .map(|told| told.position)
        .max();
    let Some(transaction) = history.transaction_mut(tx) else { return Ok(()) };
    let written = has_participant_entry(seen, tx, |entry| match entry {
        participant::Entry::Prepared { heuristic: taken, .. } => heuristic && taken.is_some(),
        _ => true,
    });
    ensure(written || is_forgotten(seen, tx), LEARNED_DURABLE)?;
    let Some(part) = transaction.participants.iter_mut().find(|part| part.node == seen.node) else {
        return Ok(());
    };
    if heuristic {
        part.heuristic.get_or_insert(told.outcome);
    }
    part.app = ApplicationState::Executing;
    // The application has already carried out the instruction if the participant's disk says so, or if the
    // application passed this position or a later one to `recover` as applied.
    let done = match last_participant_entry(seen.node_after.disk(), tx) {
        Some(participant::Entry::Prepared { heuristic: Some(heuristic), .. }) => heuristic.done,
        Some(participant::Entry::Decided { done, .. }) => *done,
        Some(participant::Entry::Finished { .. }) => true,
        _ => false,
    };
    let done = done || told.position <= seen.applied_before;
    // A restart must not repeat such an instruction. Other events may, because the participant answers a
    // query even if the application has carried out the instruction in the meantime.
    ensure(!(done && matches!(seen.event, Event::Started)), ONE_INSTRUCTION)?;
    let aborts_leftover = part.leftover == Leftover::Reported && told.outcome == Outcome::Abort;
    let may_be_new = part.instruction.is_none_or(|before| aborts_leftover && before.outcome == told.outcome);
    let is_new = may_be_new && last.is_none_or(|last| last < told.position);
    ensure(is_new || part.instruction == Some(told), ONE_INSTRUCTION)?;
    part.instruction = Some(told);
    match part.heuristic {
        Some(taken) => ensure(taken == told.outcome, ONE_INSTRUCTION),
        None => {
            part.cannot_vote_yes = true;
            check_outcome(transaction, told.outcome)
        }
    }
}

/// Checks that a participant stops being in doubt only when it receives a message with the outcome.
fn check_no_unilateral_decision(seen: &CommitObservation<'_>) -> CheckResult {
    let (Either::Right(before), Either::Right(after)) = (seen.before, seen.after) else { return Ok(()) };
    let told = match &seen.event {
        Event::Received { message: Message::Decision { tx, outcome, .. }, .. } => Some((*tx, *outcome)),
        Event::Received { message: Message::Answer { tx, outcome: Some(outcome) }, .. } => {
            Some((*tx, *outcome))
        }
        _ => None,
    };
    let in_doubt = |phase| matches!(phase, participant::Phase::InDoubt { .. });
    let mut undecided = before.transactions().filter(|(_, phase)| in_doubt(*phase));
    let settled = undecided.all(|(tx, _)| match after.phase(tx) {
        Some(participant::Phase::InDoubt { .. }) => true,
        Some(participant::Phase::Decided(outcome) | participant::Phase::Finished(Some(outcome))) => {
            told == Some((tx, outcome))
        }
        // The transaction can be forgotten in the same step: the outcome confirms an operator's decision that
        // is already carried out, and `max_tombstones` evicts the finished transaction immediately. We can
        // then check only that the message was about this transaction.
        Some(participant::Phase::Forgotten) => told.is_some_and(|(of, _)| of == tx),
        _ => false,
    });
    ensure(settled, NO_UNILATERAL_DECISION)
}

/// Checks that a decision is on the coordinator's disk before it is announced. Under presumed abort, that is
/// needed only for a commit with a yes vote: an abort matches the presumed outcome, and read-only
/// participants do not wait for the outcome. In a one-phase transaction it is never needed, because the
/// participant decides.
fn decision_is_durable(
    seen: &CommitObservation<'_>,
    transaction: &TransactionHistory,
    outcome: Outcome,
) -> CheckResult {
    let awaited = transaction.participants.iter().any(|part| part.vote == Some(Vote::Yes));
    let needed = match transaction.mode {
        Mode::PresumedAbort => outcome == Outcome::Commit && awaited,
        Mode::PresumedCommit | Mode::PresumedNothing => true,
    };
    if !needed || transaction.is_one_phase() {
        return Ok(());
    }
    let written = has_coordinator_entry(seen, transaction.tx, |entry| match entry {
        coordinator::Entry::Decided { outcome: known, .. }
        | coordinator::Entry::Finished { outcome: known, .. } => *known == outcome,
        _ => false,
    });
    ensure(written, DECISION_DURABLE)
}

/// Whether an outcome is on the disk of the participant that sends it or acts on it.
fn learned_is_durable(seen: &CommitObservation<'_>, tx: TxId, outcome: Outcome) -> bool {
    is_forgotten(seen, tx)
        || has_participant_entry(seen, tx, |entry| match entry {
            participant::Entry::Decided { outcome: known, .. } => *known == outcome,
            // After a read-only vote the participant does not know the outcome, but acknowledges an abort.
            participant::Entry::Finished { outcome: known, .. } => known.is_none_or(|known| known == outcome),
            _ => false,
        })
}

fn is_forgotten(seen: &CommitObservation<'_>, tx: TxId) -> bool {
    seen.after.right().is_some_and(|after| after.phase(tx) == Some(participant::Phase::Forgotten))
}

/// Whether the coordinator's disk has a matching entry, or had one before this event discarded it.
fn has_coordinator_entry(
    seen: &CommitObservation<'_>,
    tx: TxId,
    like: impl Fn(&coordinator::Entry) -> bool,
) -> bool {
    let like = |entry: &_| match entry {
        Either::Left(entry) => coordinator::Entry::tx(entry) == tx && like(entry),
        Either::Right(_) => false,
    };
    appended_entries(seen).any(like) || seen.node_after.disk().log(JOURNAL).any(|(_, entry)| like(entry))
}

fn has_participant_entry(
    seen: &CommitObservation<'_>,
    tx: TxId,
    like: impl Fn(&participant::Entry<super::Work>) -> bool,
) -> bool {
    let like = |entry: &_| match entry {
        Either::Right(participant::Entry::Preparing { .. }) | Either::Left(_) => false,
        Either::Right(entry) => participant::Entry::tx(entry) == tx && like(entry),
    };
    appended_entries(seen).any(like) || seen.node_after.disk().log(JOURNAL).any(|(_, entry)| like(entry))
}

/// The entries that became durable in this event.
fn appended_entries<'a>(
    seen: &'a CommitObservation<'_>,
) -> impl Iterator<Item = &'a Either<coordinator::Entry, participant::Entry<super::Work>>> {
    seen.durable.iter().flat_map(Record::appended).map(|(_, entry)| entry)
}
