//! The safety properties of TCC (try, confirm, cancel).

use quorate::commit::tcc::{coordinator, service};
use quorate::commit::{Outcome, TxId, Vote, participant};
use quorate::either::{Either, Notice};
use quorate::id::NodeId;
use quorate::internal::hidden;
use quorate::internal::hidden::tcc::Message;
use quorate::ledger::Output;

use super::TccSpec;
use super::history::{Branch, History, Instruction, Reservation, Transaction};
use super::spec::{NoticeOfSite, RequestOfSite, Work};
use crate::commit::votes::{PROMISES_SURVIVE, honours_vote};
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

/// No service confirms while another cancels, unless a reservation expired or an operator gave up.
pub const AGREES: &str = "all are confirmed or all are cancelled";
/// A coordinator never announces two different decisions for one transaction, even across crashes.
pub const DECIDED_ONCE: &str = "a transaction is decided once";
/// The decision is to confirm only after every service has reported its reservation.
pub const ALL_TRIED: &str = "nothing is confirmed before all have reserved";
/// An application is instructed to confirm only a reservation that it holds.
pub const RESERVED_ONLY: &str = "only reservations that exist are confirmed";
/// Between two restarts, a duplicate message does not make the application reserve, confirm or cancel again.
/// Only the application itself causes another cancel, by reporting a reservation after the first.
pub const NO_REPEATED_INSTRUCTION: &str = "no instruction is repeated between crashes";
/// A service that has finished a transaction ignores a delayed try.
pub const NEVER_RESERVED_AGAIN: &str = "a finished transaction is never reserved again";
/// The coordinator forgets a transaction only after every service has carried out the decision. A service is
/// exempt if its reservation expired or was released by an operator, if it reported damage, or if an operator
/// gave up on it.
pub const ENDS: &str = "a transaction ends only after every service has finished it";
/// If a service has released its reservation although the decision is to confirm, it reports that before the
/// coordinator forgets the transaction.
pub const DAMAGE: &str = "damage is reported before the transaction ends";
/// Once a service has reported a reservation, only the coordinator, an operator or the configured reservation
/// timeout releases it. No other timer does.
pub const RESERVATION_KEPT: &str = "a reservation does not expire without a timeout";
/// A try that was interrupted by a crash may have reserved something. The service never loses track of it,
/// and tells its application to cancel it.
pub const CANCELLED: &str = "a try without a recorded result reaches the cancel";
/// Each machine's own invariants hold.
pub const INVARIANTS: &str = "a node's own invariants";

type TccObservation<'a> = Observation<'a, TccSpec>;

pub(super) fn all(spec: &TccSpec) -> Vec<Property<TccSpec>> {
    let decides = |seen: &TccObservation<'_>, _: &History| coordinator_notices(seen).any(is_decided);
    let confirms = |seen: &TccObservation<'_>, _: &History| {
        coordinator_notices(seen)
            .any(|it| matches!(it, coordinator::Notice::Decided { outcome: Outcome::Commit, .. }))
    };
    let ends = |seen: &TccObservation<'_>, _: &History| {
        coordinator_notices(seen).any(|it| matches!(it, coordinator::Notice::Forgotten { .. }))
    };
    let carries_out = |seen: &TccObservation<'_>, _: &History| service_notices(seen).any(is_instruction);
    let mut all = vec![
        Property::observed(AGREES).with_premise(carries_out),
        Property::observed(DECIDED_ONCE).with_premise(decides),
        Property::observed(ALL_TRIED).with_premise(confirms),
        Property::observed(RESERVED_ONLY).with_premise(carries_out),
        Property::observed(NO_REPEATED_INSTRUCTION).with_premise(is_repeated_message),
        Property::observed(NEVER_RESERVED_AGAIN).with_premise(is_late_try),
        Property::observed(ENDS).with_premise(ends),
        Property::observed(DAMAGE).with_premise(ends),
        Property::observed(RESERVATION_KEPT).with_premise(carries_out),
        Property::always(CANCELLED, interrupted_tries_are_open)
            .with_premise(|seen, _| matches!(seen.event, Event::Recovered)),
        Property::<TccSpec>::observed(PROMISES_SURVIVE).with_premise(|seen, history| {
            matches!(seen.event, Event::Recovered) && !history.transactions.is_empty()
        }),
        Property::always(INVARIANTS, invariants_hold).with_premise(|_, _| true),
        Property::sometimes("a transaction is confirmed and finished", |world| {
            is_over(world, Reservation::Confirmed)
        }),
    ];
    if spec.refuses {
        all.push(Property::sometimes("a reservation is released and the transaction is finished", |world| {
            is_over(world, Reservation::Released)
        }));
    }
    if spec.fails {
        all.push(Property::sometimes("a transaction is stuck", |world| {
            let services = world.machines().filter_map(Either::right);
            services.into_iter().any(|service| service.transactions().any(|(tx, _)| service.is_stuck(tx)))
        }));
    }
    if spec.config.reservation_timeout.is_some() {
        all.push(Property::sometimes("an expired reservation was to be confirmed", |world| {
            let damaged =
                |transaction: &Transaction| transaction.branches.iter().any(|branch| branch.damaged);
            world.history().transactions.iter().any(damaged)
        }));
    }
    all
}

