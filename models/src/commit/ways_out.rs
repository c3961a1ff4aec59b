//! The properties of write-offs (an operator declares a participant lost for good) and of
//! recorded prepares. Also generates the operator's write-off requests.

use quorate::commit::{TxId, coordinator, participant};
use quorate::durable::IDENTITY;
use quorate::either::{Either, Notice};
use quorate::id::{NodeId, RequestId};
use quorate::ledger::Output;

use super::history::WriteOffHistory;
use super::observe::check_outcome;
use super::{ApplicationState, CommitSpec, Coordinator, History, Leftover, Message, Participant};
use quorate_check::spec::{Event, Observation, Property, RequestOf, ensure};
use quorate_check::world::World;

/// A write-off is on the coordinator's disk before it is reported to the operator or sent as an answer, and
/// only the written-off participant gets that answer.
pub const WRITE_OFF_DURABLE: &str = "a write-off is durable before it is announced";
/// A write-off's report lists exactly the transactions that waited for the participant, even if the request
/// is retried after a crash. The outcomes in it are checked like any other reported outcome.
pub const REPORTED: &str = "a write-off reports each affected transaction";
/// After a write-off, no transaction at the coordinator waits for that participant any more.
pub const RELEASED: &str = "no transaction waits for a participant that is written off";
/// The participant never loses track of a transaction for which its application may
/// hold prepared work, even across a crash. So the application is told the outcome without having to ask.
pub const INSTRUCTED: &str = "a recorded prepare ends with a vote or an abort";
/// An application that reports work for which no vote is awaited is told to abort it, at a new position.
pub const LEFTOVER_ABORTED: &str = "a refused vote is followed by an abort";

/// The request id of the write-off. No transaction has it.
const WRITE_OFF: RequestId = RequestId(u64::MAX - 1);

type CommitObservation<'a> = Observation<'a, CommitSpec>;

pub(super) fn properties(spec: &CommitSpec) -> Vec<Property<CommitSpec>> {
    let mut all = Vec::new();
    if spec.writes_off {
        let reports = |seen: &CommitObservation<'_>, _: &History| {
            let is_report = |output: &_| {
                matches!(output, Output::Notify(Notice::Left(coordinator::Notice::WrittenOff { .. })))
            };
            seen.outputs.iter().any(is_report)
        };
        all.extend(
            [WRITE_OFF_DURABLE, REPORTED, RELEASED]
                .map(|name| Property::observed(name).with_premise(reports)),
        );
        all.push(Property::sometimes("an inquiry is answered \"written off\"", |world| {
            world.network().iter().any(|envelope| matches!(envelope.message, Message::WrittenOff { .. }))
        }));
    }
    all.push(Property::observed(INSTRUCTED).with_premise(|seen, _| matches!(seen.event, Event::Recovered)));
    all.push(Property::observed(LEFTOVER_ABORTED).with_premise(|seen, _| {
        let is_refusal =
            |output: &_| matches!(output, Output::Notify(Notice::Right(participant::Notice::Refused { .. })));
        seen.outputs.iter().any(is_refusal)
    }));
    all
}

/// Generates the operator's request to write off one participant, which is retried after a crash. The
/// participant keeps running, which covers the case that it comes back at any time.
pub(super) fn requests(
    spec: &CommitSpec,
    world: &World<CommitSpec>,
    coordinator: &Coordinator,
    requests: &mut Vec<RequestOf<CommitSpec>>,
) {
    let earlier = world.history().write_off.as_ref();
    if !spec.writes_off || coordinator.next_number() == 1 || earlier.is_some_and(|it| it.is_requested) {
        return;
    }
    let lost =
        spec.participants().into_iter().filter(|node| earlier.is_none_or(|it| it.participant == *node));
    requests.extend(
        lost.map(|participant| Either::Left(coordinator::Request::WriteOff { id: WRITE_OFF, participant })),
    );
}

/// The application's status query for `tx`. Its request id is the transaction's number, so that the answer
/// can be matched to it.
pub(super) const fn query(tx: TxId) -> RequestOf<CommitSpec> {
    Either::Left(coordinator::Request::Query { id: RequestId(tx.number), tx })
}