fn is_over(world: &World<TccSpec>, held: Reservation) -> bool {
    let over = world.machines().all(|machine| match machine {
        Either::Left(coordinator) => coordinator.in_flight() == 0,
        Either::Right(service) => service.in_flight() == 0,
    });
    let so = |transaction: &Transaction| transaction.branches.iter().any(|branch| branch.reservation == held);
    over && world.history().transactions.iter().any(so)
}

/// Whether each service still tracks every try whose result is unknown, as in progress or as being cancelled.
/// Branches that may differ from the decision (`Branch::exempt`) are skipped.
fn interrupted_tries_are_open(world: &World<TccSpec>) -> bool {
    world.machines().filter_map(Either::right).all(|service| {
        world.history().branches(service.id()).all(|(tx, _, branch)| {
            let is_open = matches!(
                service.phase(tx),
                Some(service::Phase::Preparing | service::Phase::Decided(Outcome::Abort))
            );
            branch.reservation != Reservation::Unknown || branch.exempt || is_open
        })
    })
}

fn invariants_hold(world: &World<TccSpec>) -> bool {
    world.machines().all(|machine| match machine {
        Either::Left(coordinator) => coordinator.check().is_ok(),
        Either::Right(service) => service.check().is_ok(),
    })
}

fn notices<'a>(seen: &TccObservation<'a>) -> impl Iterator<Item = &'a NoticeOfSite> + use<'a> {
    seen.outputs.iter().filter_map(|output| match output {
        Output::Notify(notice) => Some(notice),
        _ => None,
    })
}

fn coordinator_notices<'a>(
    seen: &TccObservation<'a>,
) -> impl Iterator<Item = &'a coordinator::Notice> + use<'a> {
    notices(seen).filter_map(|notice| match notice {
        Notice::Left(notice) => Some(notice),
        _ => None,
    })
}

fn service_notices<'a>(
    seen: &TccObservation<'a>,
) -> impl Iterator<Item = &'a service::Notice<Work>> + use<'a> {
    notices(seen).filter_map(|notice| match notice {
        Notice::Right(notice) => Some(notice),
        _ => None,
    })
}

const fn is_decided(notice: &coordinator::Notice) -> bool {
    matches!(notice, coordinator::Notice::Decided { .. })
}

const fn is_instruction(notice: &service::Notice<Work>) -> bool {
    matches!(notice, service::Notice::Confirm { .. } | service::Notice::Cancel { .. })
}

/// The premise of `NO_REPEATED_INSTRUCTION`: a service receives a message about a transaction that it already
/// knows.
fn is_repeated_message(seen: &TccObservation<'_>, _: &History) -> bool {
    match (&seen.event, seen.before) {
        (Event::Received { message, .. }, Either::Right(service)) => service.phase(message.tx()).is_some(),
        _ => false,
    }
}

/// The premise of `NEVER_RESERVED_AGAIN`: a service receives a try for a transaction that it has finished.
fn is_late_try(seen: &TccObservation<'_>, history: &History) -> bool {
    match &seen.event {
        Event::Received { message: Message::Try { tx, .. }, .. } => {
            history.branch(seen.node, *tx).is_some_and(|branch| branch.finished)
        }
        _ => false,
    }
}

/// Checks one event: updates the history, and returns the violated property, if any.
pub(super) fn observe(seen: &TccObservation<'_>, history: &mut History) -> Result<(), &'static str> {
    match &seen.event {
        Event::Requested(request) => on_request(seen, request, history),
        Event::Crashed => note_lost_expiries(seen, history),
        Event::Recovered => {
            ensure(has_promises(seen, history), PROMISES_SURVIVE)?;
            if let Either::Right(service) = seen.after {
                history.on_crash(seen.node, |tx| service.phase(tx));
            }
        }
        _ => {}
    }
    for output in seen.outputs {
        match output {
            Output::Send { to, message } => check_message(seen, *to, message, history)?,
            Output::Notify(Notice::Left(notice)) => check_coordinator_notice(notice, history)?,
            Output::Notify(Notice::Right(notice)) => {
                check_reservation_kept(seen, notice, history)?;
                history.on_notice(seen.node, notice)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks a node right after recovery. A coordinator must still have each decision that a service needs. A
/// service must still have each reservation that it reported, and must not reopen a transaction that it has
/// finished.
fn has_promises(seen: &TccObservation<'_>, history: &History) -> bool {
    match seen.after {
        Either::Left(node) => history.transactions.iter().all(|Transaction { number, decided, branches }| {
            let has_decision = match node.phase(TxId { coordinator: seen.node, number: *number }) {
                Some(coordinator::Phase::Decided(outcome)) => decided.is_none_or(|sent| sent == outcome),
                // An undecided transaction is cancelled at startup, which is wrong only if a confirm was
                // already sent.
                Some(_) => *decided != Some(Outcome::Commit),
                None => branches.iter().all(|it| !it.reserved || it.finished || it.exempt),
            };
            let is_known =
                decided.is_some() || branches.iter().any(|it| it.asked || it.reserved || it.finished);
            has_decision && (!is_known || node.next_number() > *number)
        }),
        Either::Right(node) => history.branches(seen.node).all(|(tx, transaction, branch)| {
            let phase = node.phase(tx);
            let is_undecided = matches!(phase, Some(service::Phase::InDoubt { heuristic: None }));
            let vote = if branch.reserved { Vote::Yes } else { Vote::No };
            let has_vote = honours_vote(phase, vote, transaction.decided.filter(|_| !branch.exempt));
            let has_ended = branch.finished || branch.instruction != Instruction::Nothing;
            (has_vote || !(branch.reserved || branch.finished)) && !(is_undecided && has_ended)
        }),
    }
}

fn on_request(seen: &TccObservation<'_>, request: &RequestOfSite, history: &mut History) {
    match (request, seen.before, seen.after) {
        (
            Either::Left(coordinator::Request::Begin { branches, .. }),
            Either::Left(before),
            Either::Left(after),
        ) if after.next_number() > before.next_number() => {
            let branches = vec![Branch::default(); branches.len()];
            history.transactions.push(Transaction { number: before.next_number(), decided: None, branches });
        }
        (Either::Left(coordinator::Request::AbandonService { tx, service, .. }), Either::Left(before), _)
            if before.awaited(*tx).any(|awaited| awaited == *service) =>
        {
            if let Some(branch) = history.branch_mut(*service, *tx) {
                branch.exempt = true;
            }
        }
        (Either::Right(request), Either::Right(before), Either::Right(after)) => {
            history.on_request(seen.node, request, before == after);
            if let service::Request::Reserved { tx } | service::Request::QueryOutcome { tx } = *request
                && before.phase(tx) != Some(service::Phase::Preparing)
                && let Some(branch) = history.branch_mut(seen.node, tx)
            {
                branch.has_reported_late = true;
            }
        }
        _ => {}
    }
}

/// Checks a decision, whether it is sent to a service or to the application.
fn check_decision(tx: TxId, outcome: Outcome, history: &mut History) -> Result<(), &'static str> {
    let Some(transaction) = history.transaction_mut(tx) else { return Err(DECIDED_ONCE) };
    if *transaction.decided.get_or_insert(outcome) != outcome {
        return Err(DECIDED_ONCE);
    }
    let tried = transaction.branches.iter().all(|branch| branch.reserved);
    if outcome == Outcome::Commit && !tried { Err(ALL_TRIED) } else { Ok(()) }
}

fn check_message(
    seen: &TccObservation<'_>,
    to: NodeId,
    message: &Message<Work>,
    history: &mut History,
) -> Result<(), &'static str> {
    match message {
        Message::Confirm { tx } => check_decision(*tx, Outcome::Commit, history),
        Message::Cancel { tx } => check_decision(*tx, Outcome::Abort, history),
        Message::Tried { tx, reserved } => {
            let Some(branch) = history.branch_mut(seen.node, *tx) else { return Err(NEVER_RESERVED_AGAIN) };
            if *reserved && (branch.finished || branch.reservation == Reservation::NeverMade) {
                return Err(NEVER_RESERVED_AGAIN);
            }
            (branch.reserved, branch.finished) =
                (branch.reserved || *reserved, branch.finished || !*reserved);
            Ok(())
        }
        Message::Done { tx, heuristic_outcome } => {
            assert_eq!(to, tx.coordinator);
            if let Some(branch) = history.branch_mut(seen.node, *tx) {
                branch.finished = true;
                branch.exempt |= heuristic_outcome.is_some();
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn check_coordinator_notice(notice: &coordinator::Notice, history: &mut History) -> Result<(), &'static str> {
    match *notice {
        coordinator::Notice::Decided { tx, outcome } => check_decision(tx, outcome, history),
        coordinator::Notice::Forgotten { tx } => {
            let Some(transaction) = history.transaction_mut(tx) else { return Err(ENDS) };
            let decided = transaction.decided;
            transaction.branches.iter().try_for_each(|branch| check_finished_branch(decided, branch))
        }
        _ => Ok(()),
    }
}

/// Checks one service's branch when the coordinator forgets the transaction: it must have carried out the
/// decision, unless it is exempt.
fn check_finished_branch(decided: Option<Outcome>, branch: &Branch) -> Result<(), &'static str> {
    let carried_out = match decided {
        _ if branch.exempt => return Ok(()),
        Some(Outcome::Commit) => branch.reservation == Reservation::Confirmed,
        Some(Outcome::Abort) => {
            matches!(branch.reservation, Reservation::NeverMade | Reservation::Released)
        }
        None => false,
    };
    let otherwise = decided == Some(Outcome::Commit) && branch.reservation == Reservation::Released;
    // The coordinator does not wait for the further cancel that follows a late report.
    let is_pending = matches!(branch.instruction, Instruction::Pending(_)) && !branch.has_reported_late;
    match carried_out && branch.finished && !is_pending {
        true => Ok(()),
        false if otherwise => Err(DAMAGE),
        false => Err(ENDS),
    }
}

/// Checks `RESERVATION_KEPT`: no timer but `Expiry` may make a service cancel a reservation that it has
/// reported.
fn check_reservation_kept(
    seen: &TccObservation<'_>,
    notice: &service::Notice<Work>,
    history: &History,
) -> Result<(), &'static str> {
    let service::Notice::Cancel { tx, .. } = notice else { return Ok(()) };
    let alone = matches!(seen.event, Event::Expired(Either::Right(timer)) if timer != hidden::tcc_service::Timer::Expiry);
    let reserved = history.branch(seen.node, *tx).is_some_and(|branch| branch.reserved);
    let told =
        history.branch(seen.node, *tx).is_some_and(|branch| branch.instruction != Instruction::Nothing);
    if alone && reserved && !told { Err(RESERVATION_KEPT) } else { Ok(()) }
}

/// Exempts the branches whose expiry the crash has made durable. It may have lost the notice from which the history
/// would learn that.
fn note_lost_expiries(seen: &Observation<'_, TccSpec>, history: &mut History) {
    for (_, entry) in seen.durable.iter().flat_map(|record| record.appended()) {
        if let Either::Right(participant::Entry::Prepared { tx, heuristic: Some(_), .. }) = entry
            && let Some(branch) = history.branch_mut(seen.node, *tx)
        {
            branch.exempt = true;
        }
    }
}