pub(super) fn observe(
    spec: &CommitSpec,
    seen: &CommitObservation<'_>,
    history: &mut History,
) -> Result<(), &'static str> {
    match (seen.before, seen.after) {
        (Either::Left(before), Either::Left(after)) if spec.writes_off => {
            observe_coordinator(seen, before, after, history)
        }
        (_, Either::Right(after)) if !matches!(seen.event, Event::Crashed) => {
            use ApplicationState::{Inquiring, Preparing, Ready, Recovered};
            let mut holding = history.transactions_of(seen.node).filter(|(_, part)| {
                // A crash may lose the query about work that was never recorded. The application then asks again.
                let asks_again = (part.app, part.leftover) == (Recovered, Leftover::Reported);
                let holds = matches!(part.app, Preparing | Ready | Recovered | Inquiring);
                holds && part.instruction.is_none() && !asks_again
            });
            ensure(holding.all(|(tx, _)| is_open(after, tx)), INSTRUCTED)
        }
        _ => Ok(()),
    }
}

/// Whether the participant has yet to get a vote or a confirmation for `tx` from its application.
pub(super) fn is_open(participant: &Participant, tx: TxId) -> bool {
    use participant::Phase;
    matches!(participant.phase(tx), Some(Phase::Preparing | Phase::InDoubt { .. } | Phase::Decided(_)))
}

fn observe_coordinator(
    seen: &CommitObservation<'_>,
    before: &Coordinator,
    after: &Coordinator,
    history: &mut History,
) -> Result<(), &'static str> {
    if let Event::Requested(Either::Left(coordinator::Request::WriteOff { participant, .. })) = seen.event {
        let earlier = history.write_off.take().filter(|_| before.is_written_off(*participant));
        let numbers = earlier.map_or_else(|| waiting_for(before, *participant).collect(), |it| it.numbers);
        history.write_off =
            Some(Box::new(WriteOffHistory { participant: *participant, numbers, is_requested: true }));
    }
    for output in seen.outputs {
        match output {
            Output::Send { to, message: Message::WrittenOff { .. } } => {
                ensure(is_durable(seen, *to), WRITE_OFF_DURABLE)?;
            }
            Output::Notify(Notice::Left(coordinator::Notice::WrittenOff { report, .. })) => {
                ensure(is_durable(seen, report.participant), WRITE_OFF_DURABLE)?;
                check_report(report, history)?;
            }
            Output::Notify(Notice::Left(coordinator::Notice::Status {
                id,
                phase: Some(coordinator::Phase::Decided(outcome)),
                ..
            })) => {
                let asked = history.transaction_mut(TxId { coordinator: seen.node, number: id.0 });
                asked.map_or(Ok(()), |transaction| check_outcome(transaction, *outcome))?;
            }
            _ => {}
        }
    }
    let Some(write_off) = &mut history.write_off else { return Ok(()) };
    if matches!(seen.event, Event::Crashed | Event::Recovered) {
        write_off.is_requested = false;
        return Ok(());
    }
    let lost = write_off.participant;
    ensure(!after.is_written_off(lost) || waiting_for(after, lost).next().is_none(), RELEASED)
}

fn check_report(report: &coordinator::WriteOff, history: &mut History) -> Result<(), &'static str> {
    let listed = report.transactions.iter().map(|(tx, _)| &tx.number);
    ensure(history.write_off.as_ref().is_some_and(|expected| listed.eq(&expected.numbers)), REPORTED)?;
    for (tx, outcome) in &report.transactions {
        let Some(transaction) = history.transaction_mut(*tx) else { continue };
        match outcome {
            Some(outcome) => check_outcome(transaction, *outcome)?,
            None => ensure(transaction.is_one_phase(), REPORTED)?,
        }
    }
    Ok(())
}

fn waiting_for(coordinator: &Coordinator, lost: NodeId) -> impl Iterator<Item = u64> {
    let waits = move |tx: &TxId| coordinator.participants(*tx).any(|(node, _)| node == lost);
    coordinator.transactions().map(|(tx, _)| tx).filter(waits).map(|tx| tx.number)
}

fn is_durable(seen: &CommitObservation<'_>, lost: NodeId) -> bool {
    matches!(
        seen.node_after.disk().get(IDENTITY),
        Some(Either::Left(coordinator::Cell::WrittenOff { participants, .. }))
            if participants.iter().any(|found| found.participant == lost)
    )
}
